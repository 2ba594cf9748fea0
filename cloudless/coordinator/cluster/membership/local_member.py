"""Keep the local etcd member running and log when it stops responding."""

from __future__ import annotations

from loguru import logger

from cloudless.adapters.etcd_process.supervisor import MemberSupervisor, Phase
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.coordinator.cluster.membership.self_removal import REMOVED_HINT
from cloudless.errors import MemberRemoved
from cloudless.ports import Clock

PROBE_PERIOD_S = 2.0
PROBE_TIMEOUT_S = 1.0


async def keep_member_running(supervisor: MemberSupervisor, own_id: str) -> None:
    """Supervise the local etcd member. Raises MemberRemoved if the member is removed from the cluster."""
    await supervisor.run()
    if supervisor.state.phase is Phase.REMOVED:
        raise MemberRemoved(f"the etcd member of coordinator {own_id} was removed from the cluster", hint=REMOVED_HINT)


async def log_responsiveness(supervisor: MemberSupervisor, members: Members, clock: Clock) -> None:
    """Log when the local etcd member stops responding and when it responds again."""
    was_responsive = True
    while True:
        await clock.sleep(PROBE_PERIOD_S)
        seen_recently = members.status_age_s < PROBE_PERIOD_S  # avoid a separate probe, which needs a TLS handshake
        responsive = seen_recently or await supervisor.probe(PROBE_TIMEOUT_S)
        if responsive != was_responsive:
            was_responsive = responsive
            logger.log(
                "INFO" if responsive else "WARNING",
                "etcd {}",
                "is responding again" if responsive else "is not responding",
            )
