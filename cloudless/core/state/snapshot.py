"""Take a snapshot of the cluster state at one revision.

A slow planner can read the snapshot while the state machine advances.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypeVar

from cloudless.core.state.cluster_view import View
from cloudless.core.state.indexes import Indexes
from cloudless.core.state.state_machine import StateMachine

Key = TypeVar("Key")
Inner = TypeVar("Inner")
Value = TypeVar("Value")


class StateSnapshot(Indexes):
    """A copy of the state for planners, which covers all of `View` except the election, events and trust records.

    The objects are frozen and therefore shared. Copying the tables is cheap compared with any plan that needs a
    snapshot.
    """

    def __init__(self, machine: StateMachine) -> None:
        super().__init__()
        self.revision = machine.revision
        self._cluster = machine._cluster
        self._nodes = dict(machine._nodes)
        self._workloads = dict(machine._workloads)
        self._aliased = dict(machine._aliased)
        self._tasks = dict(machine._tasks)
        self._stray_observed = dict(machine._stray_observed)
        self._quarantined = dict(machine._quarantined)
        self._by_kind = _copy(machine._by_kind)
        self._tasks_of = _copy(machine._tasks_of)
        self._tasks_on = _copy(machine._tasks_on)


def take_snapshot(view: View) -> View:
    """Return an immutable snapshot of the current cluster state."""
    return StateSnapshot(view) if isinstance(view, StateMachine) else view


def _copy(table: Mapping[Key, Mapping[Inner, Value]]) -> dict[Key, dict[Inner, Value]]:
    return {key: dict(inner) for key, inner in table.items()}
