"""Generate the OpenAPI document for the HTTP API from its routes and protobuf descriptors.

`python -m cloudless.coordinator.httpapi.openapi` prints the document, which is committed as
docs/reference/openapi.json. Every coordinator also serves its own version at /openapi.json.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any

from cloudless.coordinator.api.grpc_services import SERVICES
from cloudless.coordinator.httpapi.health import MAX_STALENESS, PAGES
from cloudless.coordinator.httpapi.problem_details import PROBLEM_JSON
from cloudless.coordinator.httpapi.request_decoding import (
    TIMEOUT_MAX_S,
    TIMEOUT_MIN_S,
    body_fields,
    find_resume_field,
    query_fields,
)
from cloudless.coordinator.httpapi.routes import BASE, Route, build_routes
from cloudless.coordinator.httpapi.schemas import (
    Schema,
    build_schemas,
    description_of,
    field_schema,
    name_of,
    parameter_schema,
    schema_ref,
)
from cloudless.coordinator.httpapi.server_sent_events import EVENT_STREAM

TITLE = "cloudless"
PROBLEM: Schema = {
    "type": "object",
    "description": "Problem details for a failed request (RFC 9457).",
    "properties": {
        "type": {
            "type": "string",
            "description": "The problem type, which consists of `urn:cloudless:error:` and the error code.",
        },
        "title": {"type": "string"},
        "status": {"type": "integer"},
        "detail": {"type": "string", "description": "A human-readable description of the error."},
        "code": {"type": "string", "description": "A stable error code, such as `invalid-spec`."},
        "hint": {"type": "string", "description": "A suggestion for fixing the error."},
        "retryable": {
            "type": "boolean",
            "description": "Whether the same request may succeed later. When you retry a write request, send the same "
            "Idempotency-Key header.",
        },
        "problems": {
            "type": "array",
            "items": {
                "type": "object",
                "properties": {
                    "field": {"type": "string"},
                    "message": {"type": "string"},
                    "workload": {"type": "string", "description": "The affected workload, as `namespace/name`."},
                },
                "required": ["field", "message"],
            },
        },
        "coordinatorId": {"type": "string"},
        "revision": {"type": "string", "description": "The coordinator's store revision when the error occurred."},
    },
    "required": ["type", "title", "status", "detail", "code", "hint", "retryable", "problems", "coordinatorId"],
}
_RESPONSES = {
    "Problem": {
        "description": "The request was rejected or failed.",
        "content": {PROBLEM_JSON: {"schema": {"$ref": "#/components/schemas/Problem"}}},
    }
}
_HEADERS: dict[str, Schema] = {
    "Idempotency-Key": {
        "description": "A unique ID that makes the request safe to retry. If you repeat the request with the same key "
        "and content within ten minutes, any coordinator returns the original response without applying "
        "the request again.",
        "schema": {"type": "string", "pattern": "^[A-Za-z0-9._-]{1,128}$"},
    },
    "If-Match": {
        "description": "Apply the request only if the object is still at this revision. Use the value of the ETag "
        "header.",
        "schema": {"type": "string", "pattern": '^"[0-9]{1,18}"$'},
    },
    "Request-Timeout": {
        "description": "The request timeout in seconds. If the request has to wait for the cluster store, the default "
        "is 10.",
        "schema": {"type": "number", "minimum": TIMEOUT_MIN_S, "maximum": TIMEOUT_MAX_S},
    },
    "Last-Event-ID": {
        "description": "Resume the stream after the event with this ID. Browsers send this header automatically.",
        "schema": {"type": "string", "pattern": "^[0-9]{1,18}$"},
    },
}


def build_role_document(routes: tuple[Route, ...]) -> str:
    """Return only the `x-role` fields of the document. The web console needs them before it can show any page."""
    paths: dict[str, dict[str, Any]] = {}
    for route in routes:
        paths.setdefault(_template(route), {})[route.verb.lower()] = {"x-role": _role(route)}
    return json.dumps({"paths": paths})


def build_document(routes: tuple[Route, ...]) -> str:
    """Return the OpenAPI document for `routes` as a JSON string."""
    paths: dict[str, dict[str, Any]] = {path: {"get": _page(path, text)} for path, text in PAGES.items()}
    used: set[str] = set()
    for route in routes:
        paths.setdefault(_template(route), {})[route.verb.lower()] = _operation(route, used)
    schemas = build_schemas(
        [route.method.input_type for route in routes], [route.method.output_type for route in routes]
    )
    document = {
        "openapi": "3.1.0",
        "info": {
            "title": TITLE,
            "version": "1",
            "description": "The JSON API of a cloudless coordinator. It has the same methods, authentication, "
            "permissions and errors as the gRPC API. You can send requests to any coordinator. See "
            "docs/reference/http.md for details.",
        },
        "servers": [{"url": "/"}],
        "security": [{"certificate": []}],
        "paths": paths,
        "components": {
            "schemas": {**schemas, "Problem": PROBLEM},
            "responses": _RESPONSES,
            "securitySchemes": {
                "certificate": {
                    "type": "mutualTLS",
                    "description": "A client certificate issued by this cluster (see `cloudless login`). No "
                    "certificate is required if the cluster runs without TLS.",
                }
            },
        },
    }
    return json.dumps(document, indent=1, ensure_ascii=False) + "\n"


def _page(path: str, text: str) -> Schema:
    success: Schema = {"description": "Success.", "content": {"text/plain": {"schema": {"type": "string"}}}}
    if path == "/healthz":
        success["content"] = {"application/json": {"schema": {"type": "object"}}}
    query_parameters: Schema = {"parameters": [_parameter(MAX_STALENESS, "query", {"type": "number", "minimum": 0})]}
    return {
        "operationId": path.strip("/"),
        "tags": ["pages"],
        "description": text,
        **(query_parameters if path == "/read-only" else {}),
        "responses": {
            "200": success,
            "default": {**success, "description": "The request failed. The response body explains why."},
        },
    }


def _template(route: Route) -> str:
    """Return a route's OpenAPI path template. Path variables use their JSON field names."""
    fields = route.method.input_type.fields_by_name
    named = {f"{{{name}}}": f"{{{fields[name].json_name}}}" for name in route.variables}
    return "/" + "/".join(named.get(segment, segment) for segment in route.segments)


def _operation(route: Route, used: set[str]) -> Schema:
    service = route.method.containing_service
    operation = {
        "operationId": _operation_id(route, used),
        "tags": [str(service.name).removesuffix("Service").lower()],
        **description_of(f"{service.full_name}.{route.method.name}"),
        "x-method": route.name,
        "x-role": _role(route),
        "parameters": list(_parameters(route)),
        "responses": {"200": _response(route), "default": {"$ref": "#/components/responses/Problem"}},
    }
    if route.rule.anyone:
        operation["security"] = [{}, {"certificate": []}]
    if body := _body(route):
        operation["requestBody"] = body
    return operation


def _operation_id(route: Route, used: set[str]) -> str:
    """Return a unique OpenAPI operation ID for a route. The ID is the method name, with a path segment appended if the
    method has several routes.
    """
    literals = [segment for segment in route.segments[1:] if not segment.startswith("{")]
    method = route.method.name[0].lower() + route.method.name[1:]
    if route.path == f"{BASE}/{route.line.method}":
        name = f"{route.method.containing_service.name}.{route.method.name}"
    elif route.line.fixed:
        name = method + literals[-1].title()
    else:
        name = method if method not in used else method + literals[0].title()
    used.add(name)
    return name


def _role(route: Route) -> str:
    """Return the minimum user role that the route requires.

    The result is "anyone" if no role is required, and "coordinator" if users cannot call the route.
    """
    if route.rule.anyone:
        return "anyone"
    return route.rule.people.value.lower() if route.rule.people is not None else "coordinator"


def _parameters(route: Route) -> Iterator[Schema]:
    fields: Mapping[str, Any] = route.method.input_type.fields_by_name
    for name in route.variables:
        yield _parameter(fields[name].json_name, "path", {"type": "string", "minLength": 1}, required=True)
    for name, field in query_fields(route).items():
        yield _parameter(name, "query", parameter_schema(field)) | description_of(field.full_name)
    headers = ["Request-Timeout"]
    headers += ["Last-Event-ID"] if find_resume_field(route) else []
    headers += ["Idempotency-Key"] if route.accepts_request_id else []
    headers += ["If-Match"] if route.conditional else []
    for name in headers:
        yield {"name": name, "in": "header", "required": False, **_HEADERS[name]}


def _parameter(name: str, where: str, schema: Schema, *, required: bool = False) -> Schema:
    return {"name": name, "in": where, "required": required, "schema": schema}


def _body(route: Route) -> Schema:
    fields: Mapping[str, Any] = route.method.input_type.fields_by_name
    if route.line.raw:
        kinds = {"application/yaml": {"schema": {"type": "string"}}}
        text = description_of(fields[route.line.raw].full_name)
        return {"required": True, **text, "content": kinds}
    shown = body_fields(route)
    if route.in_query or not shown:
        return {}
    schema: Schema = schema_ref(route.method.input_type)
    if len(shown) < len(fields):
        properties = {field.json_name: field_schema(field) for field in shown}
        schema = {"type": "object", "properties": properties, "additionalProperties": False}
    return {"required": False, "content": {"application/json": {"schema": schema}}}


def _response(route: Route) -> Schema:
    output_type = route.method.output_type
    if route.streams:
        return {
            "description": f"A stream of server-sent events. The data of each event is a {name_of(output_type)}. If "
            "the stream fails, the last event has the type `problem`.",
            "content": {EVENT_STREAM: {"schema": {"type": "string"}, "x-data": schema_ref(output_type)}},
        }
    response: Schema = {"description": "Success.", "content": {"application/json": {"schema": schema_ref(output_type)}}}
    if route.line.revision:
        text = "The revision of the object, for use in If-Match. Omitted if the object has no revision yet."
        response["headers"] = {"ETag": {"description": text, "schema": {"type": "string"}}}
    return response


if __name__ == "__main__":
    print(build_document(build_routes(SERVICES)), end="")
