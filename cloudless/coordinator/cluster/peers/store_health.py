"""Describe health problems of the local etcd member for status output and peer heartbeats.

Without this report, two healthy coordinators would show the cluster as healthy while its third member is down.
"""

from __future__ import annotations

from cloudless.adapters.etcd_process.supervisor import MemberState, Phase
from cloudless.coordinator.state.cluster_state_replica import STALE_S

_OUTPUT_LENGTH_MAX = 200


def describe_health_problem(member: MemberState, staleness_s: float) -> str:
    """Describe the local etcd member's health problem, or return an empty string if it is healthy.

    The description completes a sentence that starts with the coordinator's ID. `staleness_s` is the time since the
    state replica was last known to be up to date.
    """
    if member.phase is Phase.BACKOFF:
        words = member.last_words
        if len(words) > _OUTPUT_LENGTH_MAX:
            words = words[:_OUTPUT_LENGTH_MAX].rsplit(" ", 1)[0] + " …"
        output = f": {words}" if words else ""
        return (
            f"has no working etcd member: the etcd process is not running (last exit: {member.last_exit}; restarts: "
            f"{member.restarts}){output}"
        )
    return f"has stale data after losing contact with etcd for {staleness_s:.0f} s" if staleness_s > STALE_S else ""
