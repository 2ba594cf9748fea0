"""Set, compare, list and delete secrets.

A value is sealed before it is written. What the store remembers of a request says nothing of it either: the same
request id with another value is taken for the same request.
"""

from __future__ import annotations

from typing import Any

from cloudless.coordinator.api.access import Access, content_of
from cloudless.coordinator.api.secrets.sealing import require_sealing
from cloudless.coordinator.api.secrets.versions import Versions
from cloudless.coordinator.identity.issuer import Issuer
from cloudless.coordinator.identity.sealed_secrets import open_version
from cloudless.core.keys import Kind
from cloudless.core.secrets import LIMITS, Held, label_of, list_secrets, map_users
from cloudless.observability.secrets import keep_secret
from cloudless.rpc.v1 import secret_pb2 as pb


class Secrets:
    """What SecretService answers."""

    def __init__(self, access: Access, issuer: Issuer) -> None:
        self._access = access
        self._versions = Versions(
            access,
            Kind.SECRET,
            self._seal,
            lambda record, version: open_version(issuer, record, version),
            lambda view: require_sealing(view, "secrets", LIMITS[Kind.SECRET].level),
        )
        self._issuer = issuer

    def _seal(self, value: bytes, namespace: str, name: str, number: int) -> tuple[bytes, str]:
        key = self._issuer.get_cluster_key()
        return key.seal(value, label_of(namespace, name, number)), key.name

    async def SetSecret(self, request: pb.SetSecretRequest, context: Any) -> pb.SetSecretResponse:
        ref = self._versions.read_ref(request.namespace, request.name)
        keep_secret(bytes(request.value).decode(errors="replace").strip())
        bare = pb.SetSecretRequest()
        bare.CopyFrom(request)
        bare.ClearField("value")
        done = await self._versions.set(ref, request, content_of(bare), context)
        return pb.SetSecretResponse(
            header=self._access.header(done.revision),
            version=done.version,
            created=done.created,
            workloads=done.workloads,
            outdated=done.outdated,
        )

    async def CompareSecret(self, request: pb.CompareSecretRequest, context: Any) -> pb.CompareSecretResponse:
        ref = self._versions.read_ref(request.namespace, request.name)
        view = await self._access.settle(request.read, context)
        equal = self._versions.compare(view, ref, bytes(request.value))
        return pb.CompareSecretResponse(header=self._access.header(), equal=equal)

    async def ListSecrets(self, request: pb.ListSecretsRequest, context: Any) -> pb.ListSecretsResponse:
        view = await self._access.settle(request.read, context)
        users = map_users(view, request.namespace)
        found = [
            _to_message(held, users.get((held.record.namespace, held.record.name), {}))
            for held in list_secrets(view, request.namespace)
        ]
        return pb.ListSecretsResponse(header=self._access.header(), secrets=found)

    async def DeleteSecret(self, request: pb.DeleteSecretRequest, context: Any) -> pb.DeleteSecretResponse:
        ref = self._versions.read_ref(request.namespace, request.name)
        revision = await self._versions.delete(ref, request.options, content_of(request), context)
        return pb.DeleteSecretResponse(header=self._access.header(revision))


def _to_message(held: Held, users: dict[str, int]) -> pb.Secret:
    record = held.record
    return pb.Secret(
        namespace=record.namespace,
        name=record.name,
        version=held.newest.number,
        created_at_ms=record.versions[0].created_at_ms,
        updated_at_ms=held.newest.created_at_ms,
        updated_by=held.newest.created_by,
        used_by=[pb.SecretUser(workload=workload, version=version) for workload, version in sorted(users.items())],
        revision=held.mod_revision,
    )
