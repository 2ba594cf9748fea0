"""IdentityService handlers that rotate the cluster key and distribute the key to coordinators."""

from __future__ import annotations

from typing import Any, Protocol

from loguru import logger

from cloudless.coordinator.api.state_access import StateAccess, WriteDecision, serialize_request, with_puts
from cloudless.coordinator.identity.caller import find_current_caller
from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.core.identity.authorization import Forbidden, authenticate
from cloudless.core.identity.ca_rotation import get_issuing
from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.core.identity.key_rotation import (
    check_members_trusted,
    find_coordinators_without_key,
    find_key_rotation,
    plan_key_rotation_start,
    required_keys,
)
from cloudless.core.model import AuthorityPurpose
from cloudless.core.state import View
from cloudless.errors import CloudlessError, Denied, NotFound, Unauthenticated, Unavailable
from cloudless.rpc.v1 import common_pb2, objects_pb2
from cloudless.rpc.v1 import identity_pb2 as pb


class MemberNames(Protocol):
    """A cached set of etcd member names. `refresh` reloads the names from etcd."""

    def names(self) -> frozenset[str]: ...

    async def refresh(self) -> None: ...


class ClusterKeyHandlers:
    """Handle the cluster key RPCs of IdentityService."""

    def __init__(self, access: StateAccess, issuer: Issuer, members: MemberNames) -> None:
        self._access = access
        self._issuer = issuer
        self._members = members

    async def RotateClusterKey(self, request: pb.RotateClusterKeyRequest, context: Any) -> pb.RotateClusterKeyResponse:
        await self._members.refresh()

        def decide(view: View) -> WriteDecision:
            check_members_trusted(view, self._members.names())
            change = plan_key_rotation_start(view, self._access.clock.wall_ms())
            return WriteDecision(
                with_puts(change, self._access.event("TrustChanged", "cluster/pki", change.reason)), {}
            )

        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return pb.RotateClusterKeyResponse(header=self._access.header(written.revision))

    async def GetClusterKey(self, request: pb.GetClusterKeyRequest, context: Any) -> pb.GetClusterKeyResponse:
        view = await self._access.read_view(request.read, context)
        rotation = find_key_rotation(view)
        response = pb.GetClusterKeyResponse(header=self._access.header(), in_use=_find_active_key_name(view))
        if rotation is not None:
            response.phase = getattr(objects_pb2, f"KEY_PHASE_{rotation.phase.name}")
            response.phase_since_ms = rotation.phase_since_ms
            response.key = rotation.key
            response.awaited.extend(find_coordinators_without_key(view, {*self._members.names(), *view.coordinators}))
        return response

    async def FetchClusterKey(self, request: pb.FetchClusterKeyRequest, context: Any) -> pb.FetchClusterKeyResponse:
        """Return the requested cluster encryption key if the caller is a registered coordinator.

        The cluster state must refer to the key, and the caller must be registered in the latest state. While no
        coordinator is registered, the authorizer admits coordinators based on their certificates alone. That is not
        sufficient for this call.
        """
        presence = find_current_caller()
        if presence is None or presence.peer is None:
            raise Unauthenticated("reading the cluster key requires a coordinator certificate")
        view = await self._access.read_view(common_pb2.ReadOptions(), context)
        identity = presence.peer.identity
        registered = view.identities.get((IdentityKind.COORDINATOR.value, identity.name))
        caller = authenticate(
            identity, self._issuer.cluster_id, registered.record if registered else None, presence.peer.key_hash
        )
        if isinstance(caller, Forbidden) or identity.kind is not IdentityKind.COORDINATOR:
            raise Denied(f"access to the cluster key is denied: {identity.subject} is not a registered coordinator")
        if request.handover:
            return pb.FetchClusterKeyResponse(handover=self._issuer.build_handover())
        if request.name not in required_keys(view):
            raise NotFound("the requested cluster key is not in use")
        key = self._issuer.find_key(request.name)
        if key is None:
            raise Unavailable(
                f"this coordinator does not have the cluster key {request.name}", hint="use another coordinator"
            )
        logger.info("sending cluster key {} to caller {}", key.name, identity.subject)
        return pb.FetchClusterKeyResponse(cluster_key=key.raw)


def _find_active_key_name(view: View) -> str:
    try:
        return get_issuing(view, AuthorityPurpose.CLUSTER).sealed_with
    except CloudlessError:
        return ""
