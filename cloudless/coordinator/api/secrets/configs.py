"""ConfigService handlers that set, list, read and delete configuration files.

Configuration files are versioned like secrets, but they are stored in plaintext.
"""

from __future__ import annotations

from typing import Any

from cloudless.coordinator.api.secrets.secret_version_store import VersionedValues
from cloudless.coordinator.api.state_access import StateAccess, serialize_request
from cloudless.coordinator.identity.caller import is_viewer, may_see
from cloudless.core.compose_labels import SOURCE_CONFIG
from cloudless.core.keys import Kind
from cloudless.core.manifest.redaction.credential_redaction import redact_file
from cloudless.core.redaction import REDACTED
from cloudless.core.secrets import StoredSecret, list_secrets, map_users
from cloudless.errors import NotFound
from cloudless.rpc.v1 import secret_pb2 as pb


class ConfigHandlers:
    """Handle the RPCs of ConfigService."""

    def __init__(self, access: StateAccess) -> None:
        self._access = access
        self.versions = VersionedValues(
            access,
            Kind.CONFIG,
            lambda value, namespace, name, number: (value, ""),
            lambda record, version: version.sealed,
        )

    async def SetConfig(self, request: pb.SetConfigRequest, context: Any) -> pb.SetConfigResponse:
        ref = self.versions.parse_ref(request.namespace, request.name)
        result = await self.versions.set(ref, request, serialize_request(request), context)
        return pb.SetConfigResponse(
            header=self._access.header(result.revision),
            version=result.version,
            created=result.created,
            workloads=result.workloads,
            outdated=result.outdated,
            pending=result.pending,
        )

    async def ListConfigs(self, request: pb.ListConfigsRequest, context: Any) -> pb.ListConfigsResponse:
        view = await self._access.read_view(request.read, context)
        users = map_users(view, request.namespace, Kind.CONFIG)
        configs = [
            _to_message(stored, users.get((stored.record.namespace, stored.record.name), {}))
            for stored in list_secrets(view, request.namespace, Kind.CONFIG)
            if may_see(stored.record.namespace)
        ]
        return pb.ListConfigsResponse(header=self._access.header(), configs=configs)

    async def GetConfig(self, request: pb.GetConfigRequest, context: Any) -> pb.GetConfigResponse:
        ref = self.versions.parse_ref(request.namespace, request.name)
        view = await self._access.read_view(request.read, context)
        stored = self.versions.get(view, ref)
        version = stored.find(request.version) if request.version else stored.newest
        if version is None:
            retained = ", ".join(str(entry.number) for entry in stored.record.versions)
            raise NotFound(
                f"config {ref[1]} has no version {request.version}",
                hint=f"use one of the retained versions: {retained}",
            )
        users = map_users(view, ref[0], Kind.CONFIG).get(ref, {})
        return pb.GetConfigResponse(
            header=self._access.header(),
            config=_to_message(stored, users),
            version=version.number,
            value=_redact(ref[1], version.sealed) if is_viewer() else version.sealed,
        )

    async def DeleteConfig(self, request: pb.DeleteConfigRequest, context: Any) -> pb.DeleteConfigResponse:
        ref = self.versions.parse_ref(request.namespace, request.name)
        revision = await self.versions.delete(ref, request.options, serialize_request(request), context)
        return pb.DeleteConfigResponse(header=self._access.header(revision))


def _redact(name: str, value: bytes) -> bytes:
    # Any variable of a Compose file can become a password, regardless of its name.
    return REDACTED.encode() if name == SOURCE_CONFIG else redact_file(value)


def _to_message(stored: StoredSecret, users: dict[str, int]) -> pb.Config:
    record = stored.record
    return pb.Config(
        namespace=record.namespace,
        name=record.name,
        version=stored.newest.number,
        size_bytes=len(stored.newest.sealed),
        created_at_ms=record.versions[0].created_at_ms,
        updated_at_ms=stored.newest.created_at_ms,
        updated_by=stored.newest.created_by,
        used_by=[pb.SecretUser(workload=workload, version=version) for workload, version in sorted(users.items())],
        revision=stored.mod_revision,
    )
