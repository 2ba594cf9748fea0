"""Convert the options that can be set on a route or for all routes of a service, such as `holdTimeout`.

The second form also applies to the routes from Traefik labels. A page is stored as a config whose name is derived from
its content (see `core.network.error_pages`).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from posixpath import relpath
from typing import Any

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts, PathKind, Prerequisites, SecretOrConfig
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.compose.convert.secrets_and_configs import register_content
from cloudless.core.compose.project import Project
from cloudless.core.manifest.declarations.network import SERVICE_ROUTE_OPTIONS, RouteOption
from cloudless.core.manifest.fields.declaration import Record
from cloudless.core.manifest.fields.reader import read_record
from cloudless.core.model import Route
from cloudless.core.network.error_pages import decode_page, derive_config_name
from cloudless.core.text.field_reader import Fields, FieldViolations

_OPTION_NAMES = tuple(option.name for option in SERVICE_ROUTE_OPTIONS)


def list_page_paths(project: Project) -> Iterator[str]:
    """Yield the files whose content `DeploymentFacts.page_files` must have."""
    configs = project.document.get("configs", {})
    for service in project.document.get("services", {}).values():
        extension = service.get("x-cloudless") or {}
        routes = extension.get("ingress")
        for options in (extension, *(routes if isinstance(routes, list) else ())):
            page = options.get("errorPage") if isinstance(options, Mapping) else None
            if isinstance(page, str) and (path := page if _is_path(page) else (configs.get(page) or {}).get("file")):
                yield path


def omit_route_options(extension: ComposeSetting) -> ComposeSetting:
    """Return the part of `x-cloudless` that consists of manifest fields."""
    fields = {key: value for key, value in (extension.value or {}).items() if key not in _OPTION_NAMES}
    return extension.with_value(fields)


def convert_route_options(draft: ManifestDraft, facts: DeploymentFacts, prerequisites: Prerequisites) -> None:
    """Call this after the overlay, when the routes are complete."""
    extension, written = draft["x-cloudless"], draft.spec.get("ingress")
    routes = [_expand(route) for route in written] if isinstance(written, list) else []
    for entry in extension["ingress"] if routes else ():
        if isinstance(entry.value, Mapping) and "errorPage" in entry.value:
            routes[int(entry.key)]["errorPage"] = _convert_page(draft, entry["errorPage"], facts, prerequisites)
    for option in SERVICE_ROUTE_OPTIONS:
        setting = extension[option.name]
        targets = [route for route in routes if _accepts(route, option)]
        if not targets:
            setting.mark_different("this setting has no effect, because no route leads to this service")
            continue
        is_page = option.name == "errorPage"
        value = _convert_page(draft, setting, facts, prerequisites) if is_page else _validate_default(setting, option)
        for route in targets if value is not None else ():
            route.setdefault(option.name, value)
    if any(key in route for route in routes if isinstance(route, dict) for key in _OPTION_NAMES):
        draft.spec["ingress"] = routes


def _expand(route: Any) -> Any:
    """Return a copy in the long form, because YAML anchors share their values."""
    if isinstance(route, str):
        return {"host": route}
    return dict(route) if isinstance(route, Mapping) else route


def _is_path(page: str) -> bool:
    return page.startswith("/")


def _accepts(route: object, option: RouteOption) -> bool:
    return isinstance(route, dict) and not (option.forwarding_only and route.get("redirect") is not None)


def _validate_default(setting: ComposeSetting, option: RouteOption) -> object:
    """Return the value, or None if it is invalid. It is then reported once, instead of once for each route."""
    problems = FieldViolations()
    read_record(Record(Route, (option,)), Fields({option.name: setting.value}, "", problems))
    setting.accept("applies to the routes of this service")
    for problem in problems.found():
        setting.reject(problem.message)
    return None if problems.found() else setting.value


def _convert_page(
    draft: ManifestDraft, setting: ComposeSetting, facts: DeploymentFacts, prerequisites: Prerequisites
) -> str | None:
    name = _store_page(setting, facts, prerequisites)
    if name is not None and name != setting.value:
        draft.page_sources[name] = _format_source(setting.value, setting.report.project)
    return name


def _format_source(page: str, project: Project) -> str:
    """A relative path is the same in every checkout."""
    if not _is_path(page):
        return page
    path = relpath(page, project.directory)
    return path if path.startswith("../") else f"./{path}"


def _store_page(setting: ComposeSetting, facts: DeploymentFacts, prerequisites: Prerequisites) -> str | None:
    """Return the name of the page's config, or None for the built-in page."""
    page, project = setting.value, setting.report.project
    if page in (None, ""):
        setting.accept("the built-in page is used")
        return None
    if not isinstance(page, str):
        setting.reject("must be the path of an HTML file, such as ./error.html, or the name of a config")
        return None
    path, text = page, ""
    if not _is_path(page):
        declaration = setting.report.root["configs"][page]
        if not declaration or declaration["external"].value:
            name = register_content(declaration, facts, prerequisites.configs) if declaration else page
            setting.accept(f"the page is the cluster's config {name}")
            return name
        declaration.accept("this config is used as an error page")
        path = declaration["file"].value or ""
        text = declaration["content"].value or project.variables.get(declaration["environment"].value, "")
    try:
        content = _read_file(path, facts) if path else text.encode(errors="surrogateescape")
        decode_page(content)
    except ValueError as error:
        setting.reject(f"{path or f'config {page}'} {error}")
        return None
    name = derive_config_name(content)
    prerequisites.configs[name] = SecretOrConfig(
        name=name, place=project.find_location(setting.path), file=path, text=text
    )
    setting.accept(f"the page is stored as config {name}")
    return name


def _read_file(path: str, facts: DeploymentFacts) -> bytes:
    if (kind := facts.paths.get(path)) is None:
        raise ValueError("is missing; correct the path, or name a config that has the page as its `content`")
    if kind is not PathKind.FILE:
        raise ValueError(f"is a {kind.value}; name one HTML file that includes its styles and images")
    if path not in facts.page_files:
        raise ValueError("cannot be read; check its permissions")
    return facts.page_files[path]
