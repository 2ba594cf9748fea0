"""ClusterService handlers that list namespaces and change their settings."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from typing import Any

from cloudless.coordinator.api.state_access import StateAccess, WriteDecision, check_revision, serialize_request
from cloudless.coordinator.identity.caller import may_see
from cloudless.core import keys
from cloudless.core.identity.privileges import get_namespace_settings
from cloudless.core.manifest import PRIORITY_MAX
from cloudless.core.model import NamespaceRecord
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state import View
from cloudless.core.state.cluster_view import revision_of
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc import codec
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.rpc.v1 import objects_pb2

_SETTINGS: tuple[Any, ...] = ("privileged", "priority_max")


class NamespaceHandlers:
    """Handle the ListNamespaces and SetNamespace RPCs.

    A namespace exists implicitly as soon as an object refers to it.
    """

    def __init__(self, access: StateAccess) -> None:
        self._access = access

    async def ListNamespaces(self, request: pb.ListNamespacesRequest, context: Any) -> pb.ListNamespacesResponse:
        view = await self._access.read_view(request.read, context)
        workloads = Counter(namespace for namespace, _ in view.workloads)
        names = {*workloads, *(name for (name,) in view.entries_of(NamespaceRecord))}
        selected = sorted(filter(may_see, names)) if not request.namespace else [request.namespace]
        namespaces = [_to_message(view, name, workloads[name]) for name in selected]
        return pb.ListNamespacesResponse(header=self._access.header(), namespaces=namespaces)

    async def SetNamespace(self, request: pb.SetNamespaceRequest, context: Any) -> pb.SetNamespaceResponse:
        name = request.namespace
        if not NAME_PATTERN.fullmatch(name):
            raise InvalidSpec(
                [FieldViolation("namespace", "must be 1 to 63 characters long and contain only a-z, 0-9, '-' and '.'")]
            )
        if not 0 <= request.priority_max <= PRIORITY_MAX:
            raise InvalidSpec([FieldViolation("priority_max", f"must be from 0 to {PRIORITY_MAX}")])
        updates = {field: getattr(request, field) for field in _SETTINGS if request.HasField(field)}

        def decide(view: View) -> WriteDecision:
            key, existing = keys.namespace(name), get_namespace_settings(view, name)
            revision = revision_of(view, key)
            check_revision(revision, request.options, f"namespace {name}")
            desired = replace(existing, **updates)
            if desired == existing:
                return WriteDecision(None, {})
            summary = ", ".join(f"{field}={value}" for field, value in updates.items())
            record = PutRecord(key, replace(desired, updated_at_ms=self._access.clock.wall_ms()))
            change = Change(
                puts=(record, self._access.event("NamespaceSet", f"namespace/{name}", summary)),
                preconditions=(Precondition(key, revision),),
                reason=f"namespace {name}: {summary}",
            )
            return WriteDecision(change, {})

        written = await self._access.write(request.options, serialize_request(request), decide, context)
        view = self._access.view
        count = sum(namespace == name for namespace, _ in view.workloads)
        header = self._access.header(written.revision)
        return pb.SetNamespaceResponse(header=header, namespace=_to_message(view, name, count))


def _to_message(view: View, name: str, workloads: int) -> pb.Namespace:
    return pb.Namespace(
        settings=codec.to_message(get_namespace_settings(view, name), objects_pb2.NamespaceRecord),
        revision=revision_of(view, keys.namespace(name)),
        workloads=workloads,
    )
