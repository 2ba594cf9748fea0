"""The result of a what-if analysis. The classes are part of the public Python API."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

MOVES, STRANDED, STOPS, ENDS = "moves", "stranded", "stops", "ends"
AUTOMATIC_FAILOVER, MANUAL_FAILOVER = "automatic-failover", "manual-failover"
RESTORE, LOST, RECREATED, STANDBY_LOST = "restore", "lost", "recreated", "standby-lost"
UNREACHABLE, DEGRADED, NOT_CHECKED = "unreachable", "degraded", "not-checked"
NAMES_SHOWN_MAX = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class QuorumOutcome:
    """The predicted state of the coordinators.

    Attributes:
        survives: Whether a majority of the voters remains.
        voters: The number of voters.
        remaining: The number of healthy voters that remain.
        required: The number of voters that a quorum requires.
    """

    survives: bool = False
    voters: int = 0
    remaining: int = 0
    required: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskOutcome:
    """The prediction for one affected task.

    Attributes:
        namespace: The namespace of the task.
        workload: The name of the task's workload.
        slot: The index of the replica.
        task_id: The ID of the task.
        from_node_id: The node on which the task runs now.
        to_node_id: The node of the replacement, or an empty string if there is no replacement.
        outcome: `moves`, `stranded` (no replacement can start), `stops` (the task requires the quorum) or `ends` (the
            task needs no replacement).
        reason: An explanation for users, which may be empty.
    """

    namespace: str
    workload: str
    slot: int = 0
    task_id: str = ""
    from_node_id: str = ""
    to_node_id: str = ""
    outcome: str = ""
    reason: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeOutcome:
    """The prediction for one affected volume.

    Attributes:
        namespace: The namespace of the volume.
        name: The name of the volume.
        node_id: The node that stores the volume now.
        to_node_id: The node that takes over the volume, or an empty string.
        outcome: `automatic-failover`, `manual-failover`, `restore` (only a backup remains), `lost`, `recreated` (the
            task gets an empty volume) or `standby-lost` (the volume itself is unaffected).
        loss_s: The number of seconds of the most recent writes that are lost, or `None` if all data is lost.
        reason: An explanation for users, which may be empty.
    """

    namespace: str
    name: str
    node_id: str = ""
    to_node_id: str = ""
    outcome: str = ""
    loss_s: float | None = None
    reason: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class NameOutcome:
    """The prediction for the host name of a route.

    Attributes:
        namespace: The namespace of the route.
        host: The host name.
        outcome: `moves` (the cluster updates DNS), `degraded` (some addresses are dead), `unreachable` or
            `not-checked`.
        reason: An explanation for users.
    """

    namespace: str
    host: str
    outcome: str = ""
    reason: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class LossReport:
    """The state in which the cluster settles if some hosts fail now and no user intervenes.

    Attributes:
        node_ids: The lost nodes.
        coordinator_ids: The lost coordinators.
        quorum: The state of the remaining coordinators.
        tasks: The affected tasks.
        volumes: The affected volumes.
        unavailable_workloads: The workloads that have no task left, as `NAMESPACE/NAME`.
        names: The host names of routes, except those that point only to remaining proxies.
    """

    node_ids: tuple[str, ...] = ()
    coordinator_ids: tuple[str, ...] = ()
    quorum: QuorumOutcome = QuorumOutcome()
    tasks: tuple[TaskOutcome, ...] = ()
    volumes: tuple[VolumeOutcome, ...] = ()
    unavailable_workloads: tuple[str, ...] = ()
    names: tuple[NameOutcome, ...] = ()


def describe_damage(report: LossReport) -> str:
    """Describe the effects from which the cluster does not recover by itself, or return "" if there are none."""
    effects = [] if report.quorum.survives else ["the quorum is lost"]
    if report.unavailable_workloads:
        effects.append(f"no task of {_abbreviate(report.unavailable_workloads)} can run")
    if waiting := _list_volumes(report, MANUAL_FAILOVER):
        effects.append(f"you must run `cloudless volume failover` for {_abbreviate(waiting)}")
    if lost := _list_volumes(report, LOST):
        effects.append(f"all data in {_abbreviate(lost)} is lost")
    for outcome, visitors in ((UNREACHABLE, "all"), (DEGRADED, "some")):
        if hosts := format_names(report, outcome):
            effects.append(f"DNS sends {visitors} visitors of {hosts} to a dead node")
    return "; ".join(effects)


def format_names(report: LossReport, outcome: str) -> str:
    return _abbreviate([name.host for name in report.names if name.outcome == outcome])


def _list_volumes(report: LossReport, outcome: str) -> list[str]:
    return [f"{volume.namespace}/{volume.name}" for volume in report.volumes if volume.outcome == outcome]


def _abbreviate(names: Sequence[str]) -> str:
    omitted = len(names) - NAMES_SHOWN_MAX
    return ", ".join(names[:NAMES_SHOWN_MAX]) + (f" and {omitted} more" if omitted > 0 else "")
