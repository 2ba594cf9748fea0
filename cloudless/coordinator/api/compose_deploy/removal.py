"""Handle RemoveCompose, which takes the next step of `compose down` on each call."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from cloudless.coordinator.api.compose_deploy import project_store
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.releases.deployments import add_adoption
from cloudless.coordinator.api.releases.handlers import parse_namespace
from cloudless.coordinator.api.state_access import WriteDecision, serialize_request
from cloudless.core import keys
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.plan.down import DownSelection, plan_down
from cloudless.core.compose.plan.lifecycle import plan_stop
from cloudless.core.compose.plan.metadata import record_removal
from cloudless.core.compose.plan.observed_state import ObservedProject, ObservedWorkload
from cloudless.core.compose.plan.project_workloads import strip_slot
from cloudless.core.compose.plan.view_observation import observe_project
from cloudless.core.compose.project_record import RECORD_CONFIG, ProjectRecord, encode_record
from cloudless.core.compose_labels import SOURCE_CONFIG
from cloudless.core.keys import Kind
from cloudless.core.orchestration.etcd_nospace_cleanup import force_delete_workload
from cloudless.core.plan import Change, merge_changes
from cloudless.core.secrets import find_uses
from cloudless.core.state import View
from cloudless.core.volumes.data_directory_selection import COPY
from cloudless.core.volumes.status import list_volumes
from cloudless.errors import Conflict, FieldViolation, InvalidSpec
from cloudless.rpc.v1 import compose_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions

BATCH_SIZE_MAX = 20


class ComposeRemovalHandler:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access

    async def RemoveCompose(self, request: pb.RemoveComposeRequest, context: Any) -> pb.RemoveComposeResponse:
        namespace = parse_namespace(request.namespace)
        if request.dry_run:
            await self._access.read_view(ReadOptions(), context)
        elif request.plan_revision <= 0:
            raise InvalidSpec([FieldViolation("plan_revision", "is required; use the revision of a dry run")])
        else:

            def decide(view: View) -> WriteDecision:
                return self._decide(view, observe_project(view, namespace), request)

            await self._access.write(request.options, serialize_request(request), decide, context, allow_low_space=True)
        return self._describe(self._access.view, namespace)

    def _describe(self, view: View, namespace: str) -> pb.RemoveComposeResponse:
        observed, volumes = observe_project(view, namespace), _map_volume_ids(view, namespace)
        record, facts = project_store.get_record(view, namespace), DeploymentFacts(volumes=frozenset(volumes))
        plan = plan_down(observed, record, None, facts, DownSelection(volumes=True))
        return pb.RemoveComposeResponse(
            header=self._access.header(),
            workloads=[workload.record.name for workload in plan.removals],
            volumes={name: volumes[name] for name in plan.deletions},
            other_volumes=[name for name in volumes if name not in plan.deletions],
            can_continue=bool(_select_batch(observed)),
        )

    def _decide(self, view: View, observed: ObservedProject, request: pb.RemoveComposeRequest) -> WriteDecision:
        _require_unchanged(view, observed, request.plan_revision)
        namespace, guard = observed.namespace, project_store.guard_project(view, observed)
        record = project_store.get_record(view, namespace)
        if batch := _select_batch(observed):
            record = record_removal(record, project_store.choose_project_name(observed, record), batch)
            deletions = project_store.plan_deletions(self._access, view, batch)
            change = merge_changes(deletions, self._plan_record(view, namespace, record), guard)
            forced = (force_delete_workload(view, view.workloads[namespace, item.record.name]) for item in batch)
            return WriteDecision(add_adoption(self._access, view, change, namespace), {}, merge_changes(*forced))
        if not request.delete_source or observed.services or not record.name:
            return WriteDecision(None, {})
        change = merge_changes(self._plan_cleanup(view, namespace, record), guard)
        # If the store is full, the metadata keeps the names of the deleted volumes.
        return WriteDecision(change if change.keys() else None, {}, replace(change, puts=()))

    def _plan_cleanup(self, view: View, namespace: str, record: ProjectRecord) -> Change:
        remaining = set(map(strip_slot, _map_volume_ids(view, namespace)))
        change = self._plan_record(view, namespace, replace(record, volumes=record.volumes & remaining))
        is_mounted = find_uses(view, namespace, SOURCE_CONFIG, Kind.CONFIG).users
        if is_mounted or project_store.find_source(view, namespace) is None:
            return change
        event = self._access.event("ConfigDeleted", f"config/{namespace}/{SOURCE_CONFIG}", "deleted")
        return merge_changes(change, Change(puts=(event,), deletes=(keys.config(namespace, SOURCE_CONFIG),)))

    def _plan_record(self, view: View, namespace: str, record: ProjectRecord) -> Change:
        return project_store.plan_config_write(self._access, view, namespace, RECORD_CONFIG, encode_record(record))[0]


def _select_batch(observed: ObservedProject) -> list[ObservedWorkload]:
    """Return the workloads that are not being deleted yet and that no remaining workload depends on."""
    batch: list[ObservedWorkload] = next(plan_stop([*observed.services.values(), *observed.one_offs]), [])
    return [workload for workload in batch if not workload.record.deleted_at_ms][:BATCH_SIZE_MAX]


def _require_unchanged(view: View, observed: ObservedProject, revision: int) -> None:
    for workload in (*observed.services.values(), *observed.one_offs):
        record = workload.record
        if not record.deleted_at_ms and view.workloads[record.namespace, record.name].mod_revision > revision:
            raise Conflict(
                f"the removal was stopped, because service {record.name} has changed since the plan was made",
                hint="review the project, and remove it again",
            )


def _map_volume_ids(view: View, namespace: str) -> dict[str, str]:
    volumes = (volume for volume in list_volumes(view) if volume.namespace == namespace and volume.state != COPY)
    return {volume.name: volume.id for volume in volumes}
