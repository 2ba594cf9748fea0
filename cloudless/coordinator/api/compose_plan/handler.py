"""Handle PlanCompose.

A resource-limited subprocess resolves and converts the project, and has only the request and facts about the namespace
as inputs. The handler of PlanWorkload then validates the manifests, with the caller's permissions and redaction rules.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from cloudless.adapters.manifest_reader.compose_process import convert_in_subprocess
from cloudless.adapters.yaml_documents import TEXT_BYTES_MAX
from cloudless.coordinator.api.compose_plan.fact_collection import collect_facts, query_nodes
from cloudless.coordinator.api.compose_plan.observation import (
    compare_configs,
    list_foreign_users,
    list_outdated,
    observe_namespace,
)
from cloudless.coordinator.api.compose_plan.response import add_services, finish_response
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.state_access import deadline_s
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.coordinator.identity.caller import current_actor, is_viewer
from cloudless.coordinator.workers.fair_queue import FairQueue
from cloudless.core.compose.names import to_object_name
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.observed_state import ObservedProject
from cloudless.core.compose.plan.view_observation import observe_project
from cloudless.core.compose.safeguards.facts import FrontEnd, SafeguardFacts
from cloudless.core.compose.safeguards.risk import RiskKind
from cloudless.core.compose.safeguards.table import list_risks, list_violations
from cloudless.core.compose.self_contained.cluster_problems import find_conflicts, locate_problems
from cloudless.core.compose.self_contained.inputs_and_outputs import (
    MAIN_FILE,
    ConvertedProject,
    Requirement,
    SourceViolation,
    SubmittedProject,
)
from cloudless.core.compose.self_contained.virtual_directory import find_path_problems
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.state.cluster_view import View
from cloudless.errors import Conflict, Denied, FieldViolation, InvalidSpec, TooLarge
from cloudless.rpc.v1 import compose_pb2 as pb
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_STALE, ReadOptions
from cloudless.rpc.v1.workload_pb2 import PlannedWorkload, PlanWorkloadRequest

_PROJECT_NAME = re.compile(r"[a-z0-9][a-z0-9_-]{0,254}")


class ComposePlanHandler:
    def __init__(self, context: HandlerContext, workloads: WorkloadHandlers) -> None:
        self._context = context
        self._access = context.access
        self._workloads = workloads
        self._queue = FairQueue("Compose planning")

    async def PlanCompose(self, request: pb.PlanComposeRequest, context: Any) -> pb.PlanComposeResponse:
        submitted = _parse_request(request)
        # The authorizer has rejected an empty namespace if the caller is bound to namespaces.
        namespace = request.namespace or to_object_name(submitted.name)
        async with self._queue.acquire(current_actor()):
            view = await self._access.read_view(request.read, context)
            facts = observe_namespace(view, observe_project(view, namespace))
            converted = await convert_in_subprocess(submitted, facts)
        response = pb.PlanComposeResponse(namespace=namespace, notes=converted.notes, warnings=converted.warnings)
        problems = list(converted.problems)
        if (desired := converted.desired) is not None:
            plans, rejections = await self._plan_manifests(desired, converted.checked_manifests, context)
            safeguards = collect_facts(self._access.view, FrontEnd.CHECKOUT, desired, converted.claims)
            if not problems:  # A service that could not be converted would look like an orphan.
                violations = list_violations(safeguards)
                problems += (SourceViolation(error.message, hint=error.hint) for error, _ in violations)
            problems += (*rejections, *find_conflicts(self._access.view, desired))
            if not problems:
                self._add_steps(response, converted, desired, plans)
                await self._add_risks(response, converted, safeguards, context)
        finish_response(response, problems)
        response.header.CopyFrom(self._access.header())
        return response

    async def _plan_manifests(
        self, desired: DesiredProject, manifests: Mapping[str, str], context: Any
    ) -> tuple[dict[str, PlannedWorkload], list[SourceViolation]]:
        """Return the plan of each service, or the reasons why the cluster would reject the manifests."""
        if not manifests:
            return {}, []
        # The state is already as recent as the caller requires.
        read = ReadOptions(consistency=CONSISTENCY_STALE)
        request = PlanWorkloadRequest(read=read, manifest="---\n".join(manifests.values()))
        try:
            response = await self._workloads.PlanWorkload(request, context)
        except (InvalidSpec, Conflict, Denied) as error:
            return {}, list(locate_problems(desired, error))
        return dict(zip(manifests, response.workloads, strict=True)), []

    async def _add_risks(
        self, response: pb.PlanComposeResponse, converted: ConvertedProject, facts: SafeguardFacts, context: Any
    ) -> None:
        if facts.volumes.volumes and converted.checked_manifests:
            text = "---\n".join(converted.checked_manifests.values())
            manifests = await self._context.read_manifests(text, current_actor())
            timeout_s = deadline_s(context) / 2
            node_facts = await query_nodes(self._context, facts, manifests, timeout_s, response.warnings.append)
            facts = node_facts.add_to(facts)
        for risk in list_risks(facts):
            (response.warnings if risk.kind is RiskKind.DETACHED_DATA else response.risks).append(str(risk))

    def _add_steps(
        self,
        response: pb.PlanComposeResponse,
        converted: ConvertedProject,
        desired: DesiredProject,
        plans: Mapping[str, PlannedWorkload],
    ) -> None:
        view, namespace, requirements = self._access.view, response.namespace, converted.requirements
        outdated = list_outdated(view, namespace, requirements)
        if not is_viewer():  # passwords in configs are hidden from viewers
            requirements = tuple(compare_configs(view, namespace, requirements))
        observed = observe_project(view, namespace)
        response.warnings.extend(_describe_shared_values(view, observed, requirements))
        add_services(response, converted, desired, observed, plans, requirements, outdated)


def _describe_shared_values(
    view: View, observed: ObservedProject, requirements: Sequence[Requirement]
) -> Iterator[str]:
    for requirement in requirements if observed.foreign else ():
        if users := list_foreign_users(view, observed, requirement):
            yield (
                f"`compose up` does not replace {requirement.kind} {requirement.name}, because workloads outside this "
                f"project use it ({', '.join(users)}); rename the {requirement.kind}, or set `external: true`"
            )


def _parse_request(request: pb.PlanComposeRequest) -> SubmittedProject:
    """Raises InvalidSpec or TooLarge."""
    if (size := request.ByteSize()) > TEXT_BYTES_MAX:
        raise TooLarge(
            f"the files and variables of the project have {size} bytes, but the limit is {TEXT_BYTES_MAX} bytes",
            hint="omit large files, or run `cloudless compose plan` on your own machine",
        )
    problems = list(find_path_problems(request.files))
    if not _PROJECT_NAME.fullmatch(request.project):
        rule = "must consist of 1 to 255 lowercase letters, digits, - and _, and must start with a letter or digit"
        problems.append(FieldViolation("project", rule))
    if request.namespace and not NAME_PATTERN.fullmatch(request.namespace):
        problems.append(FieldViolation("namespace", "is not a valid namespace name"))
    if not request.compose_file:
        problems.append(FieldViolation("compose_file", "is required"))
    if problems:
        raise InvalidSpec(problems)
    files = {name: text.encode() for name, text in {**request.files, MAIN_FILE: request.compose_file}.items()}
    return SubmittedProject(name=request.project, files=files, variables=dict(request.variables))
