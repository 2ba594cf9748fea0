"""Validate RPC declarations, so that a missing or inconsistent option fails code generation."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any

from generators.rpc.declarations import Declaration, Option, get_route

_REQUIRED_FIELDS = {
    "FIELD_OR_DEFAULT": "namespace",
    "FIELD_OR_ALL": "namespace",
    "MANIFEST": "manifest",
    "NODE_ID": "node_id",
    "COORDINATOR_ID": "coordinator_id",
}
"""The request field that each value of `namespaces` and `own_id` reads."""


def find_problems(declarations: Sequence[Declaration]) -> list[str]:
    problems = [f"{rpc.name}: {problem}" for rpc in declarations for problem in _validate_rpc(rpc)]
    routes = Counter(re.sub(r"\{\w+\}", "{}", " ".join(get_route(http))) for rpc in declarations for http in rpc.http)
    problems += [f"the HTTP route {route} is declared more than once" for route, count in routes.items() if count > 1]
    names = Counter(rpc.method.name for rpc in declarations if rpc.is_for_users)
    return problems + [f"more than one RPC for users is named {name}" for name, count in names.items() if count > 1]


def _validate_rpc(rpc: Declaration) -> Iterator[str]:
    if not rpc.access:
        yield "option (access) is required"
        return
    yield from _validate_access(rpc.access, rpc.method.input_type)
    if rpc.is_for_users and "idempotent" not in (rpc.retry or {}):
        yield "option (retry) with the field `idempotent` is required, because users may call the RPC"
    if not rpc.is_for_users and rpc.retry is not None:
        yield "option (retry) has no effect, because users may not call the RPC"
    if not rpc.component and (rpc.is_for_users or rpc.http):
        yield "the service needs option (component), because coordinators serve the RPC"
    if rpc.conditional and not _has_field(rpc.method.input_type, "options.if_revision"):
        yield "option (conditional) requires the request field `WriteOptions options`"
    for http in rpc.http:
        yield from _validate_route(http, rpc.method)


def _validate_access(access: Option, request: Any) -> Iterator[str]:
    if "unauthenticated" in access and len(access) > 1:
        yield "`unauthenticated` cannot be combined with other fields of option (access)"
    if not {"unauthenticated", "role", "machines"} & access.keys():
        yield "option (access) needs `role`, `machines` or `unauthenticated`"
    if ("role" in access) != ("namespaces" in access):
        yield "`role` and `namespaces` must be set together"
    if "own_id" in access and "machines" not in access:
        yield "`own_id` requires `machines`"
    if "own_id" in access and access.get("namespaces") not in (None, "CLUSTER_WIDE", "SHARED"):
        yield "`own_id` can be combined only with the namespace rules CLUSTER_WIDE and SHARED"
    for rule in (access.get("namespaces", ""), access.get("own_id", "")):
        if rule in _REQUIRED_FIELDS and not _has_field(request, _REQUIRED_FIELDS[rule]):
            yield f"{rule} requires the request field `{_REQUIRED_FIELDS[rule]}`"


def _validate_route(http: Option, method: Any) -> Iterator[str]:
    path = get_route(http)[1]
    if not path.startswith("/"):
        yield "option (http) needs a path that starts with a slash"
    if method.client_streaming:
        yield "the HTTP API does not support request streams"
    fields = [*re.findall(r"\{(.*?)\}", path), *(entry.partition("=")[0] for entry in http.get("fixed", ()))]
    fields += [http[key] for key in ("raw_body", "resume_field") if key in http]
    for field in fields:
        if not _has_field(method.input_type, field) and not _has_field(method.input_type, f"read.{field}"):
            yield f"the route {path} refers to the unknown request field `{field}`"
    if "etag" in http and not _has_field(method.output_type, http["etag"]):
        yield f"the route {path} refers to the unknown response field `{http['etag']}`"


def _has_field(message: Any, dotted_path: str) -> bool:
    for name in dotted_path.split("."):
        if message is None or name not in message.fields_by_name:
            return False
        message = message.fields_by_name[name].message_type
    return True
