"""Resolve and convert a self-contained project, and collect all of its problems.

The only inputs are the request and `NamespaceFacts`. The variables of the request are the whole environment.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from posixpath import normpath

from cloudless.core.compose.convert.inputs_and_outputs import Conversion, DeploymentFacts, Prerequisites
from cloudless.core.compose.convert.local_paths import list_local_paths
from cloudless.core.compose.convert.network_features.route_options import list_page_paths
from cloudless.core.compose.plan.conversion import convert, list_conversion_notes, select_services
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.inventory import Inventory, list_contents, strip_missing_references
from cloudless.core.compose.plan.manifests import Manifest, copy_manifest
from cloudless.core.compose.project import Project
from cloudless.core.compose.project_record import RECORD_CONFIG
from cloudless.core.compose.resolve.diagnostics import Diagnostics
from cloudless.core.compose.resolve.document_tree import Node
from cloudless.core.compose.resolve.file_loader import LocalMachine
from cloudless.core.compose.resolve.project_discovery import ProjectOptions
from cloudless.core.compose.resolve.project_resolver import resolve_project
from cloudless.core.compose.self_contained.deployment_contents import build_contents, find_local_dependencies
from cloudless.core.compose.self_contained.inputs_and_outputs import (
    ConvertedProject,
    NamespaceFacts,
    SourceViolation,
    SubmittedProject,
)
from cloudless.core.compose.self_contained.requirements import list_requirements, read_value
from cloudless.core.compose.self_contained.virtual_directory import DIRECTORY, HOME, VirtualDirectory, shorten_paths
from cloudless.core.compose.volume_claims import assign_claims
from cloudless.core.compose_labels import SOURCE_CONFIG
from cloudless.core.secret_size_limits import LIMITS
from cloudless.errors import InvalidSpec

ParseYaml = Callable[[str, str, Diagnostics], list[Node] | None]


def convert_submitted(
    submitted: SubmittedProject, facts: NamespaceFacts, parse: ParseYaml, dump: Callable[[Manifest], str]
) -> ConvertedProject:
    """Convert a project. `parse` and `dump` read and write YAML. Problems are returned, not raised."""
    directory, findings = VirtualDirectory(submitted), Diagnostics()
    machine = LocalMachine(
        directory=DIRECTORY,
        home=HOME,
        environment=submitted.variables,
        read=directory.read,
        is_file=directory.is_file,
        parse=parse,
    )
    try:
        project = resolve_project(ProjectOptions(name=submitted.name), machine, findings)
    except InvalidSpec:
        problems = [SourceViolation(message, place, path) for place, path, message in findings.list_errors()]
        return ConvertedProject(problems=tuple(map(_shorten_paths, problems)))
    claims = assign_claims(project, facts.taken_volumes, facts.deployment.claims)
    whole = convert(project, _complete_facts(facts, project, directory, claims))
    problems = [SourceViolation(result.message, result.place, result.path) for result in whole.rejected]
    invalid = {problem.service for problem in problems}
    valid = {service: manifest for service, manifest in whole.manifests.items() if service not in invalid}
    conversion = select_services(replace(whole, manifests=valid), ())
    problems += _find_value_problems(whole, facts.inventory, directory, submitted.is_deployment)
    if submitted.is_deployment:
        problems += find_local_dependencies(project, conversion, facts.inventory)
    checked = strip_missing_references(conversion, facts.inventory)
    return ConvertedProject(
        problems=tuple(map(_shorten_paths, problems)),
        desired=_build_desired(project, conversion),
        manifests={service: dump(copy_manifest(manifest)) for service, manifest in conversion.manifests.items()},
        checked_manifests={service: dump(manifest) for service, manifest in checked.items()},
        requirements=tuple(list_requirements(conversion, facts.inventory, directory)),
        claims=claims,
        notes=tuple(map(shorten_paths, list_conversion_notes(whole))),
        warnings=tuple(map(shorten_paths, whole.warnings)),
        contents=build_contents(submitted, project, conversion, directory) if submitted.is_deployment else None,
    )


def _complete_facts(
    facts: NamespaceFacts, project: Project, directory: VirtualDirectory, claims: Mapping[str, str]
) -> DeploymentFacts:
    pinned = facts.deployment.nodes or {}
    nodes = {service: pinned.get(service) or facts.only_node for service in project.document.get("services", {})}
    kinds = {path: directory.kinds.get(normpath(path)) for path in list_local_paths(project)}
    return replace(
        facts.deployment,
        paths={path: kind for path, kind in kinds.items() if kind is not None},
        page_files={path: directory.read(path) for path in list_page_paths(project) if directory.is_file(path)},
        home=HOME,
        claims={**facts.deployment.claims, **claims},
        nodes={service: node for service, node in nodes.items() if node},
    )


def _find_value_problems(
    conversion: Conversion, inventory: Inventory, directory: VirtualDirectory, is_deployment: bool
) -> Iterator[SourceViolation]:
    """Find the secrets and configs that are missing from the cluster or that the cluster could not store."""
    reserved = (RECORD_CONFIG, SOURCE_CONFIG) if is_deployment else (RECORD_CONFIG,)
    rejected = {result.path[:2] for result in conversion.rejected}
    for kind, content in list_contents(conversion.prerequisites):
        path, bytes_max = (f"{kind.value}s", content.name), LIMITS[kind].value_bytes_max
        if content.external and not inventory.has_value(kind, content.name):
            hint = f"run `cloudless {kind.value} set {content.name} -n {conversion.namespace} -f FILE`"
            if is_deployment:
                hint = "replace `external: true` with `environment: NAME`, and set the variable NAME"
            yield SourceViolation(f"the external {kind.value} does not exist in the cluster", content.place, path, hint)
        elif not content.external and content.name in reserved:
            message = "this name is reserved for the record of the project"
            yield SourceViolation(message, content.place, path, "choose another name")
        elif not content.external and path not in rejected and not 0 < len(read_value(content, directory)) <= bytes_max:
            message = f"the value of a {kind.value} must not be empty or larger than {bytes_max // 1024} KiB"
            yield SourceViolation(message, content.place, path, "change the value, or mount the file as a volume")


def _build_desired(project: Project, conversion: Conversion) -> DesiredProject:
    """Return only what the planner reads. Variables and the values of secrets must not leave this process."""
    reduced = replace(
        conversion,
        prerequisites=Prerequisites(restarts=conversion.prerequisites.restarts),
        results=tuple(replace(result, message="") for result in conversion.results if result.field),
        warnings=(),
    )
    places = {path: place for path, place in project.places.items() if path[:-1] == ("services",)}
    outline = Project(
        name=project.name,
        directory="",
        files=project.files,
        document={"volumes": project.document.get("volumes", {})},
        places=places,
        disabled=project.disabled,
        inputs=project.inputs,
    )
    return DesiredProject(project=outline, conversion=reduced, full_conversion=reduced)


def _shorten_paths(problem: SourceViolation) -> SourceViolation:
    place = replace(problem.place, file=shorten_paths(problem.place.file))
    return replace(problem, message=shorten_paths(problem.message), place=place)
