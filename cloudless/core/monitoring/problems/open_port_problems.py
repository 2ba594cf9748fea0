"""Report each service with a port that has no address, and that exposes a database or bypasses a private route."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from cloudless.core import feature_gates
from cloudless.core.model import WorkloadRecord
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.network.external_access.open_ports import OpenPort, list_port_bypasses, list_public_databases
from cloudless.core.state.cluster_view import View, feature_level_of
from cloudless.core.state.releases import is_compose_service
from cloudless.core.versions import has_reached


def find_open_port_problems(view: View, may_see: Callable[[str], bool]) -> Iterator[ClusterProblem]:
    """Below the feature level, the address `0.0.0.0` is not stored, so it could not end the problem."""
    if not has_reached(feature_level_of(view), feature_gates.SAFE_DEFAULTS):
        return
    for ref in sorted(ref for ref, workload in view.workloads.items() if workload.record.spec.ports):
        record = view.workloads[ref].record
        if not record.deleted_at_ms and may_see(record.namespace):
            yield from _report_service(record)


def _report_service(record: WorkloadRecord) -> Iterator[ClusterProblem]:
    databases = {opened: f"opens {database} to everyone" for opened, database in list_public_databases(record.spec)}
    if databases:
        yield _build_problem("database-public", record, databases)
    unintended = ((opened, private) for opened, private in list_port_bypasses(record.spec) if not opened.is_intended)
    if bypasses := {opened: f"lets everyone bypass {private}" for opened, private in unintended}:
        yield _build_problem("restriction-bypassed", record, bypasses)


def _build_problem(kind: str, record: WorkloadRecord, effects: dict[OpenPort, str]) -> ClusterProblem:
    service, is_compose = f"{record.namespace}/{record.name}", is_compose_service(record)
    message = "; ".join(f"{opened} of service {service} {effect}" for opened, effect in effects.items())
    fixes = (f"For {opened}, {opened.describe_fix(is_compose=is_compose)}." for opened in effects)
    return build_problem(kind, service, message, " ".join(fixes), workloads=[service])
