"""WorkloadService handlers that apply, list, get, scale, delete and explain workloads.

Log streaming is handled in `logs`.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from typing import Any, NamedTuple

from cloudless.adapters.yaml_documents import dump_yaml
from cloudless.coordinator.agents.resource_usage import UsageCollector
from cloudless.coordinator.agents.service_map.propagation import MapProgress
from cloudless.coordinator.api.dry_run import ManifestChange, list_overwritten_edits, plan_manifests, to_diagnoses
from cloudless.coordinator.api.memory_forecast import measure_forecast
from cloudless.coordinator.api.network.reservation_lock import ExposureLock
from cloudless.coordinator.api.network.workload_addresses import ExposureBuilder
from cloudless.coordinator.api.registry_images.requests import resolve_for_apply
from cloudless.coordinator.api.registry_images.resolver import ImageResolver
from cloudless.coordinator.api.releases.deployments import (
    add_adoption,
    add_releases,
    add_startup,
    check_preconditions,
    plan_data_switches,
    read_source,
)
from cloudless.coordinator.api.releases.uploads import select_pulls, select_uploads
from cloudless.coordinator.api.state_access import (
    StateAccess,
    WriteDecision,
    check_revision,
    deadline_s,
    not_found,
    paginate_sorted,
    parse_selector,
    with_puts,
)
from cloudless.coordinator.api.volumes.data_loss_warnings import find_scale_warnings, find_spec_warnings
from cloudless.coordinator.api.workload_admission import authorize_updates, build_lifecycle_write, build_write
from cloudless.coordinator.api.workload_cache import WorkloadMessageCache, to_workload
from cloudless.coordinator.api.workload_risks import RiskCheck, reject_risks
from cloudless.coordinator.identity.caller import allowed_namespaces, current_actor, is_viewer, may_see
from cloudless.coordinator.monitoring.problems.messages import to_messages
from cloudless.coordinator.monitoring.problems.monitor import ProblemMonitor
from cloudless.coordinator.workers.manifest_cache import Manifests, ReadManifests, parse_inline, read_once
from cloudless.coordinator.workers.planner_thread import MakePlan, check_task_limit, plan_inline
from cloudless.core import keys
from cloudless.core.artifacts.replica_placement import describe_unavailable_artifacts
from cloudless.core.compose.console_edits import record_edits
from cloudless.core.compose.hand_back.phases import require_not_handed_back
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION, PENDING_START_ANNOTATION, PROJECT_LABEL
from cloudless.core.manifest import (
    WorkloadManifest,
    diff_fields,
    env_order,
    redact_record,
    require_dns_name,
    to_manifest,
)
from cloudless.core.manifest.defaults import recorded_level
from cloudless.core.manifest.warnings import find_moved_mounts
from cloudless.core.manifest_completion import CompletedManifest, complete_manifest
from cloudless.core.model import WorkloadMode, WorkloadRecord
from cloudless.core.monitoring.problems.problem_list import select_for_workload
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.network.external_access.change_warnings import list_interruption_warnings
from cloudless.core.network.external_access.endpoint_reservations import guard_claims
from cloudless.core.orchestration import SpecChange, change_spec, count_planned, explain_workload
from cloudless.core.orchestration.etcd_nospace_cleanup import force_delete_workload
from cloudless.core.orchestration.start_first.memory_shortage import MemoryForecast
from cloudless.core.orchestration.start_order.conditions import describe_missing_dependencies
from cloudless.core.orchestration.start_order.cycles import guard_against_cycles
from cloudless.core.plan import Change, PutRecord, merge_changes
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.registry_images.selection import ApplyOrigin
from cloudless.core.secrets import describe_outdated
from cloudless.core.secrets.version_resolution import require_project_pages
from cloudless.core.standbys.declared_protection import require_declared_pools
from cloudless.core.state import View, Workload
from cloudless.core.state.cluster_view import feature_level_of
from cloudless.core.state.releases import is_compose_service
from cloudless.core.validation_errors import ValidationErrors
from cloudless.core.volumes.claims import belongs_to_workload, list_stored_volumes
from cloudless.core.volumes.default_backup_selection import add_default_backups
from cloudless.core.volumes.multi_writer_warnings import find_writer_warnings
from cloudless.core.volumes.protection_declarations import declares_protection
from cloudless.core.workload_transactions import pair_records
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, NotFound
from cloudless.rpc.preserialized_response import PackedResponse
from cloudless.rpc.v1 import workload_pb2 as pb
from cloudless.rpc.v1.common_pb2 import WriteOptions

REPLICAS_MAX = 10_000
NETWORK_WAIT_S_MAX = 5.0
_Changes = dict[tuple[str, str], tuple[WorkloadRecord | None, WorkloadRecord]]
"""The old and new record of each changed workload, keyed by namespace and name."""


class _ValidatedManifest(NamedTuple):
    """A completed manifest, its change (None if the workload is unchanged) and its entry in the response."""

    completed: CompletedManifest
    change: SpecChange | None
    result: dict[str, Any]


class WorkloadHandlers:
    """Handle the RPCs of WorkloadService, except those for logs and rollouts.

    Potentially slow work is delegated to `read_manifests` and `make_plan`.
    """

    def __init__(
        self,
        access: StateAccess,
        read_manifests: ReadManifests = parse_inline,
        make_plan: MakePlan = plan_inline,
        domain: str = "cloudless",
        problems: ProblemMonitor | None = None,
        resolver: ImageResolver | None = None,
        maps: MapProgress | None = None,
        risks: RiskCheck | None = None,
        usage: UsageCollector | None = None,
    ) -> None:
        self._usage = usage
        self._risks = risks
        self._maps = maps
        self._resolver = resolver
        self._problems = problems or ProblemMonitor(access.replica, access.clock)
        self._access = access
        self._read_manifests = read_manifests
        self._make_plan = make_plan
        self._domain = domain
        self._exposure_lock = ExposureLock()
        self._messages = WorkloadMessageCache(access.replica)

    # --- reads ---

    async def ListWorkloads(self, request: pb.ListWorkloadsRequest, context: Any) -> PackedResponse:
        selector = parse_selector(request.selector)
        await self._access.read_view(request.read, context)
        names = self._messages.list_names(request.namespace, selector)
        if allowed_namespaces():
            names = [name for name in names if may_see(name.partition("/")[0])]
        page, token = paginate_sorted(names, request.page_token, request.limit)
        envelope = pb.ListWorkloadsResponse(header=self._access.header(), next_token=token)
        return PackedResponse(envelope, self._messages.get_entries(page))

    async def GetWorkload(self, request: pb.GetWorkloadRequest, context: Any) -> pb.GetWorkloadResponse:
        view = await self._access.read_view(request.read, context)
        if request.wait_for_network and self._maps is not None:
            await self._maps.wait_applied(view.revision, min(NETWORK_WAIT_S_MAX, deadline_s(context) / 2))
            view = self._access.view
        workload = find_workload(view, request.namespace, request.name)
        return pb.GetWorkloadResponse(
            header=self._access.header(),
            workload=self._messages.get_message(workload),
            manifest=render_manifest(workload.record) if request.with_manifest else "",
            warnings=find_scale_warnings(view, workload.record, request.planned_replicas)
            if request.HasField("planned_replicas")
            else (),
            exposure=self._create_exposure_builder(view).find(workload.record) if request.with_exposure else None,
        )

    async def ExplainWorkload(self, request: pb.ExplainWorkloadRequest, context: Any) -> pb.ExplainWorkloadResponse:
        view = await self._access.read_view(request.read, context)
        workload = find_workload(view, request.namespace, request.name)
        namespace, name = workload.record.namespace, workload.record.name
        header, now_ms = self._access.header(), self._access.clock.wall_ms()
        problems = select_for_workload(self._problems.list_visible(namespace), namespace, name)
        exposure = self._create_exposure_builder(view).find(workload.record)

        def explain(view: View) -> pb.ExplainWorkloadResponse:
            explanation = explain_workload(view, namespace, name, now_ms)
            return pb.ExplainWorkloadResponse(
                header=header,
                workload=to_workload(view, find_workload(view, namespace, name)),
                verdict="\n".join(
                    (
                        *explanation.lines,
                        *describe_unavailable_artifacts(view, find_workload(view, namespace, name).record),
                    )
                ),
                unplaced=to_diagnoses((slot, diagnosis) for diagnosis, slots in explanation.unplaced for slot in slots),
                waiting=list(explanation.waiting),
                cluster_problems=to_messages(problems),
                exposure=exposure,
            )

        return await self._make_plan(view, count_planned(view, namespace, name), current_actor(), explain)

    async def PlanWorkload(self, request: pb.PlanWorkloadRequest, context: Any) -> pb.PlanWorkloadResponse:
        manifests = await self._parse_manifests(request)
        view = await self._access.read_view(request.read, context)
        memory = None
        if self._usage is not None and not request.skip_waits:  # A request for the placement alone must be fast.
            memory = await measure_forecast(self._usage, view, ((item.namespace, item.name) for item in manifests))
        header = self._access.header()

        def plan(view: View) -> pb.PlanWorkloadResponse:
            planned = self.dry_run(view, manifests, _get_origin(request), skip_waits=request.skip_waits, memory=memory)
            return pb.PlanWorkloadResponse(header=header, workloads=planned)

        tasks = sum(count_planned(view, manifest.namespace, manifest.name, manifest.spec) for manifest in manifests)
        check_task_limit(tasks)
        return await self._make_plan(view, tasks, current_actor(), plan)

    def dry_run(
        self,
        view: View,
        manifests: Manifests,
        origin: ApplyOrigin = ApplyOrigin.OTHER,
        *,
        skip_waits: bool = False,
        memory: MemoryForecast | None = None,
    ) -> list[pb.PlannedWorkload]:
        validated, _ = self._validate(view, manifests, redacts=is_viewer(), origin=origin)
        items = [_to_manifest_change(view, item) for item in validated]
        return plan_manifests(view, items, self._access.clock.wall_ms(), skip_waits=skip_waits, memory=memory)

    def predict_records(self, view: View, manifests: Manifests) -> list[WorkloadRecord]:
        """Return the record that each manifest's workload would have after an apply."""
        validated, _ = self._validate(view, manifests, redacts=is_viewer())
        return [_to_manifest_change(view, item).change.record for item in validated]

    async def _parse_manifests(self, request: pb.PlanWorkloadRequest | pb.ApplyWorkloadRequest) -> Manifests:
        return await read_once(self._read_manifests, request.manifest, current_actor())

    def _create_exposure_builder(self, view: View) -> ExposureBuilder:
        return ExposureBuilder(view, self._domain, self._access.clock.wall_ms())

    # --- writes ---

    async def ApplyWorkload(self, request: pb.ApplyWorkloadRequest, context: Any) -> pb.ApplyWorkloadResponse:
        manifests = await self._parse_manifests(request)
        if request.options.if_revision and len(manifests) > 1:
            raise InvalidSpec(
                [FieldViolation("options.if_revision", "is allowed only when the manifest contains a single document")]
            )

        manifests, image_warnings = await resolve_for_apply(
            self._resolver, self._access.view, manifests, request, context
        )
        risks = await self._find_risks(manifests, request)
        changes: _Changes = {}

        def decide(view: View) -> WriteDecision:
            nonlocal changes
            decision, changes = self.decide_apply(view, manifests, request)
            reject_risks(risks)
            return decision

        if request.dry_run:
            await self._access.replica.linearize(timeout_s=deadline_s(context))
            answer, revision = decide(self._access.view).answer, 0
        else:
            content = b"apply\0" + request.manifest.encode() + str(request.options.if_revision).encode()
            content += b"\0new defaults" if request.new_defaults else b""
            content += b"\0" + request.compose.SerializeToString() if request.HasField("compose") else b""
            content += b"".join(b"\0" + upload.SerializeToString() for upload in request.uploads)
            async with self._exposure_lock.acquire(manifests, deadline_s(context)):
                written = await self._access.write(request.options, content, decide, context)
            answer, revision = written.answer, written.revision
        results = [
            pb.ApplyResult(**{**result, "revision": result["revision"] or revision}) for result in answer["results"]
        ]
        self._add_warnings_and_exposure(results, manifests, changes, request.dry_run)
        for result, warnings in zip(results, image_warnings, strict=False):
            result.warnings.extend(warnings)
        return pb.ApplyWorkloadResponse(header=self._access.header(revision), **{**answer, "results": results})

    async def _find_risks(self, manifests: Manifests, request: pb.ApplyWorkloadRequest) -> list[Risk]:
        if self._risks is None or request.dry_run or _is_compose_command(manifests, request):
            return []
        accepted = [*request.accepted_risks, *([RiskKind.CLOSED_PORT] if request.new_defaults else [])]
        return await self._risks.check_manifests(manifests, _get_origin(request), accepted)

    def _add_warnings_and_exposure(
        self, results: list[pb.ApplyResult], manifests: Manifests, changes: _Changes, dry_run: bool
    ) -> None:
        """Add warnings and network exposure details to the response of an `apply` request.

        They describe the current state, so they are not stored with the response.
        """
        view = self._access.view
        exposures = self._create_exposure_builder(view)
        applied = [(manifest.namespace, manifest.name) for manifest in manifests]
        writers = find_writer_warnings(view, list(changes.values()))
        for result, manifest, ref in zip(results, manifests, applied, strict=True):
            current = view.workloads[ref].record if ref in view.workloads else None
            before, after = changes.get(ref, (current, current))
            if dry_run:
                result.starts_rollout = bool(before and after and before.rollout_generation != after.rollout_generation)
            result.warnings.extend(writers.get(ref, ()))
            completed_spec = after.spec if after else manifest.spec
            result.warnings.extend(find_spec_warnings(view, before, completed_spec, result.changed_fields))
            for moved in find_moved_mounts(manifest.spec.volumes, before.spec.volumes if before else ()):
                result.reason_codes[moved.message] = moved.code
            result.warnings.extend(
                describe_missing_dependencies(view, manifest.namespace, manifest.spec.after, applied)
            )
            outdated = () if dry_run and result.action != "unchanged" else describe_outdated(view, *ref)
            result.warnings.extend(outdated)
            result.reason_codes.update(dict.fromkeys(outdated, ReasonCode.OUTDATED_VALUES))
            result.warnings.extend(list_interruption_warnings(before, after) if after else ())
            if edited := ", ".join(edit.field for edit in list_overwritten_edits(view, before, after)):
                result.warnings.append(f"this deployment overwrites the console edits of {edited}")
            if (exposure := exposures.find(after)) is not None:
                result.exposure.CopyFrom(exposure)

    def decide_apply(
        self, view: View, manifests: tuple[WorkloadManifest, ...], request: pb.ApplyWorkloadRequest
    ) -> tuple[WriteDecision, _Changes]:
        _check_planned_revisions(view, manifests, request)
        view, promotions = select_uploads(view, manifests, request.uploads)
        view, pulls = select_pulls(view, manifests, request.images.pulled, self._access.clock.wall_ms())
        is_up = request.HasField("compose")
        origin = ApplyOrigin.UP if is_up else _get_origin(request)
        # Among the Compose commands, only `stop` and `start` send a revision. They apply the stored manifest.
        keeps_defaults = _is_compose_command(manifests, request) and request.options.if_revision > 0
        validated, guard = self._validate(
            view, manifests, request.options, keeps_defaults=keeps_defaults, origin=origin
        )
        for manifest in () if request.dry_run else manifests:
            require_project_pages(view, manifest.namespace, manifest.spec)
            is_image_pull = ONE_OFF_ANNOTATION in manifest.annotations and not manifest.spec.volumes
            if PROJECT_LABEL in manifest.labels and not is_image_pull:
                require_not_handed_back(view, manifest.namespace, allows_takeover=True)
        results = [item.result for item in validated]
        updates = [item.change for item in validated if item.change is not None]
        if is_up:
            updates = add_startup(view, manifests, updates, request.compose, self._access.clock.wall_ms())
            authorize_updates(view, updates)
        if request.record_edits:
            updates = record_edits(view, updates, current_actor())
        pairs = pair_records(view, updates)
        events = [self._build_applied_event(before, after) for before, after in pairs]
        change, release = build_write(view, updates, events, "apply", guard), dict[str, Any]()
        if promotions.puts:
            change = merge_changes(change, promotions)
        projects = sorted({manifest.namespace for manifest in manifests if PROJECT_LABEL in manifest.labels})
        for namespace in projects:
            check_preconditions(view, namespace, request)
            for switch in plan_data_switches(view, namespace, updates, request, self._access.clock.wall_ms()):
                change = merge_changes(change, switch)
        if projects and not request.dry_run:
            applied = {manifest.name for manifest in manifests}
            change, release = add_releases(
                self._access,
                view,
                change,
                projects,
                updates,
                is_up=is_up,
                applied=applied,
                removed_orphans=set(request.compose.removed),
                source=read_source(request),
            )
        if not pulls.keys() <= change.keys():  # A new release has already stored the project record with the pulls.
            change = merge_changes(change, pulls)
        # An `up` that is too large for one transaction has only a source.
        for namespace in projects if (is_up or request.HasField("source")) and not request.dry_run else ():
            change = add_default_backups(view, change, namespace)
        by_name = {(after.namespace, after.name): (before, after) for before, after in pairs}
        return WriteDecision(change if change.keys() else None, {"results": results, **release}), by_name

    def _build_applied_event(self, before: WorkloadRecord | None, after: WorkloadRecord) -> PutRecord:
        message = f"{'changed' if before else 'created'} as generation {after.generation}"
        return self._access.event("WorkloadApplied", f"workload/{after.namespace}/{after.name}", message)

    def _validate(
        self,
        view: View,
        manifests: Manifests,
        options: WriteOptions | None = None,
        *,
        keeps_defaults: bool = False,
        redacts: bool = False,
        origin: ApplyOrigin = ApplyOrigin.OTHER,
    ) -> tuple[list[_ValidatedManifest], Change]:
        """Compute and authorize the change that each manifest makes to the cluster.

        Also returns the writes and preconditions that keep the result valid until it is committed. Raises InvalidSpec,
        Conflict or Denied with the problems of all manifests.
        """
        errors, validated, changes = ValidationErrors(), [], []
        for submitted in manifests:
            workload = f"{submitted.namespace}/{submitted.name}"
            with errors.collect(workload, "metadata.name"):
                completed = complete_manifest(
                    view, submitted, errors, keeps_defaults=keeps_defaults, redacts=redacts, origin=origin
                )
                existing = completed.existing
                if options is not None:
                    with errors.collect(workload, "options.if_revision"):
                        check_revision(existing.mod_revision if existing else 0, options, f"workload {submitted.name}")
                if existing is None:
                    with errors.collect(workload):
                        require_dns_name(submitted.namespace, submitted.name)
                changed, result = self._build_spec_change(view, *completed)
                validated.append(_ValidatedManifest(completed, changed, result))
                if changed is not None:
                    changes.append((existing.record if existing else None, changed.record))
                    with errors.collect(workload, "spec"):
                        authorize_updates(view, [changed])
                        _require_pools(view, changed.record)
        guard = Change()
        with errors.collect():
            guard = guard_against_cycles(view, guard, changes)
        with errors.collect():
            guard = guard_claims(view, guard, changes, may_see)
        errors.raise_if_any()
        return validated, guard

    def _build_spec_change(
        self, view: View, existing: Workload | None, manifest: WorkloadManifest, defaults_level: str
    ) -> tuple[SpecChange | None, dict[str, Any]]:
        """Return the change that a completed manifest makes, and the result for the response. Raises Conflict."""
        now_ms = self._access.clock.wall_ms()
        before = existing.record if existing else None
        if before is not None and before.deleted_at_ms:
            raise Conflict(
                f"workload {manifest.name} is being deleted",
                hint="wait for the deletion to finish, and then deploy again",
            )
        if before is None:
            record = WorkloadRecord(
                namespace=manifest.namespace,
                name=manifest.name,
                uid=self._access.ids.new(),
                spec=manifest.spec,
                labels=dict(manifest.labels),
                annotations=dict(manifest.annotations),
                created_at_ms=now_ms,
                updated_at_ms=now_ms,
                created_level=recorded_level(feature_level_of(view)),
                env_names=env_order(manifest.spec.env),
                defaults_level=defaults_level,
            )
            return SpecChange(record), _apply_result(record, "created", 0, ())
        fields = diff_fields(before.spec, manifest.spec)
        same_meta = dict(before.labels) == dict(manifest.labels) and dict(before.annotations) == dict(
            manifest.annotations
        )
        if not fields and same_meta and defaults_level == before.defaults_level and not before.failed_pre_deploy_run:
            assert existing is not None
            return None, _apply_result(before, "unchanged", existing.mod_revision, ())
        changed = change_spec(view, before, manifest.spec, now_ms) if fields else SpecChange(before)
        labels, annotations = dict(manifest.labels), dict(manifest.annotations)
        record = replace(
            changed.record,
            labels=labels,
            annotations=annotations,
            env_names=env_order(manifest.spec.env),
            updated_at_ms=now_ms,
            defaults_level=defaults_level,
        )
        if manifest.spec.replicas == before.spec.replicas:  # `compose stop` and `compose start` are not deployments.
            record = replace(record, failed_pre_deploy_run=0)
        return replace(changed, record=record), _apply_result(record, "changed", 0, fields)

    async def ScaleWorkload(self, request: pb.ScaleWorkloadRequest, context: Any) -> pb.ScaleWorkloadResponse:
        if not 0 <= request.replicas <= REPLICAS_MAX:
            raise InvalidSpec([FieldViolation("replicas", f"must be a whole number from 0 to {REPLICAS_MAX}")])

        warnings: list[str] = []

        def change_spec(record: WorkloadRecord) -> WorkloadRecord | None:
            warnings[:] = find_scale_warnings(self._access.view, record, request.replicas)
            if record.spec.mode is WorkloadMode.PER_NODE:
                error_message = f"cannot scale workload {record.name} because it runs one task on each eligible node"
                raise Conflict(error_message, hint="use `placement.nodeSelector` to choose the nodes")
            if record.spec.schedule and request.replicas > 1:
                error_message = f"cannot scale workload {record.name} to {request.replicas} because it has a schedule"
                raise Conflict(error_message, hint="scale it to 0 to suspend the schedule, or to 1 to resume it")
            if request.replicas and PROJECT_LABEL in record.labels:
                require_not_handed_back(self._access.view, record.namespace)
            if record.spec.replicas == request.replicas and PENDING_START_ANNOTATION not in record.annotations:
                return None
            spec = replace(record.spec, replicas=request.replicas)
            # A pending start from `compose up` would overwrite the requested replica count, so it is canceled.
            annotations = {key: value for key, value in record.annotations.items() if key != PENDING_START_ANNOTATION}
            return replace(record, spec=spec, annotations=annotations, generation=record.generation + 1)

        message = f"scaled to {request.replicas}"
        revision = await self._update(request, context, "WorkloadScaled", message, change_spec)
        workload = find_workload(self._access.view, request.namespace, request.name)
        return pb.ScaleWorkloadResponse(
            header=self._access.header(revision), workload=self._messages.get_message(workload), warnings=warnings
        )

    async def DeleteWorkload(self, request: pb.DeleteWorkloadRequest, context: Any) -> pb.DeleteWorkloadResponse:
        def mark_deleted(record: WorkloadRecord) -> WorkloadRecord | None:
            return None if record.deleted_at_ms else replace(record, deleted_at_ms=self._access.clock.wall_ms())

        def list_kept() -> set[str]:
            view, namespace = self._access.view, request.namespace or "default"
            names = (volume.record.name for volume in list_stored_volumes(view, namespace))
            return {name for name in names if belongs_to_workload(view, namespace, request.name, name)}

        # Read this first: only the workload's record lists its claims, and the record may be removed immediately.
        before = list_kept()
        revision = await self._update(request, context, "WorkloadDeleted", "deletion requested", mark_deleted)
        kept = sorted(before | list_kept())
        return pb.DeleteWorkloadResponse(header=self._access.header(revision), kept_volumes=kept)

    async def _update(
        self,
        request: pb.ScaleWorkloadRequest | pb.DeleteWorkloadRequest,
        context: Any,
        event_kind: str,
        message: str,
        change_record: Callable[[WorkloadRecord], WorkloadRecord | None],
    ) -> int:
        """Update one workload's record and return the store revision.

        `change_record` returns None if the record is already in the requested state.
        """

        def decide(view: View) -> WriteDecision:
            existing = find_workload(view, request.namespace, request.name)
            check_revision(existing.mod_revision, request.options, f"workload {request.name}")
            record = change_record(existing.record)
            if record is None:
                return WriteDecision(None, {})
            record = replace(record, updated_at_ms=self._access.clock.wall_ms())
            subject = f"workload/{record.namespace}/{record.name}"
            change = build_lifecycle_write(view, existing, record, message)
            deletes_only = force_delete_workload(view, existing) if record.deleted_at_ms else None
            if record.deleted_at_ms and is_compose_service(record):
                change = add_adoption(self._access, view, change, record.namespace)
            return WriteDecision(with_puts(change, self._access.event(event_kind, subject, message)), {}, deletes_only)

        content = json.dumps(
            [event_kind, request.namespace, request.name, message, request.options.if_revision]
        ).encode()
        is_deletion = isinstance(request, pb.DeleteWorkloadRequest)
        written = await self._access.write(request.options, content, decide, context, allow_low_space=is_deletion)
        return written.revision


def _get_origin(request: pb.PlanWorkloadRequest | pb.ApplyWorkloadRequest) -> ApplyOrigin:
    return ApplyOrigin.CONSOLE_EDIT if request.record_edits else ApplyOrigin.OTHER


def _is_compose_command(manifests: Manifests, request: pb.ApplyWorkloadRequest) -> bool:
    is_project = all(PROJECT_LABEL in manifest.labels for manifest in manifests)
    return is_project and (request.HasField("compose") or request.HasField("images") or request.HasField("source"))


def _check_planned_revisions(view: View, manifests: Manifests, request: pb.ApplyWorkloadRequest) -> None:
    for manifest in manifests if request.planned_revisions else ():
        name, existing = (
            f"{manifest.namespace}/{manifest.name}",
            view.workloads.get((manifest.namespace, manifest.name)),
        )
        if request.planned_revisions.get(name) not in (None, existing.mod_revision if existing else 0):
            raise Conflict(f"workload {name} has changed since the plan was made", hint="review the new plan")


def _to_manifest_change(view: View, validated: _ValidatedManifest) -> ManifestChange:
    (existing, manifest, _), changed, result = validated
    if changed is None:
        assert existing is not None, "an unchanged manifest must have an existing workload"
        changed = SpecChange(existing.record)
    is_redacted = existing != view.workloads.get((manifest.namespace, manifest.name))
    return ManifestChange(manifest, existing, changed, result["action"], is_redacted)


def render_manifest(record: WorkloadRecord) -> str:
    """Render a workload record as a YAML manifest, redacting sensitive values for viewers."""
    return dump_yaml(to_manifest(redact_record(record) if is_viewer() else record))


def _apply_result(record: WorkloadRecord, action: str, revision: int, fields: tuple[str, ...]) -> dict[str, Any]:
    return {
        "namespace": record.namespace,
        "name": record.name,
        "action": action,
        "generation": record.generation,
        "revision": revision,
        "changed_fields": list(fields),
    }


def find_workload(view: View, namespace: str, name: str) -> Workload:
    """Return the workload with the given namespace and name.

    Raises NotFound if the workload does not exist, and InvalidSpec if the name is empty.
    """
    if not name:
        raise InvalidSpec([FieldViolation("name", "is required")])
    workload = view.workloads.get((namespace or "default", name))
    if workload is None:
        raise _quarantined_error(view, namespace or "default", name) or not_found(
            "workload", f"{namespace or 'default'}/{name}"
        )
    return workload


def _quarantined_error(view: View, namespace: str, name: str) -> NotFound | None:
    key = keys.workload(namespace, name) if NAME_PATTERN.fullmatch(name) else ""
    quarantined = view.quarantined.get(key)
    return NotFound(f"workload {name} cannot be read: {quarantined.reason}") if quarantined else None


def _require_pools(view: View, record: WorkloadRecord) -> None:
    if declares_protection(record.spec):
        require_declared_pools(view, record.namespace, record.name, record.spec)
