"""The invariants of every run. Each checker class receives events and raises Violation if its invariant is broken."""

from __future__ import annotations

from tests.harness.sim.checkers.checker import Checker, Violation
from tests.harness.sim.checkers.leadership import Barrier, LeadersWrite, OneScope, SureLeader, TermsForward
from tests.harness.sim.checkers.members import (
    DeadLongEnough,
    OneLearner,
    PromotedInStep,
    QuorumKept,
    RemovedIsOut,
)
from tests.harness.sim.checkers.moves import MovesKept
from tests.harness.sim.checkers.network import AddressesKept
from tests.harness.sim.checkers.nodes import HealthyNodesStay
from tests.harness.sim.checkers.placement import PlacementKept
from tests.harness.sim.checkers.requests import AcknowledgedSurvive, AnsweredInTime, OneEffect, ReadsFresh
from tests.harness.sim.checkers.restore_points import AllOrNone, DisplacedKept, PointsPrecede, VersionsApart, WritesKept
from tests.harness.sim.checkers.revisions import Forward, NeverServedBack, SameDigest
from tests.harness.sim.checkers.rollouts import DeadlineKept, PauseKept, RolledBackOnce, SurgeKept
from tests.harness.sim.checkers.schedules import DueTimesKept, RunsExecutedOnce
from tests.harness.sim.checkers.secrets import SecretsKept
from tests.harness.sim.checkers.standbys import (
    BasesReused,
    CopiesKept,
    LossBounded,
    NewestPromoted,
    OneWriter,
    SwitchesExact,
)
from tests.harness.sim.checkers.tasks import (
    FloorKept,
    HealthyTasksStay,
    JournalFirst,
    ReportsDurable,
    Reservations,
    SlotsFilledOnce,
    StartedOnce,
    StatesForward,
)
from tests.harness.sim.checkers.trust import LockedOut, NeverRunsOut, OneIssuer, TokenUses, TrustedToTheEnd
from tests.harness.sim.checkers.volumes import VolumesKept
from tests.harness.sim.options import Options

ALL: tuple[type[Checker], ...] = (
    LeadersWrite,
    TermsForward,
    Barrier,
    OneScope,
    SureLeader,
    Forward,
    NeverServedBack,
    SameDigest,
    StartedOnce,
    JournalFirst,
    ReportsDurable,
    StatesForward,
    Reservations,
    PlacementKept,
    SlotsFilledOnce,
    HealthyTasksStay,
    FloorKept,
    MovesKept,
    HealthyNodesStay,
    OneEffect,
    AcknowledgedSurvive,
    ReadsFresh,
    AnsweredInTime,
)
OF_MEMBERS: tuple[type[Checker], ...] = (QuorumKept, OneLearner, PromotedInStep, DeadLongEnough, RemovedIsOut)
OF_TRUST: tuple[type[Checker], ...] = (TokenUses, LockedOut, OneIssuer, TrustedToTheEnd, NeverRunsOut)
OF_ROLLOUTS: tuple[type[Checker], ...] = (SurgeKept, PauseKept, RolledBackOnce, DeadlineKept)
"""The checkers that apply only to runs with membership changes, certificates or template changes."""


def checkers_for(options: Options) -> tuple[type[Checker], ...]:
    """Return what watches a run under these options."""
    if options.standbys:
        return (
            OneWriter,
            NewestPromoted,
            LossBounded,
            SwitchesExact,
            CopiesKept,
            BasesReused,
            StartedOnce,
            JournalFirst,
        )
    if options.restore_points:
        return (WritesKept, AllOrNone, VersionsApart, DisplacedKept, PointsPrecede, StartedOnce, JournalFirst)
    if options.schedules:
        of_replicas = (SlotsFilledOnce, HealthyTasksStay, FloorKept, MovesKept, OneEffect, AcknowledgedSurvive)
        return (DueTimesKept, RunsExecutedOnce, *(checker for checker in ALL if checker not in of_replicas))
    # Who has a volume moved has its task stopped.
    common = [checker for checker in ALL if not options.moving or checker not in (HealthyTasksStay, FloorKept)]
    return (
        *common,
        *((AddressesKept,) if options.networked else ()),
        *(OF_MEMBERS if options.membership is not None else ()),
        *(OF_ROLLOUTS if options.rollouts is not None else ()),
        *(OF_TRUST if options.certificates is not None else ()),
        *((VolumesKept,) if options.volumes else ()),
        *((SecretsKept,) if options.volumes and options.certificates is None else ()),
    )


__all__ = ["ALL", "OF_MEMBERS", "OF_ROLLOUTS", "OF_TRUST", "Checker", "Violation", "checkers_for"]
