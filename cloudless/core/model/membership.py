"""Records for cluster membership, including autopilot settings, autopilot status and join requests."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.model.unknown_fields import Evolving, Record


@dataclass(frozen=True, slots=True, kw_only=True)
class AutopilotRecord(Record):
    """Settings for the autopilot, which manages the cluster's members on the leader.

    The defaults apply if the record does not exist. Durations are in seconds, measured on the leader's clock.

    If `cleanup_dead_voters` is set, a voter is removed automatically after it has been dead for `dead_after_s` and the
    voters have not changed for `stabilization_s`. A voter is never removed if fewer than `min_quorum` voters would
    remain.

    A learner is promoted after it has been at most `catch_up_lag_max` Raft entries behind for `catch_up_stable_s`. A
    learner that makes no progress for `learner_stall_s` is replaced by the next candidate. `even_voters` allows
    promotions that result in an even number of voters.
    """

    cleanup_dead_voters: bool = True
    dead_after_s: float = 300.0
    stabilization_s: float = 10.0
    min_quorum: int = 3
    learner_stall_s: float = 120.0
    catch_up_lag_max: int = 1_000
    catch_up_stable_s: float = 1.0
    voters_max: int = 7
    even_voters: bool = False
    updated_at_ms: int = 0


@dataclass(frozen=True, slots=True)
class AutopilotWait(Evolving):
    """The reason why the autopilot has postponed an action on a member.

    `subject` is a coordinator ID or a hexadecimal etcd member ID.
    """

    subject: str
    reason: str
    reason_code: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class AutopilotStatus(Record):
    """The autopilot's current action and the conditions that it is waiting for.

    The leader of `term` writes the record whenever the status changes. It is stored so that every coordinator can
    report the status.

    `dropped_member_ids` lists the learners that were removed because they made no progress. They may request to join
    again. `voters_peak` is the highest number of voters that the cluster has had, or 0 if unknown.
    """

    term: int = 0
    doing: str = ""
    waits: tuple[AutopilotWait, ...] = ()
    since_ms: int = 0
    dropped_member_ids: tuple[int, ...] = ()
    voters_peak: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinRecord(Record):
    """A coordinator's pending request to join the cluster.

    The leader deletes the record when the coordinator becomes a voter or stops responding.
    """

    id: str
    raft_address: str = ""
    api_address: str = ""
    etcd_version: str = ""
    asked_at_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplacementRecord(Record):
    """An operator's request to permanently replace a dead voter.

    `new_id` is the replacement. If it is empty, the next coordinator that requests to join is used. `voters` is the
    original number of voters, including the dead voter. The leader deletes the record when the replacement is complete.
    """

    id: str
    member_id: int = 0
    new_id: str = ""
    voters: int = 0
    asked_at_ms: int = 0
