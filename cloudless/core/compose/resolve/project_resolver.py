"""Resolve Compose files into the project that `docker compose config` would print.

::

    discovery -> for each file: interpolation, schema, extends, merging -> profiles -> env files -> defaults -> checks

The result keeps some settings that Compose drops, because the conversion must report an outcome for every setting.
These are unknown keys, keys set to `false` or 0, `version`, and unused volumes, secrets and configs.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from posixpath import normpath

from cloudless.core.compose.project import Project, SourceLocation
from cloudless.core.compose.resolve.consistency_checks import check_consistency, suggest_name
from cloudless.core.compose.resolve.defaults import add_defaults, drop_empty, map_services
from cloudless.core.compose.resolve.diagnostics import Diagnostics
from cloudless.core.compose.resolve.document_assembly import Assembler
from cloudless.core.compose.resolve.document_tree import NO_LOCATION, MergeMark, Node
from cloudless.core.compose.resolve.dotenv import read_dotenv, read_raw
from cloudless.core.compose.resolve.file_loader import FileLoader, LocalMachine
from cloudless.core.compose.resolve.project_discovery import (
    NAME_VARIABLE,
    ProjectOptions,
    find_name,
    find_scope,
    split_list,
)
from cloudless.core.compose.resolve.project_inputs import collect_inputs, read_settings, warn_about_context_variable
from cloudless.errors import NotFound

_MISSING_ENV_FILE_HINT = "create the file, or make it optional with `{path: …, required: false}`"


def resolve_project(request: ProjectOptions, machine: LocalMachine, findings: Diagnostics | None = None) -> Project:
    """Load, merge and validate the Compose files of a project.

    Raises InvalidSpec with all problems. Raises NotFound if no Compose file exists or a requested service is not
    defined. Pass `findings` to get the problems with their locations as separate values.
    """
    sources = FileLoader(machine, findings)
    findings, assembler = sources.findings, Assembler(sources)
    scope = find_scope(request, sources)
    warn_about_context_variable(findings)
    name = find_name(request, scope, sources)
    variables = {**scope.variables, NAME_VARIABLE: name.value}
    files = tuple(sources.name(file.value) for file in scope.files)
    document = assembler.assemble(replace(scope, variables=variables))
    _reject_missing_values(document, findings)
    findings.raise_problems()
    if "services" not in document:
        findings.add_error(
            SourceLocation(files[0], 0),
            (),
            "the file has no `services:` section, so there is nothing to run; add at least one service",
        )
    assembled = document
    document = drop_empty(document).put("name", name)
    disabled = _list_disabled(document["services"], request, variables)
    document = document.put("services", document["services"].without(*disabled))
    document = map_services(document, lambda key, service: _read_service_files(key, service, variables, sources))
    document = add_defaults(document, name.value)
    check_consistency(document, disabled, findings)
    findings.raise_problems()
    return Project(
        name=name.value,
        directory=scope.directory,
        files=files,
        document=document.to_plain(),
        places={path: node.place for path, node in document.walk() if node.place != NO_LOCATION},
        disabled=disabled,
        local_paths=_list_local_paths(document),
        variables={**assembler.included_variables, **variables},
        warnings=findings.warnings,
        inputs=collect_inputs(assembled, document, scope, sources),
    )


def resolve_outline(request: ProjectOptions, machine: LocalMachine) -> Project:
    """Return a project's name, directory and top-level settings, even if its services have errors. Raises UserError."""
    sources = FileLoader(machine)
    scope = find_scope(request, sources)
    name = find_name(request, scope, sources)
    inputs = read_settings(Assembler(sources).assemble(scope), scope, sources.findings)
    return Project(name=name.value, directory=scope.directory, files=(), document={}, inputs=inputs)


def _reject_missing_values(document: Node, findings: Diagnostics) -> None:
    for path, node in document.walk():
        if node.mark is MergeMark.BLANK:
            findings.add_error(node.place, path, "this key has no value; set a value or remove the line")


def _list_disabled(services: Node, request: ProjectOptions, variables: Mapping[str, str]) -> tuple[str, ...]:
    profiles = {
        name: [profile.value for profile in service["profiles"].items] for name, service in services.entries.items()
    }
    active = list(request.profiles or split_list(variables.get("COMPOSE_PROFILES")))
    for name in request.services if profiles else ():
        if name not in profiles:
            raise NotFound(
                f"the project has no service named {name}{suggest_name(name, list(profiles))}",
                hint=f"available services: {', '.join(profiles)}",
            )
        active += profiles[name]
    return tuple(
        name
        for name, service_profiles in profiles.items()
        if service_profiles and not any(profile in active for profile in ("*", *service_profiles))
    )


def _list_local_paths(document: Node) -> dict[str, str]:
    mounts = (mount for service in document["services"].entries.values() for mount in service["volumes"].items)
    devices = (volume["driver_opts"]["device"] for volume in document["volumes"].entries.values())
    return {
        normpath(path.value): path.relative
        for path in (*(mount["source"] for mount in mounts), *devices)
        if path.relative
    }


def _read_service_files(name: str, service: Node, variables: Mapping[str, str], sources: FileLoader) -> Node:
    """Merge a service's `env_file` into its `environment`, and its `label_file` into its `labels`.

    Values set directly on the service take precedence, and later files take precedence over earlier files.
    """
    inline = {
        key: variable.value for key, variable in service["environment"].entries.items() if variable.value is not None
    }
    known_variables = {**inline, **variables}
    environment: dict[str, Node] = {}
    for index, entry in enumerate(service["env_file"].items):
        file = entry["path"]
        if entry["required"].value is False and not sources.machine.is_file(file.value):
            continue
        text = sources.read_text(file, ("services", name, "env_file", index), _MISSING_ENV_FILE_HINT) or ""
        if entry["format"].value == "raw":
            environment |= read_raw(text, sources.name(file.value), known_variables, sources.findings)
        else:
            environment = read_dotenv(text, sources.name(file.value), known_variables, sources.findings, environment)
    labels: dict[str, Node] = {}
    for index, file in enumerate(service["label_file"].items):
        text = sources.read_text(file, ("services", name, "label_file", index)) or ""
        labels = read_dotenv(text, sources.name(file.value), {}, sources.findings, labels)
    return _merge_file_values(
        _merge_file_values(service, "environment", "env_file", environment), "labels", "label_file", labels
    )


def _merge_file_values(service: Node, key: str, files_key: str, file_values: Mapping[str, Node]) -> Node:
    inline = service[key] if key in service else service[files_key].with_value({})
    return (service.put(key, inline.with_value({**file_values, **inline.entries})) if file_values else service).without(
        files_key
    )
