"""Set, list, read and delete configuration files: kept as secrets are, but in clear."""

from __future__ import annotations

from typing import Any

from cloudless.coordinator.api.access import Access, content_of
from cloudless.coordinator.api.secrets.sealing import require_level
from cloudless.coordinator.api.secrets.versions import Versions
from cloudless.coordinator.identity.caller import only_looks
from cloudless.core.keys import Kind
from cloudless.core.manifest.credentials import redact_file
from cloudless.core.secrets import LIMITS, Held, list_secrets, map_users
from cloudless.errors import NotFound
from cloudless.rpc.v1 import secret_pb2 as pb


class Configs:
    """What ConfigService answers."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._versions = Versions(
            access,
            Kind.CONFIG,
            lambda value, namespace, name, number: (value, ""),
            lambda record, version: version.sealed,
            lambda view: require_level(view, "configuration files", LIMITS[Kind.CONFIG].level),
        )

    async def SetConfig(self, request: pb.SetConfigRequest, context: Any) -> pb.SetConfigResponse:
        ref = self._versions.read_ref(request.namespace, request.name)
        done = await self._versions.set(ref, request, content_of(request), context)
        return pb.SetConfigResponse(
            header=self._access.header(done.revision),
            version=done.version,
            created=done.created,
            workloads=done.workloads,
            outdated=done.outdated,
        )

    async def ListConfigs(self, request: pb.ListConfigsRequest, context: Any) -> pb.ListConfigsResponse:
        view = await self._access.settle(request.read, context)
        users = map_users(view, request.namespace, Kind.CONFIG)
        found = [
            _to_message(held, users.get((held.record.namespace, held.record.name), {}))
            for held in list_secrets(view, request.namespace, Kind.CONFIG)
        ]
        return pb.ListConfigsResponse(header=self._access.header(), configs=found)

    async def GetConfig(self, request: pb.GetConfigRequest, context: Any) -> pb.GetConfigResponse:
        ref = self._versions.read_ref(request.namespace, request.name)
        view = await self._access.settle(request.read, context)
        held = self._versions.get(view, ref)
        version = held.find(request.version) if request.version else held.newest
        if version is None:
            kept = ", ".join(str(one.number) for one in held.record.versions)
            raise NotFound(f"config {ref[1]} has no version {request.version}", hint=f"kept are {kept}")
        users = map_users(view, ref[0], Kind.CONFIG).get(ref, {})
        return pb.GetConfigResponse(
            header=self._access.header(),
            config=_to_message(held, users),
            version=version.number,
            value=redact_file(version.sealed) if only_looks() else version.sealed,
        )

    async def DeleteConfig(self, request: pb.DeleteConfigRequest, context: Any) -> pb.DeleteConfigResponse:
        ref = self._versions.read_ref(request.namespace, request.name)
        revision = await self._versions.delete(ref, request.options, content_of(request), context)
        return pb.DeleteConfigResponse(header=self._access.header(revision))


def _to_message(held: Held, users: dict[str, int]) -> pb.Config:
    record = held.record
    return pb.Config(
        namespace=record.namespace,
        name=record.name,
        version=held.newest.number,
        size_bytes=len(held.newest.sealed),
        created_at_ms=record.versions[0].created_at_ms,
        updated_at_ms=held.newest.created_at_ms,
        updated_by=held.newest.created_by,
        used_by=[pb.SecretUser(workload=workload, version=version) for workload, version in sorted(users.items())],
        revision=held.mod_revision,
    )
