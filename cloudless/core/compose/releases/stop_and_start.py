"""Stop or start one service in a single transaction, with the same result as `compose stop` and `compose start`."""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.compose.plan.lifecycle import plan_start
from cloudless.core.compose.plan.view_observation import observe_project
from cloudless.core.compose.releases.services import as_started, as_stopped, get_service_name, stays_stopped
from cloudless.core.compose.releases.startup import Restart, add_pending_starts, add_restarts, with_metadata
from cloudless.core.model import WorkloadRecord
from cloudless.core.orchestration import SpecChange, change_spec
from cloudless.core.state import View


def plan_service_stop(view: View, record: WorkloadRecord, now_ms: int) -> list[SpecChange]:
    """Stop a service, or cancel its pending start. Services that depend on it keep running."""
    return [] if stays_stopped(record) else [_change_to(view, record, as_stopped(as_started(record)), now_ms)]


def plan_service_start(view: View, record: WorkloadRecord, now_ms: int) -> list[SpecChange]:
    """Start a stopped or exited service and its dependencies. The leader starts them in dependency order."""
    observed = observe_project(view, record.namespace)
    plan = plan_start(observed, [get_service_name(record)])
    names = {service: observed.services[service].record.name for service in plan.awaited}
    updates = add_restarts(view, record.namespace, {}, [Restart(names[step.service]) for step in plan.restarts], now_ms)
    starts = [names[service] for service in plan.starts]
    return list(add_pending_starts(view, record.namespace, updates, starts, list(names.values())).values())


def predict_start(view: View, update: SpecChange, now_ms: int) -> SpecChange:
    """Return an update as it will be after its pending start."""
    started = as_started(update.record)
    return update if started.spec == update.record.spec else _change_to(view, update.record, started, now_ms)


def _change_to(view: View, record: WorkloadRecord, target: WorkloadRecord, now_ms: int) -> SpecChange:
    update = change_spec(view, record, target.spec, now_ms)
    return replace(update, record=with_metadata(update.record, target))
