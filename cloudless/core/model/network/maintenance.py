"""The switches that make the proxies show a maintenance page. They are not part of any release."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.model.unknown_fields import Evolving, Record


@dataclass(frozen=True, slots=True, kw_only=True)
class MaintenanceSwitch(Evolving):
    """Covers the routes of one workload, or of the whole namespace if `workload` is empty.

    `unused_since_ms` is when the leader found that all of these workloads had been deleted, or 0.
    """

    workload: str = ""
    message: str = ""
    allow_from: tuple[str, ...] = ()
    since_ms: int = 0
    started_by: str = ""
    unused_since_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class MaintenanceRecord(Record):
    """The switches of a namespace that are on: either one for the whole namespace, or at least one for a workload."""

    namespace: str
    switches: tuple[MaintenanceSwitch, ...] = ()
