"""Calculate the quorum and fault tolerance of a set of voters, and check whether a removal is safe.

::

    voters              1  2  3  4  5  6  7
    quorum              1  2  2  3  3  4  4
    tolerated failures  0  0  1  1  2  2  3      (if all voters are healthy)

An even number of voters tolerates no more failures than the odd number below it, and has more ways to lose its quorum.
For this reason, a surplus coordinator remains a learner, and removing a dead voter can improve fault tolerance.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from cloudless.core.cluster.membership.member_status import MemberView


def quorum_of(voters: int) -> int:
    return voters // 2 + 1


def fault_tolerance(healthy: int, voters: int) -> int:
    """Return how many more voters can fail without losing the quorum. The result is negative if there is no quorum."""
    return healthy - quorum_of(voters)


def describe_voters(names: Collection[str]) -> str:
    """Describe which etcd voters remain after a member is removed, and how many of them can fail. All voters are
    assumed to be healthy.
    """
    spare = fault_tolerance(len(names), len(names))
    tolerance = (
        f"the cluster can tolerate the failure of {spare} of the remaining etcd voters"
        if spare
        else "the cluster will lose quorum if any voter fails"
    )
    return f"{len(names)} voter{'s' * (len(names) != 1)} left: {', '.join(sorted(names))}; {tolerance}"


def check_removal(members: Sequence[MemberView], member_id: int) -> str:
    """Return the reason why removing `member_id` would endanger the quorum, or "" if the removal is safe.

    A majority of the remaining voters must have started, and their coordinators must respond.
    """
    remaining = [member for member in members if member.id != member_id and not member.learner]
    healthy = [member for member in remaining if member.healthy]
    if not remaining:
        return "removing this etcd member would leave the cluster without a voting member"
    if fault_tolerance(len(healthy), len(remaining)) < 0:
        return (
            f"removing this etcd member would break the quorum, because only {len(healthy)} of the "
            f"{len(remaining)} remaining voters are healthy"
        )
    return ""
