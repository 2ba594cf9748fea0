"""Find the problems of a self-contained project that depend on the cluster state, and map them to source lines."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.backups.drill_isolation import is_drill
from cloudless.core.compose.compose_terms import to_compose_terms
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.project_workloads import require_no_foreign_workload
from cloudless.core.compose.plan.view_observation import observe_project
from cloudless.core.compose.problem_locations import describe_problem, find_cause
from cloudless.core.compose.safeguards.cluster_binding import build_binding_id, require_bound_cluster
from cloudless.core.compose.self_contained.inputs_and_outputs import SourceViolation
from cloudless.core.state.cluster_view import View
from cloudless.errors import Conflict, FieldViolation, UserError


def find_conflicts(view: View, desired: DesiredProject) -> Iterator[SourceViolation]:
    """Find the conflicts for which the CLI refuses to open a project, before it applies the safeguards."""
    binding_id = build_binding_id(view.cluster.id if view.cluster else "", is_drill=is_drill(view))
    try:
        require_bound_cluster(desired.project.inputs.bindings, binding_id)
    except Conflict as error:
        yield SourceViolation(error.message, hint="deploy the project to its own cluster, or correct the ID")
    try:
        observe_project(view, desired.conversion.namespace, desired.project.name)
    except Conflict as error:
        yield SourceViolation(error.message, hint=error.hint)
    observed = observe_project(view, desired.conversion.namespace)
    for service in desired.conversion.manifests:
        try:
            require_no_foreign_workload(observed, [service])
        except Conflict as error:
            path = ("services", service)
            yield SourceViolation(error.message, desired.project.find_location(path), path, error.hint)


def locate_problems(desired: DesiredProject, error: UserError) -> Iterator[SourceViolation]:
    """Map the problems of rejected manifests to the Compose settings that they were converted from."""
    conversion = desired.conversion
    services = {
        f"{conversion.namespace}/{manifest['metadata']['name']}": service
        for service, manifest in conversion.manifests.items()
    }
    for problem in error.problems or [FieldViolation("", error.message)]:
        if (service := services.get(problem.workload)) is None:
            yield SourceViolation(describe_problem(None, problem), hint=to_compose_terms(error.hint))
            continue
        cause = find_cause(conversion, service, problem.field)
        path = cause.path if cause else ("services", service)
        place = cause.place if cause else desired.project.find_location(path)
        yield SourceViolation(describe_problem(cause, problem), place, path, to_compose_terms(error.hint))
