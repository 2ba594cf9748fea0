"""Credentials in the headers of routes: hidden and put back as `hidden_env` does it for variables."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from cloudless.core.manifest.credentials import redact_variable
from cloudless.core.model import Route, WorkloadSpec
from cloudless.core.redaction import MARK
from cloudless.core.text.fields import to_camel
from cloudless.errors import InvalidSpec, Problem

STANDS_FOR_NONE = f"{MARK} stands for a hidden value: write the value itself"


def hide_headers(spec: WorkloadSpec) -> WorkloadSpec:
    """Return the specification without credentials in its routes: the same object if it has none."""
    routes = tuple(
        replace(route, request_headers=_hide(route.request_headers), response_headers=_hide(route.response_headers))
        for route in spec.service.routes
    )
    return _with_routes(spec, routes)


def restore_headers(spec: WorkloadSpec, held: WorkloadSpec | None) -> WorkloadSpec:
    """Return the specification with the stored values in place of hidden ones. Raises InvalidSpec."""
    stored = held.service.routes if held is not None else ()
    routes = tuple(
        replace(
            route,
            request_headers=_restore(route, index, "request_headers", stored),
            response_headers=_restore(route, index, "response_headers", stored),
        )
        for index, route in enumerate(spec.service.routes)
    )
    return _with_routes(spec, routes)


def _hide(headers: Mapping[str, str]) -> dict[str, str]:
    public = {name: value for name, value in headers.items() if name.lower().startswith("access-control-")}
    return {name: redact_variable(name, value) for name, value in sorted(headers.items())} | public


def _restore(route: Route, index: int, field: str, stored: tuple[Route, ...]) -> dict[str, str]:
    """Routes may have changed places meanwhile, so the stored one is known by host and paths."""
    same = [getattr(one, field) for one in stored if one.paths == route.paths and set(one.hosts) & set(route.hosts)]
    headers = dict(getattr(route, field))
    for name, value in headers.items():
        meant = {old[name] for old in same if _hide(old).get(name) == value} if MARK in value else {value}
        if len(meant) != 1:
            raise InvalidSpec([Problem(f"spec.ingress[{index}].{to_camel(field)}.{name}", STANDS_FOR_NONE)])
        (headers[name],) = sorted(meant)
    return headers


def _with_routes(spec: WorkloadSpec, routes: tuple[Route, ...]) -> WorkloadSpec:
    return spec if routes == spec.service.routes else replace(spec, service=replace(spec.service, routes=routes))
