"""Build the message that describes the plan of a Compose project."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from cloudless.core.compose.compose_terms import merge_warnings
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.observed_state import ObservedProject
from cloudless.core.compose.project import format_path
from cloudless.core.compose.self_contained.dry_run import Action, WorkloadChange, predict_services
from cloudless.core.compose.self_contained.inputs_and_outputs import (
    ConvertedProject,
    Requirement,
    SourceViolation,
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
    for outcome in predict_services(desired, observed, changes, requirements, outdated):
        is_orphan = outcome.action is Action.ORPHAN
        if outcome.restart_reason and not is_orphan:
            plans[outcome.service].interrupted = bool(plans[outcome.service].interruption_reason)
        response.services.add(
            service=outcome.service,
            workload=outcome.workload,
            action=outcome.action.value,
            restart_reason=outcome.restart_reason.value if outcome.restart_reason else "",
            may_change=outcome.may_change,
            manifest="" if is_orphan else converted.manifests[outcome.service],
            plan=None if is_orphan else plans[outcome.service],
        )
    for requirement in requirements:
        response.requirements.add(
            kind=requirement.kind,
            name=requirement.name,
            path=requirement.path,
            services=requirement.services,
            certain=requirement.is_certain,
        )


def finish_response(response: pb.PlanComposeResponse, problems: Sequence[SourceViolation]) -> None:
    """Add the problems, and escape control characters in the text that comes from the Compose file."""
    warned = [service for service in response.services if service.plan.warnings]
    response.warnings.extend(merge_warnings({service.service: service.plan.warnings for service in warned}))
    for texts in (response.notes, response.warnings, response.risks):
        texts[:] = [escape_controls(text, lines=True) for text in texts]
    response.problems.extend(_to_messages(problems))


def _to_messages(problems: Sequence[SourceViolation]) -> Iterator[pb.ComposeProblem]:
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
