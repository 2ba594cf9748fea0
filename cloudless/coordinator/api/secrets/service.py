"""SecretService handlers that set, compare, list and delete secrets.

A value is encrypted before it is written. The stored request record reveals nothing about the value either. As a
result, a request that reuses a request ID with a different value is treated as a retry of the original request.
"""

from __future__ import annotations

from typing import Any

from cloudless.coordinator.api.secrets.secret_store_preconditions import require_encryption
from cloudless.coordinator.api.secrets.secret_version_store import VersionedValues
from cloudless.coordinator.api.state_access import StateAccess, serialize_request
from cloudless.coordinator.identity.caller import may_see
from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.coordinator.identity.secret_encryption import decrypt_secret_version
from cloudless.core.keys import Kind
from cloudless.core.secrets import StoredSecret, encryption_label, list_secrets, map_users
from cloudless.observability.secret_filter import register_secret
from cloudless.rpc.v1 import secret_pb2 as pb


class SecretHandlers:
    """Handle the RPCs of SecretService."""

    def __init__(self, access: StateAccess, issuer: Issuer) -> None:
        self._access = access
        self.versions = VersionedValues(
            access,
            Kind.SECRET,
            self._encrypt,
            lambda record, version: decrypt_secret_version(issuer, record, version),
            lambda view: require_encryption(view, "secrets"),
        )
        self._issuer = issuer

    def _encrypt(self, value: bytes, namespace: str, name: str, number: int) -> tuple[bytes, str]:
        key = self._issuer.get_cluster_key()
        return key.encrypt(value, encryption_label(namespace, name, number)), key.name

    async def SetSecret(self, request: pb.SetSecretRequest, context: Any) -> pb.SetSecretResponse:
        ref = self.versions.parse_ref(request.namespace, request.name)
        register_secret(bytes(request.value).decode(errors="replace").strip())
        without_value = pb.SetSecretRequest()
        without_value.CopyFrom(request)
        without_value.ClearField("value")
        result = await self.versions.set(ref, request, serialize_request(without_value), context)
        return pb.SetSecretResponse(
            header=self._access.header(result.revision),
            version=result.version,
            created=result.created,
            workloads=result.workloads,
            outdated=result.outdated,
            pending=result.pending,
        )

    async def CompareSecret(self, request: pb.CompareSecretRequest, context: Any) -> pb.CompareSecretResponse:
        ref = self.versions.parse_ref(request.namespace, request.name)
        view = await self._access.read_view(request.read, context)
        equal = self.versions.compare(view, ref, bytes(request.value))
        return pb.CompareSecretResponse(header=self._access.header(), equal=equal)

    async def ListSecrets(self, request: pb.ListSecretsRequest, context: Any) -> pb.ListSecretsResponse:
        view = await self._access.read_view(request.read, context)
        users = map_users(view, request.namespace)
        secrets = [
            _to_message(stored, users.get((stored.record.namespace, stored.record.name), {}))
            for stored in list_secrets(view, request.namespace)
            if may_see(stored.record.namespace)
        ]
        return pb.ListSecretsResponse(header=self._access.header(), secrets=secrets)

    async def DeleteSecret(self, request: pb.DeleteSecretRequest, context: Any) -> pb.DeleteSecretResponse:
        ref = self.versions.parse_ref(request.namespace, request.name)
        revision = await self.versions.delete(ref, request.options, serialize_request(request), context)
        return pb.DeleteSecretResponse(header=self._access.header(revision))


def _to_message(stored: StoredSecret, users: dict[str, int]) -> pb.Secret:
    record = stored.record
    return pb.Secret(
        namespace=record.namespace,
        name=record.name,
        version=stored.newest.number,
        created_at_ms=record.versions[0].created_at_ms,
        updated_at_ms=stored.newest.created_at_ms,
        updated_by=stored.newest.created_by,
        used_by=[pb.SecretUser(workload=workload, version=version) for workload, version in sorted(users.items())],
        revision=stored.mod_revision,
    )
