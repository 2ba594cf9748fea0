"""Handle DeployCompose and GetComposeSource.

The Compose file is untrusted, so it is converted in a subprocess, as for PlanCompose. A dry run builds the same
transaction as the deployment, and therefore finds the same problems.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from cloudless.adapters.manifest_reader.compose_process import convert_in_subprocess
from cloudless.coordinator.api.compose_deploy.deployment import Deployment, Submission
from cloudless.coordinator.api.compose_deploy.project_store import (
    choose_project_name,
    find_source,
    get_record,
    is_outdated,
)
from cloudless.coordinator.api.compose_plan.fact_collection import collect_facts, query_nodes
from cloudless.coordinator.api.compose_plan.observation import observe_namespace
from cloudless.coordinator.api.compose_plan.response import PROBLEMS_MAX, add_services, finish_response
from cloudless.coordinator.api.compose_plan.restore_point import add_restore_point
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.registry_images.resolver import with_resolved
from cloudless.coordinator.api.releases.handlers import parse_namespace
from cloudless.coordinator.api.state_access import WriteDecision, deadline_s
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.coordinator.identity.caller import current_actor
from cloudless.coordinator.workers.fair_queue import FairQueue
from cloudless.coordinator.workers.planner_thread import check_task_limit
from cloudless.core.compose.plan.view_observation import observe_project
from cloudless.core.compose.safeguards.console_changes import find_checkout
from cloudless.core.compose.safeguards.detached_volumes import describe_adoptions, describe_reused_volumes
from cloudless.core.compose.safeguards.facts import FrontEnd
from cloudless.core.compose.safeguards.risk import build_risk_error
from cloudless.core.compose.self_contained.cluster_problems import locate_problems
from cloudless.core.compose.self_contained.inputs_and_outputs import (
    ENV_FILE,
    MAIN_FILE,
    SourceViolation,
    SubmittedProject,
)
from cloudless.core.compose.self_contained.stored_source import PLACEHOLDER
from cloudless.core.keys import Kind
from cloudless.core.orchestration import count_planned
from cloudless.core.registry_images.selection import select_digests
from cloudless.core.state import View
from cloudless.core.state.pending_view import with_pending_writes
from cloudless.core.text.control_characters import escape_controls
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, TooLarge
from cloudless.observability.secret_filter import register_secret
from cloudless.rpc.v1 import compose_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions
from cloudless.rpc.v1.workload_pb2 import PlannedWorkload

REQUEST_BYTES_MAX = 200 * 1024


class ComposeDeployHandler:
    def __init__(self, context: HandlerContext, workloads: WorkloadHandlers) -> None:
        self._workloads = workloads
        self._context = context
        self._access = context.access
        self._queue = FairQueue("Compose deployment")

    async def GetComposeSource(self, request: pb.GetComposeSourceRequest, context: Any) -> pb.GetComposeSourceResponse:
        namespace = parse_namespace(request.namespace)
        view = await self._access.read_view(request.read, context)
        record = get_record(view, namespace)
        response = pb.GetComposeSourceResponse(
            header=self._access.header(),
            checkout=str(find_checkout(record) or ""),
            project_exists=bool(record.name or observe_project(view, namespace).services),
        )
        if stored := find_source(view, namespace):
            source, version = stored
            response.compose_file, response.env_file = source.compose_file, source.env_file
            response.version = version.number
            response.updated_by, response.updated_at_ms = version.created_by, version.created_at_ms
            response.outdated = is_outdated(view, namespace, source)
        return response

    async def DeployCompose(self, request: pb.DeployComposeRequest, context: Any) -> pb.DeployComposeResponse:
        namespace = _validate(request)
        submission = await self._convert(request, namespace, context)
        if isinstance(submission, Submission):
            submission = await self._resolve_images(submission, context, dry_run=request.dry_run)
        if isinstance(submission, Submission):
            submission = await self._query_nodes(submission, context)
        if request.dry_run:
            response = pb.DeployComposeResponse(plan=pb.PlanComposeResponse(namespace=namespace))
            problems = await self._add_plan(response, submission) if isinstance(submission, Submission) else submission
            finish_response(response.plan, problems)
            response.header.CopyFrom(self._access.header())
            return response
        # The token represents the files. The stored fingerprint must not allow guessing the value of a secret.
        content = json.dumps(["DeployCompose", namespace, request.plan_token]).encode()
        written = await self._access.write(
            request.options, content, lambda view: self._decide(view, request, submission), context
        )
        return pb.DeployComposeResponse(header=self._access.header(written.revision), **written.answer)

    async def _convert(
        self, request: pb.DeployComposeRequest, namespace: str, context: Any
    ) -> Submission | Sequence[SourceViolation]:
        """Problems are returned, because the retry of a committed request must get the stored response."""
        files = {MAIN_FILE: request.compose_file.encode(), ENV_FILE: request.env_file.encode()}
        async with self._queue.acquire(current_actor()):
            view = await self._access.read_view(ReadOptions(), context)
            observed = observe_project(view, namespace)
            name, facts = choose_project_name(observed, get_record(view, namespace)), observe_namespace(view, observed)
            converted = await convert_in_subprocess(SubmittedProject(name=name, files=files, is_deployment=True), facts)
        if converted.problems or converted.desired is None or converted.contents is None:
            return converted.problems
        try:
            text = "---\n".join(converted.manifests.values())
            manifests = await self._context.read_manifests(text, current_actor()) if text else ()
        except InvalidSpec as error:
            return list(locate_problems(converted.desired, error))
        if any(manifest.namespace != namespace for manifest in manifests):  # Only this namespace was authorized.
            return [SourceViolation(f"all services must be in namespace {namespace}")]
        return Submission(
            facts=facts,
            converted=converted,
            desired=replace(converted.desired, remove_orphans=request.remove_orphans),
            contents=converted.contents,
            manifests=manifests,
            source_version=request.source_version if request.HasField("source_version") else None,
        )

    async def _resolve_images(
        self, submission: Submission, context: Any, *, dry_run: bool
    ) -> Submission | Sequence[SourceViolation]:
        resolver, warnings = self._context.image_resolver, list(submission.converted.warnings)
        resolutions = await resolver.resolve(submission.manifests, "policy", deadline_s(context) / 2)
        if problems := [SourceViolation(item.error) for item in resolutions if item.blocks_deployment]:
            return problems
        for item in resolutions:
            known = select_digests(self._access.view, item.lookup.workloads[0]).get(item.lookup.image, item.digest)
            if item.digest not in ("", known):
                warnings.append(f"the registry has a new version of image {item.lookup.image}, which will be deployed")
        if not dry_run:
            await resolver.record(resolutions, context)
        manifests = tuple(with_resolved(manifest, resolutions) for manifest in submission.manifests)
        return replace(
            submission, manifests=manifests, converted=replace(submission.converted, warnings=tuple(warnings))
        )

    async def _query_nodes(self, submission: Submission, context: Any) -> Submission:
        facts = collect_facts(self._access.view, FrontEnd.CONSOLE, submission.desired, submission.converted.claims)
        warnings = list(submission.converted.warnings)
        timeout_s = deadline_s(context) / 2
        node_facts = await query_nodes(self._context, facts, submission.manifests, timeout_s, warnings.append)
        converted = replace(submission.converted, warnings=tuple(warnings))
        return replace(submission, converted=converted, node_facts=node_facts)

    def _decide(
        self, view: View, request: pb.DeployComposeRequest, submission: Submission | Sequence[SourceViolation]
    ) -> WriteDecision:
        if not isinstance(submission, Submission):
            raise _to_error(submission)
        deployment = Deployment(self._context, self._workloads, view, submission)
        if deployment.problems:
            raise _to_error(deployment.problems)
        if deployment.compute_token() != request.plan_token:
            raise Conflict(
                "nothing was deployed, because the project has changed since the plan was made",
                hint="review the new plan, and deploy again",
            )
        if (confirmations := deployment.list_confirmations()) and not request.confirmed:
            raise build_risk_error(confirmations, "set `confirmed`")
        secrets = (entry.value for entry in submission.contents.values if entry.kind is Kind.SECRET)
        register_secret(*(value.decode(errors="replace").strip() for value in secrets if PLACEHOLDER not in value))
        change, response = deployment.build_transaction()
        return WriteDecision(change if change.keys() else None, response)

    async def _add_plan(self, response: pb.DeployComposeResponse, submission: Submission) -> Sequence[SourceViolation]:
        converted, desired = submission.converted, submission.desired
        deployment = Deployment(self._context, self._workloads, self._access.view, submission)
        if deployment.problems:
            return deployment.problems
        deployment.build_transaction()
        response.plan_token = deployment.compute_token()
        response.confirmations.extend(map(escape_controls, deployment.list_confirmations()))
        response.plan.risks.extend(deployment.list_risks())
        response.plan.warnings.extend((*submission.contents.warnings, *converted.warnings))
        response.plan.warnings.extend(describe_reused_volumes(deployment.facts.volumes))
        response.plan.notes.extend((*converted.notes, *describe_adoptions(deployment.facts.volumes)))
        response.plan.notes.extend(
            f"image {requirement.name} is not built or pulled; the copy that was pushed to the cluster is used"
            for requirement in converted.requirements
            if requirement.kind == "image"
        )
        written = [
            replace(requirement, is_certain=True)
            for requirement in converted.requirements
            if (requirement.kind, requirement.name) in deployment.values.written
        ]
        edits = {manifest.name: deployment.list_overwritten_edits(manifest.name) for manifest in deployment.manifests}
        plans = dict(zip(converted.manifests, await self._dry_run(deployment), strict=True))
        for plan in plans.values():
            plan.ClearField("overwritten_edits")
            plan.overwritten_edits.extend(edits[plan.name])
        await add_restore_point(self._context, self._access.view, deployment.list_applied(), list(plans.values()))
        add_services(response.plan, converted, desired, deployment.observed, plans, written, deployment.outdated)
        return ()

    async def _dry_run(self, deployment: Deployment) -> list[PlannedWorkload]:
        view, manifests = self._access.view, deployment.manifests
        tasks = sum(count_planned(view, manifest.namespace, manifest.name, manifest.spec) for manifest in manifests)
        check_task_limit(tasks)
        dry_run, puts = self._workloads.dry_run, deployment.first_step.puts
        return await self._context.planner.make(
            view, tasks, current_actor(), lambda view: dry_run(with_pending_writes(view, puts), manifests)
        )


def _validate(request: pb.DeployComposeRequest) -> str:
    """Return the namespace of a request. Raises InvalidSpec or TooLarge."""
    if (size := len(request.compose_file.encode()) + len(request.env_file.encode())) > REQUEST_BYTES_MAX:
        raise TooLarge(
            f"the Compose file and its variables have {size} bytes, but the limit is {REQUEST_BYTES_MAX} bytes",
            hint="deploy the project from a checkout",
        )
    problems = [] if request.compose_file else [FieldViolation("compose_file", "is required")]
    if not request.dry_run and not request.plan_token:
        problems.append(FieldViolation("plan_token", "is required; send the request with `dry_run` to get a token"))
    if problems:
        raise InvalidSpec(problems)
    return parse_namespace(request.namespace)


def _to_error(problems: Sequence[SourceViolation]) -> InvalidSpec:
    return InvalidSpec([FieldViolation(str(problem.place), problem.message) for problem in problems[:PROBLEMS_MAX]])
