"""Choose the etcd member from which to rebuild the cluster after quorum loss. This module also checks whether
rebuilding is safe.

Logs are ranked as in Raft: by the term of the last entry, then by its index. The best log contains every entry of the
other logs that may have been acknowledged, and its member would have won an election among the survivors.

Rebuilding removes all other members. If they were a majority and came back, two clusters would have the same name.
Recovery is therefore refused if the other coordinators' responses show a better option.

    responses of the other coordinators                   result
    ────────────────────────────────────────────────────  ─────────────────────────────────────────────────
    one belongs to a cluster that has a leader            refuse: join that cluster
    one has already been rebuilt from this cluster        refuse: start this coordinator, and it will join
    one has a longer log of this cluster                  refuse: recover there (can be overridden)
    a majority, including this one, still has its data    refuse: start them, no data is lost (can be overridden)
    anything else                                         proceed
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, order=True)
class Survivor:
    """A surviving etcd member and the position of its last log entry."""

    log_term: int
    log_index: int
    node_id: str

    @property
    def position(self) -> tuple[int, int]:
        return self.log_term, self.log_index


def choose_best_survivor(survivors: Iterable[Survivor]) -> Survivor | None:
    """Return the surviving etcd member with the most up-to-date Raft log. Ties are broken by node ID."""
    ranked = sorted(survivors, key=lambda survivor: (-survivor.log_term, -survivor.log_index, survivor.node_id))
    return ranked[0] if ranked else None


@dataclass(frozen=True, slots=True, kw_only=True)
class OtherCoordinator:
    """Another coordinator's response to the checks before a recovery.

    `has_data` means that the coordinator has data of this cluster. `survivor` is set if its log could be read.
    """

    node_id: str
    address: str
    has_leader: bool = False
    has_data: bool = False
    supersedes: bool = False
    survivor: Survivor | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveryCheck:
    """The result of the safety checks before a recovery.

    `refusal` is "" if the recovery may proceed. `hint` suggests what to do instead. `can_override` means that the
    operator may force the recovery.
    """

    refusal: str = ""
    hint: str = ""
    can_override: bool = False


def check_recovery(own: Survivor, voters: Sequence[str], peers: Sequence[OtherCoordinator]) -> RecoveryCheck:
    """Check whether it is safe to rebuild the cluster from the data of this coordinator's etcd member, `own`.

    `voters` contains the node IDs of all known voters, including this node.
    """
    for peer in peers:
        if peer.supersedes:
            return RecoveryCheck(
                refusal=f"the cluster has already been recovered on coordinator {peer.node_id}",
                hint=f"start coordinator {own.node_id}; it will archive its old data and join the recovered cluster",
            )
        if peer.has_leader:
            return RecoveryCheck(
                refusal=f"no recovery is needed, because coordinator {peer.node_id} reports that the cluster has "
                "a leader",
                hint=f"start {own.node_id} as usual",
            )
    survivors = [own, *(peer.survivor for peer in peers if peer.survivor is not None)]
    best = choose_best_survivor(survivors)
    assert best is not None
    if best.position > own.position:
        return RecoveryCheck(
            refusal=f"coordinator {best.node_id} has a newer Raft log (term {best.log_term}, index "
            f"{best.log_index}) than coordinator {own.node_id} (term {own.log_term}, index "
            f"{own.log_index})",
            hint=f"run the recovery on coordinator {best.node_id} instead, because coordinator {own.node_id} "
            "is missing some writes",
            can_override=True,
        )
    all_voters = {own.node_id, *voters}
    alive = all_voters & {own.node_id, *(peer.node_id for peer in peers if peer.has_data)}
    if len(alive) > len(all_voters) // 2 and len(all_voters) > 1:
        return RecoveryCheck(
            refusal="no recovery is needed, because a majority of the voters still have their data (voters with "
            f"data: {', '.join(sorted(alive))}; all voters: {', '.join(sorted(all_voters))})",
            hint="to restore the quorum, start the coordinators that still have their data; then replace the "
            "lost coordinators",
            can_override=True,
        )
    return RecoveryCheck()
