"""Render the Python tables that derive from the RPC declarations.

Each table is a module in the layer that uses it, so a process loads only the tables that it needs. Each entry is one
line, which keeps diffs and merges small.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence

from generators.rpc.declarations import PACKAGE, Declaration, Option, get_file_stem, get_route

_HEADER = '''"""{summary}

`scripts/proto` generates this module from the options in `protos/`. Do not edit it.
"""

# ruff: noqa: E501, I001, RUF100
# fmt: off
'''
_SCOPES = {"CLUSTER_WIDE": "CLUSTER", "SHARED": "SHARED"}
"""The call scopes of the namespace rules that do not depend on the request."""
_RULE_FLAGS = {"unauthenticated": "anyone", "own_id": "own", "during_bootstrap": "newcomers", "before_state": "early"}


def render_tables(rpcs: Sequence[Declaration]) -> dict[str, str]:
    """Return the source code of each table by its path in the package `cloudless`."""
    renderers = {
        "core/identity/access_table.py": _render_access,
        "coordinator/identity/request_attribute_table.py": _render_request_attributes,
        "coordinator/httpapi/route_table.py": _render_routes,
        "coordinator/api/grpc_services.py": _render_services,
        "observability/service_labels.py": _render_service_labels,
        "client/transport/rpc_catalog.py": _render_catalog,
    }
    return {path: "\n".join(render(rpcs)) + "\n" for path, render in renderers.items()}


def _render_access(rpcs: Sequence[Declaration]) -> Iterator[str]:
    yield _HEADER.format(summary="The access rule of each cloudless RPC, by full method name.")
    yield "from cloudless.core.identity.access_model import CallScope, Rule\nfrom cloudless.core.model import Role\n"
    yield "RPC_RULES: dict[str, Rule] = {"
    yield from (f'    "{PACKAGE}.{rpc.name}": Rule({", ".join(_render_rule(rpc.access or {}))}),' for rpc in rpcs)
    yield "}"


def _render_rule(access: Option) -> Iterator[str]:
    if "role" in access:
        yield f"people=Role.{access['role']}, reach=CallScope.{_SCOPES.get(access['namespaces'], 'NAMESPACE')}"
    if "machines" in access:
        yield f"machines=({', '.join(f'Role.{role}' for role in access['machines'])},)"
    yield from (f"{flag}=True" for field, flag in _RULE_FLAGS.items() if field in access)


def _render_request_attributes(rpcs: Sequence[Declaration]) -> Iterator[str]:
    yield _HEADER.format(
        summary="The `namespaces` or `own_id` option of each RPC whose authorization reads the request."
    )
    yield "ATTRIBUTE_SOURCES: dict[str, str] = {"
    for rpc in rpcs:
        access = rpc.access or {}
        source = access.get("own_id") or access.get("namespaces")
        if source and source not in _SCOPES:
            yield f'    "{PACKAGE}.{rpc.name}": "{source}",'
    yield "}"


def _render_routes(rpcs: Sequence[Declaration]) -> Iterator[str]:
    yield _HEADER.format(summary="The resource paths of the HTTP API, and the RPCs that support If-Match.")
    yield "from cloudless.coordinator.httpapi.route_entry import Path\n"
    yield "TABLE: tuple[Path, ...] = ("
    yield from (f"    Path({', '.join(_render_route(rpc, http))})," for rpc in rpcs for http in rpc.http)
    yield ")\n\nCONDITIONAL = frozenset({"
    yield from (f'    "{rpc.method.name}",' for rpc in rpcs if rpc.conditional)
    yield "})"


def _render_route(rpc: Declaration, http: Option) -> Iterator[str]:
    yield from map(json.dumps, (*get_route(http), rpc.name))
    if "fixed" in http:
        entries = (entry.partition("=") for entry in http["fixed"])
        yield f"fixed={ ({field: {'true': True, 'false': False}.get(value, value) for field, _, value in entries})!r}"
    if "raw_body" in http:
        yield f'raw="{http["raw_body"]}"'
    if "etag" in http:
        yield f'revision="{http["etag"]}"'
    if "resume_field" in http:
        yield f'resume=("{http["resume_field"]}", {http.get("resume_offset", 0)})'


def _render_services(rpcs: Sequence[Declaration]) -> Iterator[str]:
    services = {rpc.service: rpc for rpc in rpcs if rpc.component}
    yield _HEADER.format(summary="The gRPC services of a coordinator by component.")
    yield "from google.protobuf.descriptor import ServiceDescriptor\n"
    yield from sorted({f"from {PACKAGE} import {rpc.proto_file}_pb2" for rpc in services.values()})
    yield "\nSERVICES: dict[str, ServiceDescriptor] = {"
    for name, rpc in services.items():
        yield f'    "{rpc.component}": {rpc.proto_file}_pb2.DESCRIPTOR.services_by_name["{name}"],'
    yield "}"


def _render_service_labels(rpcs: Sequence[Declaration]) -> Iterator[str]:
    yield _HEADER.format(summary="The names of a coordinator's gRPC services, which are used as metric labels.")
    yield "COORDINATOR_SERVICES = ("
    yield from sorted({f'    "{rpc.service}",' for rpc in rpcs if rpc.component})
    yield ")"


def _render_catalog(rpcs: Sequence[Declaration]) -> Iterator[str]:
    rpcs = [rpc for rpc in rpcs if rpc.is_for_users]
    files = {get_file_stem(message) for rpc in rpcs for message in (rpc.method.input_type, rpc.method.output_type)}
    yield _HEADER.format(summary="All RPCs that users may call, with their message types and retry policies.")
    yield "from __future__ import annotations\n\nfrom typing import TYPE_CHECKING\n"
    yield "from cloudless.client.transport.rpc_method import Method as Method\n\nif TYPE_CHECKING:"
    yield from (f"    from {PACKAGE} import {file}_pb2" for file in sorted(files))
    yield ""
    for rpc in rpcs:
        messages = (rpc.method.input_type, rpc.method.output_type)
        types = ", ".join(f"{get_file_stem(message)}_pb2.{message.name}" for message in messages)
        yield f"{rpc.constant}: Method[{types}] = Method({', '.join(_render_method(rpc))})"


def _render_method(rpc: Declaration) -> Iterator[str]:
    retry = rpc.retry or {}
    yield f'"{rpc.name}", "{rpc.proto_file}"'
    if not retry["idempotent"]:
        yield "repeatable=False"
    if "attempt_s" in retry:
        yield f"attempt_s={float(retry['attempt_s'])}"
