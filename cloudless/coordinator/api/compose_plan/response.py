"""Build the message that describes the plan of a Compose project."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from cloudless.core.compose.compose_terms import merge_warnings
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.observed_state import ObservedProject
from cloudless.core.compose.project import format_path
from cloudless.core.compose.self_contained.dry_run import Action, WorkloadChange, preview_services
from cloudless.core.compose.self_contained.inputs_and_outputs import (
    ConvertedProject,
    Requirement,
    SourceProblem,
)
from cloudless.core.text.control_characters import escape_controls
from cloudless.rpc.v1 import compose_pb2 as pb
from cloudless.rpc.v1.workload_pb2 import PlannedWorkload

PROBLEMS_MAX = 200


def add_services(
    response: pb.PlanComposeResponse,
    converted: ConvertedProject,
    desired: DesiredProject,
    observed: ObservedProject,
    plans: Mapping[str, PlannedWorkload],
    requirements: Sequence[Requirement],
    outdated: Collection[str],
) -> None:
    changes = {
        service: WorkloadChange(plan.action != "unchanged", plan.changes_template) for service, plan in plans.items()
    }
    for preview in preview_services(desired, observed, changes, requirements, outdated):
        is_orphan = preview.action is Action.ORPHAN
        if preview.restart_reason and not is_orphan:
            plans[preview.service].interrupted = bool(plans[preview.service].interruption_reason)
        response.services.add(
            service=preview.service,
            workload=preview.workload,
            action=preview.action.value,
            restart_reason=preview.restart_reason.value if preview.restart_reason else "",
            may_change=preview.may_change,
            manifest="" if is_orphan else converted.manifests[preview.service],
            plan=None if is_orphan else plans[preview.service],
        )
    for requirement in requirements:
        response.requirements.add(
            kind=requirement.kind,
            name=requirement.name,
            path=requirement.path,
            services=requirement.services,
            certain=requirement.is_certain,
        )


def finish_response(response: pb.PlanComposeResponse, problems: Sequence[SourceProblem]) -> None:
    """Add the problems, and escape control characters in the text that comes from the Compose file."""
    warned = [service for service in response.services if service.plan.warnings]
    response.warnings.extend(merge_warnings({service.service: service.plan.warnings for service in warned}))
    for texts in (response.notes, response.warnings, response.risks):
        texts[:] = [escape_controls(text, lines=True) for text in texts]
    response.problems.extend(_to_messages(problems))


def _to_messages(problems: Sequence[SourceProblem]) -> Iterator[pb.ComposeProblem]:
    for problem in problems[:PROBLEMS_MAX]:
        yield pb.ComposeProblem(
            service=escape_controls(problem.service),
            field=escape_controls(format_path(problem.path)),
            file=escape_controls(problem.place.file),
            line=problem.place.line,
            message=escape_controls(problem.message),
            hint=escape_controls(problem.hint),
        )
    if len(problems) > PROBLEMS_MAX:
        yield pb.ComposeProblem(message=f"{len(problems) - PROBLEMS_MAX} more problems are not shown")
