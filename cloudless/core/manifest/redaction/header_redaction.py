"""Redact and restore credentials in the HTTP headers of routes. `spec_redaction` does the same for environment
variables.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from cloudless.core.manifest.redaction.credential_redaction import redact_setting
from cloudless.core.model import Route, TaskDesired, WorkloadSpec
from cloudless.core.redaction import REDACTED
from cloudless.core.text.field_reader import to_camel
from cloudless.errors import FieldViolation, InvalidSpec

UNMATCHED_PLACEHOLDER_MESSAGE = (
    f"{REDACTED} is a placeholder for a hidden value, but cloudless cannot find the original value in the stored "
    "workload; replace the placeholder with the actual value"
)


def redact_headers(spec: WorkloadSpec) -> WorkloadSpec:
    """Return `spec` with credentials in route headers redacted, or the same object if there are none."""
    return _with_routes(spec, _redact_routes(spec.service.routes))


def redact_task_headers(task: TaskDesired) -> TaskDesired:
    """Redact the routes that a task has for the home page check."""
    if request := task.baseline_request:
        task = replace(task, baseline_request=replace(request, routes=_redact_routes(request.routes)))
    if task.awaited_pages:
        task = replace(task, awaited_pages=_redact_routes(task.awaited_pages))
    return replace(task, required_pages=_redact_routes(task.required_pages)) if task.required_pages else task


def _redact_routes(routes: tuple[Route, ...]) -> tuple[Route, ...]:
    return tuple(
        replace(route, request_headers=_redact(route.request_headers), response_headers=_redact(route.response_headers))
        for route in routes
    )


def restore_headers(spec: WorkloadSpec, existing: WorkloadSpec | None) -> WorkloadSpec:
    """Replace redacted header values with the stored values.

    Raises InvalidSpec if a redacted value does not match exactly one stored value.
    """
    stored = existing.service.routes if existing is not None else ()
    routes = tuple(
        replace(
            route,
            request_headers=_restore(route, index, "request_headers", stored),
            response_headers=_restore(route, index, "response_headers", stored),
        )
        for index, route in enumerate(spec.service.routes)
    )
    return _with_routes(spec, routes)


def _redact(headers: Mapping[str, str]) -> dict[str, str]:
    public = {name: value for name, value in headers.items() if name.lower().startswith("access-control-")}
    return {name: redact_setting(name, value) for name, value in sorted(headers.items())} | public


def _restore(route: Route, index: int, field: str, stored: tuple[Route, ...]) -> dict[str, str]:
    """Return a route's headers with the redacted values restored.

    The routes may have been reordered, so the stored route is identified by its hosts and paths.
    """
    stored_headers = [
        getattr(other, field) for other in stored if other.paths == route.paths and set(other.hosts) & set(route.hosts)
    ]
    headers = dict(getattr(route, field))
    for name, value in headers.items():
        candidates = (
            {old[name] for old in stored_headers if _redact(old).get(name) == value} if REDACTED in value else {value}
        )
        if len(candidates) != 1:
            raise InvalidSpec(
                [FieldViolation(f"spec.ingress[{index}].{to_camel(field)}.{name}", UNMATCHED_PLACEHOLDER_MESSAGE)]
            )
        (headers[name],) = sorted(candidates)
    return headers


def _with_routes(spec: WorkloadSpec, routes: tuple[Route, ...]) -> WorkloadSpec:
    return spec if routes == spec.service.routes else replace(spec, service=replace(spec.service, routes=routes))
