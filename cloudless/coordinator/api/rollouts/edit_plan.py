"""Compute the updates of an EditWorkloadRequest, for both its dry run and its transaction."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from cloudless.adapters.yaml_documents import dump_yaml
from cloudless.coordinator.api.compose_deploy.project_store import get_record
from cloudless.coordinator.api.compose_deploy.source_update import SourceUpdate
from cloudless.coordinator.api.releases.deployments import add_releases
from cloudless.coordinator.api.state_access import StateAccess, WriteDecision
from cloudless.coordinator.api.volumes.data_loss_warnings import find_scale_warnings
from cloudless.coordinator.api.workload_admission import admit_updates
from cloudless.coordinator.identity.caller import current_actor
from cloudless.core.compose.console_edits import build_compose_fragment, record_edits
from cloudless.core.compose.edited_settings import WorkloadEdit
from cloudless.core.compose.releases.services import is_stopped, list_services
from cloudless.core.compose.releases.stop_and_start import plan_service_start, plan_service_stop, predict_start
from cloudless.core.manifest import diff_fields
from cloudless.core.model import WorkloadRecord
from cloudless.core.orchestration import SpecChange
from cloudless.core.plan import PutRecord
from cloudless.core.state import View, Workload
from cloudless.core.state.releases import is_compose_service
from cloudless.core.workload_edits import plan_edit
from cloudless.errors import Conflict


class EditPlan:
    """The plan for one revision of the state. `running` is True for a start, False for a stop, and None otherwise."""

    def __init__(
        self,
        access: StateAccess,
        view: View,
        existing: Workload,
        edit: WorkloadEdit,
        running: bool | None,
        source: SourceUpdate | None,
    ) -> None:
        self._access, self._view, self._edit, self._running, self._source = access, view, edit, running, source
        self.existing, self._record, self._now_ms = existing, existing.record, access.clock.wall_ms()
        self._updates = self._plan_settings() if running is None else self._plan_stop_or_start()
        records = (update.record for update in self._updates)
        self._edited = next((record for record in records if record.name == self._record.name), self._record)

    def compute_token(self) -> str:
        """Return a digest of the versions of everything that the plan changes."""
        workloads = [(update.record.name, self._get_stored(update.record).mod_revision) for update in self._updates]
        return hashlib.sha256(repr((workloads, self._source and self._source.version)).encode()).hexdigest()

    def predict_updates(self) -> list[SpecChange]:
        if self._running:
            return [predict_start(self._view, update, self._now_ms) for update in self._updates]
        return self._updates

    def list_warnings(self) -> Iterator[str]:
        if self._edit.replicas is not None or self._running is False:
            yield from find_scale_warnings(self._view, self._record, self._edit.replicas or 0)
        if self._running is False:
            for service in list_services(self._view, self._record.namespace).values():
                if not is_stopped(service) and any(item.workload == self._record.name for item in service.spec.after):
                    yield f"service {service.name} depends on {self._record.name}, and may fail while it is stopped"
        if self._source:
            yield from self._source.list_warnings(self._view)

    def format_compose_fragment(self) -> str:
        if self._running is not None or not is_compose_service(self._record) or not self._needs_manual_update():
            return ""
        fragment = build_compose_fragment(self._record, self._edited)
        return dump_yaml(fragment) if fragment else ""

    def decide(self) -> WriteDecision:
        view, updates = self._view, self._updates
        response: dict[str, Any] = {"generation": self._edited.generation}
        if not updates:
            return WriteDecision(None, response)
        events = [self._build_event(update.record) for update in updates]
        reason = f"edit workload {self._record.namespace}/{self._record.name}"
        change = admit_updates(view, updates, events, reason)
        if self._running is None and is_compose_service(self._record):
            change, release = add_releases(self._access, view, change, [self._record.namespace], updates, is_up=False)
            response |= release
        if self._source:
            change = self._source.add_to(self._access, view, change, response.get("release", 0))
        return WriteDecision(change, response)

    def _plan_stop_or_start(self) -> list[SpecChange]:
        if not is_compose_service(self._record):
            raise Conflict(
                f"cannot stop or start workload {self._record.name}, because it is not a Compose service",
                hint="change its number of replicas instead",
            )
        return (plan_service_start if self._running else plan_service_stop)(self._view, self._record, self._now_ms)

    def _plan_settings(self) -> list[SpecChange]:
        if (update := plan_edit(self._view, self._record, self._edit, self._now_ms)) is None:
            return []
        updates = list(self._plan_with_shared_values(self._source)) if self._source else [update]
        return record_edits(self._view, updates, current_actor()) if self._needs_manual_update() else updates

    def _plan_with_shared_values(self, source: SourceUpdate) -> Iterator[SpecChange]:
        source.validate(self._view)
        for name, record in list_services(self._view, self._record.namespace).items():
            edit = source.edited.variable_edits.get(name)
            if name == self._record.name:
                edit = replace(self._edit, set_env={**(edit.set_env if edit else {}), **self._edit.set_env})
            if edit and (update := plan_edit(self._view, record, edit, self._now_ms)):
                yield update

    def _needs_manual_update(self) -> bool:
        """Return whether a Compose file without the edit remains. A project can have a stored file and a checkout."""
        if self._source is None:
            return True
        return any(origin.directory for origin in get_record(self._view, self._record.namespace).origins)

    def _build_event(self, record: WorkloadRecord) -> PutRecord:
        if self._running is None:
            fields = ", ".join(diff_fields(self._get_stored(record).record.spec, record.spec)) or "replicas"
            message = f"edited {fields} in generation {record.generation}"
        else:
            message = "start requested" if self._running else "stop requested"
        return self._access.event("WorkloadApplied", f"workload/{record.namespace}/{record.name}", message)

    def _get_stored(self, record: WorkloadRecord) -> Workload:
        return self._view.workloads[record.namespace, record.name]
