"""Repeat an edit of a service's variables or routes in the stored Compose file and its variables.

A value is changed where it is defined, so services that share it through `.env` or a YAML anchor change together. The
files are converted before and after the edit to verify that it has no other effects.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Protocol

from cloudless.core.compose.edited_settings import WorkloadEdit
from cloudless.core.compose.page_sources import restore_page_sources
from cloudless.core.compose.resolve.dotenv import remove_variable, set_variable
from cloudless.core.compose.resolve.interpolation import escape_values, list_references
from cloudless.core.compose.self_contained.inputs_and_outputs import (
    ENV_FILE,
    MAIN_FILE,
    ConvertedProject,
    SubmittedProject,
)
from cloudless.core.manifest import parse_manifest
from cloudless.core.manifest.declarations.network import SERVICE_ROUTE_OPTIONS
from cloudless.core.model import WorkloadSpec
from cloudless.core.network.external_access.route_edits import RouteEdit, build_missing_port, edit_ingress
from cloudless.core.redaction import REDACTED
from cloudless.errors import Conflict

_ONLY_REFERENCE = re.compile(r"\$([A-Za-z_]\w*)|\$\{(\w+)(?::?[-?][^{}]*)?\}", re.ASCII)


class Document(Protocol):
    """An editable YAML file. `read` returns values before interpolation, and `write` raises ValueError."""

    @property
    def text(self) -> str: ...
    def read(self, *path: str) -> Any: ...
    def write(self, *path: str, value: Any) -> None: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class EditedSource:
    """The new files, or the `problem` that prevents the edit. `variable_edits` has its effects, by workload name."""

    compose_file: str = field(default="", repr=False)
    env_file: str = field(default="", repr=False)
    variable_edits: Mapping[str, WorkloadEdit] = field(default_factory=dict, repr=False)
    warnings: tuple[str, ...] = ()
    problem: str = ""


def edit_source(
    submitted: SubmittedProject,
    service: str,
    edit: WorkloadEdit,
    convert: Callable[[SubmittedProject], ConvertedProject],
    open_document: Callable[[str], Document],
) -> EditedSource | None:
    """Return None if the files are no longer valid, or do not define the service."""
    before = convert(submitted)
    if before.problems or service not in before.manifests:
        return None
    try:
        document = open_document(submitted.files[MAIN_FILE].decode())
        if document.read("services", service) is None:
            return None
        editor = _ServiceEditor(document, submitted.files[ENV_FILE].decode(), service, _get_manifests(before)[service])
        editor.apply(edit)
        files = {MAIN_FILE: document.text.encode(), ENV_FILE: editor.env_file.encode()}
        after = convert(replace(submitted, files=files))
        _verify(before, after, service, edit)
        edits = _diff_environments(before, after)
    except (ValueError, Conflict) as error:
        return EditedSource(problem=str(error))
    return EditedSource(
        compose_file=document.text, env_file=editor.env_file, variable_edits=edits, warnings=tuple(editor.warnings)
    )


class _ServiceEditor:
    def __init__(self, document: Document, env_file: str, service: str, manifest: Mapping[str, Any]) -> None:
        self._document, self._path, self._manifest = document, ("services", service), manifest
        self._env = manifest["spec"].get("env") or {}
        self.env_file = env_file
        self.warnings: list[str] = []

    def apply(self, edit: WorkloadEdit) -> None:
        for name, value in sorted(edit.set_env.items()):
            if value != self._env.get(name):
                self._set_variable(name, value)
        for name in sorted(edit.remove_env.intersection(self._env)):
            self._remove_variable(name)
        if edit.route is not None:
            self._edit_route(edit.route)

    def _set_variable(self, name: str, value: str) -> None:
        if REDACTED in str(self._env.get(name)):
            raise ValueError(f"{name} contains the value of a secret")
        template = self._get_template(name)
        if (reference := _ONLY_REFERENCE.fullmatch(template)) and (value or ":" not in template):
            self.env_file = set_variable(self.env_file, reference[1] or reference[2], value)
            return
        if references := ", ".join(sorted(list_references(template))):
            self.warnings.append(
                f"{name} gets a fixed value in the Compose file, and no longer depends on {references}"
            )
        entries, escaped = self._read("environment") or {}, escape_values(value)
        if isinstance(entries, dict):
            self._write("environment", name, value=escaped)
        else:
            entries = entries if name in map(_get_name, entries) else [*entries, name]
            edited = [f"{name}={escaped}" if _get_name(entry) == name else entry for entry in entries]
            self._write("environment", value=edited)

    def _get_template(self, name: str) -> str:
        """Return the value of a variable before interpolation. A value from `.env` is returned as a reference."""
        entries = self._read("environment") or {}
        if isinstance(entries, list):
            entries = {_get_name(entry): entry.partition("=")[2] if "=" in str(entry) else None for entry in entries}
        if entries.get(name) is None and (name in entries or (name in self._env and self._read("env_file"))):
            return f"${{{name}}}"
        return entries[name] if isinstance(entries.get(name), str) else ""

    def _remove_variable(self, name: str) -> None:
        entries = self._read("environment") or {}
        if name not in map(_get_name, entries):
            self.env_file = remove_variable(self.env_file, name)
        elif isinstance(entries, dict):
            self._write("environment", value={key: value for key, value in entries.items() if key != name})
        else:
            self._write("environment", value=[entry for entry in entries if _get_name(entry) != name])

    def _edit_route(self, edit: RouteEdit) -> None:
        spec, entries = parse_manifest(self._manifest).spec, self._read("x-cloudless", "ingress")
        if entries is None and (entries := escape_values(self._list_generated_routes())):
            self.warnings.append(
                "the routes of this service are copied to `x-cloudless.ingress` in the Compose file, which overrides "
                "the routes from Traefik labels or `extends`"
            )
        self._expose_routed_ports(spec)
        if port := build_missing_port(spec, edit):
            if (ports := self._read("x-cloudless", "ports")) is not None:
                self._write("x-cloudless", "ports", value=[*ports, port])
            elif str(edit.port) not in (exposed := self._read("expose") or ()):
                self._write("expose", value=[*exposed, str(edit.port)])
        self._write("x-cloudless", "ingress", value=edit_ingress(entries, spec, edit))

    def _list_generated_routes(self) -> list[Any]:
        """Omit the options that the service sets for all of its routes, so that they continue to apply."""
        inherited = [
            option.name
            for option in SERVICE_ROUTE_OPTIONS
            if any(self._read("x-cloudless", key) is not None for key in option.spellings)
        ]
        annotations = self._manifest["metadata"]["annotations"]
        return [
            route if isinstance(route, str) else {key: value for key, value in route.items() if key not in inherited}
            for route in restore_page_sources(self._manifest["spec"].get("ingress", []), annotations)
        ]

    def _expose_routed_ports(self, spec: WorkloadSpec) -> None:
        """List the ports that only a route declares, so that the edit neither removes nor reorders them."""
        if self._read("x-cloudless", "ports") is not None or not self._read("x-cloudless", "ingress"):
            return
        exposed = self._read("expose") or ()
        listed = {str(entry).removesuffix("/tcp") for entry in exposed}
        routed = {route.port for route in spec.service.routes} - {
            port.name for port in spec.service.ports if port.published
        }
        numbers = (str(port.container_port) for port in spec.ports if port.name in routed and not port.host_port)
        if missing := [number for number in numbers if number not in listed]:
            self._write("expose", value=[*exposed, *missing])

    def _read(self, *path: str) -> Any:
        return self._document.read(*self._path, *path)

    def _write(self, *path: str, value: Any) -> None:
        self._document.write(*self._path, *path, value=value)


def _verify(before: ConvertedProject, after: ConvertedProject, service: str, edit: WorkloadEdit) -> None:
    if after.problems:
        raise ValueError(after.problems[0].message)
    old, new = _get_manifests(before), _get_manifests(after)
    if _list_values(before) != _list_values(after) or old.keys() != new.keys():
        raise ValueError("the value is also used in a secret, a config or a profile")
    for name, manifest in new.items():
        old_fields, new_fields = ({**item["metadata"], **item["spec"], "env": None} for item in (old[name], manifest))
        changed = [key for key in old_fields | new_fields if old_fields.get(key) != new_fields.get(key)]
        if changed and not (edit.route and name == service):
            raise ValueError(f"it would also change `{changed[0]}` of service {name}")
    env = new[service]["spec"].get("env") or {}
    for name in (*edit.set_env, *sorted(edit.remove_env)):
        if env.get(name) != edit.set_env.get(name):
            raise ValueError(f"{name} is also set in another place")


def _diff_environments(before: ConvertedProject, after: ConvertedProject) -> dict[str, WorkloadEdit]:
    edits = {}
    for service, manifest in _get_manifests(after).items():
        old, new = (item["spec"].get("env") or {} for item in (_get_manifests(before)[service], manifest))
        changed = {name: str(value) for name, value in new.items() if old.get(name) != value}
        if hidden := [name for name, value in changed.items() if REDACTED in value]:
            raise ValueError(f"it would also change {hidden[0]} of service {service}, which contains a secret")
        if old != new:
            edits[manifest["metadata"]["name"]] = WorkloadEdit(set_env=changed, remove_env=frozenset(old.keys() - new))
    return edits


def _get_name(entry: object) -> str:
    return str(entry).partition("=")[0]


def _get_manifests(project: ConvertedProject) -> Mapping[str, Any]:
    return project.desired.conversion.manifests if project.desired else {}


def _list_values(project: ConvertedProject) -> list[bytes]:
    return [entry.value for entry in project.contents.values] if project.contents else []
