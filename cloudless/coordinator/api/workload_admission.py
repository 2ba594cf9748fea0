"""Authorize changes to workloads, for an apply and for a project rollback."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from cloudless.coordinator.identity.caller import require_allowed
from cloudless.core.identity.privileges import authorize_workload_change
from cloudless.core.orchestration import SpecChange
from cloudless.core.state import View
from cloudless.core.workload_transactions import pair_records


def authorize_updates(view: View, updates: Sequence[SpecChange]) -> None:
    """Raise Denied if the caller may not use the privileges or the priority of an updated workload."""
    for before, after in pair_records(view, updates):
        require_allowed(partial(authorize_workload_change, view, before=before, after=after))
