"""Find the maintenance switch of a workload, and the workloads of a switch."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from cloudless.core.model import MaintenanceRecord, MaintenanceSwitch, WorkloadRecord
from cloudless.core.network.service_map import MappedMaintenance

if TYPE_CHECKING:
    from cloudless.core.state.cluster_view import View


def list_switches(view: View, namespace: str) -> tuple[MaintenanceSwitch, ...]:
    entry = view.entries_of(MaintenanceRecord).get((namespace,))
    return entry.record.switches if entry else ()


def list_all_switches(view: View) -> Iterator[tuple[str, MaintenanceSwitch]]:
    """Yield each switch with its namespace."""
    for (namespace,) in sorted(view.entries_of(MaintenanceRecord)):
        yield from ((namespace, switch) for switch in list_switches(view, namespace))


def has_site(record: WorkloadRecord) -> bool:
    """Return whether a workload has a route that can show the page. A redirect keeps working during maintenance."""
    return not record.deleted_at_ms and any(not route.redirect for route in record.spec.service.routes)


def find_switch(view: View, record: WorkloadRecord) -> MaintenanceSwitch | None:
    """Return None if the workload has no site, even if its project is in maintenance."""
    switches = list_switches(view, record.namespace) if has_site(record) else ()
    return next((switch for switch in switches if switch.workload in ("", record.name)), None)


def map_maintenance(view: View, record: WorkloadRecord) -> MappedMaintenance | None:
    switch = find_switch(view, record)
    return MappedMaintenance(message=switch.message, allow_from=switch.allow_from) if switch else None


def list_covered(view: View, namespace: str, workload: str) -> list[WorkloadRecord]:
    """Return the existing workloads of a switch, with or without routes. An empty `workload` selects all."""
    refs = sorted(ref for ref in view.workloads if ref[0] == namespace and workload in ("", ref[1]))
    records = (view.workloads[ref].record for ref in refs)
    return [record for record in records if not record.deleted_at_ms]


def list_sites(view: View, namespace: str, workload: str) -> list[WorkloadRecord]:
    return list(filter(has_site, list_covered(view, namespace, workload)))
