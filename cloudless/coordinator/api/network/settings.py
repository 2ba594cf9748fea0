"""NetworkService handlers for the network settings.

The settings cover encryption, address ranges, proxy nodes, load balancers and the ACME server.
"""

from __future__ import annotations

import ssl
from dataclasses import replace
from typing import Any

from cloudless.coordinator.api.state_access import StateAccess, WriteDecision, check_revision, serialize_request
from cloudless.core import feature_gates, keys
from cloudless.core.network.encryption.switching import plan_request
from cloudless.core.network.settings import encryption_of, is_proxy_node, network_of
from cloudless.core.network.settings_validation import check_network, count_services
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import View, feature_level_of, revision_of
from cloudless.core.versions import has_reached
from cloudless.errors import Conflict, FieldViolation, InvalidSpec
from cloudless.rpc import codec
from cloudless.rpc.v1 import network_pb2 as pb
from cloudless.rpc.v1 import objects_pb2

_STRING_FIELDS = ("service_range", "acme_directory", "acme_email", "acme_roots")
_LIST_FIELDS = ("trusted_ranges", "trusted_proxies", "proxy_protocol_from")


class NetworkSettingsHandlers:
    """Handle the settings RPCs of NetworkService on any coordinator."""

    def __init__(self, access: StateAccess) -> None:
        self._access = access

    async def GetNetwork(self, request: pb.GetNetworkRequest, context: Any) -> pb.GetNetworkResponse:
        view = await self._access.read_view(request.read, context)
        return pb.GetNetworkResponse(header=self._access.header(), **_build_response_fields(view))

    async def SetNetwork(self, request: pb.SetNetworkRequest, context: Any) -> pb.SetNetworkResponse:
        content = serialize_request(request)
        written = await self._access.write(request.options, content, lambda view: self._decide(view, request), context)
        return pb.SetNetworkResponse(
            header=self._access.header(written.revision), **_build_response_fields(self._access.view)
        )

    def _decide(self, view: View, request: pb.SetNetworkRequest) -> WriteDecision:
        existing, revision, updates = network_of(view), revision_of(view, keys.NETWORK), _parse_updates(request)
        check_revision(revision, request.options, "the network configuration")
        if request.encryption or request.rotate_keys:
            encryption = plan_request(view, request.encryption, rotate_keys=request.rotate_keys)
            # A stored "off" differs from the default, because it keeps a second node from turning encryption on.
            if encryption != encryption_of(view) or has_reached(feature_level_of(view), feature_gates.SAFE_DEFAULTS):
                updates["encryption"] = encryption
        desired = replace(existing, **updates)
        if problems := check_network(view, existing, desired) or _validate_acme_roots(request.acme_roots):
            raise InvalidSpec(problems)
        if desired == existing:
            return WriteDecision(None, {})
        if desired.service_range != existing.service_range and count_services(view) and not request.readdress:
            raise Conflict(
                "changing the service range gives every service a new address, and running tasks must then be "
                "restarted",
                hint="pass --yes to confirm the address change (or set `readdress` in the API request)",
            )
        changed = "changed " + ", ".join(name for name, value in updates.items() if value != getattr(existing, name))
        puts = (PutRecord(keys.NETWORK, desired), self._access.event("NetworkSet", "cluster", changed))
        precondition = Precondition(keys.NETWORK, revision)
        return WriteDecision(Change(puts=puts, preconditions=(precondition,), reason=f"network: {changed}"), {})


def _parse_updates(request: Any) -> dict[str, Any]:
    updates = {name: getattr(request, name) for name in _STRING_FIELDS if request.HasField(name)}
    for name in _LIST_FIELDS:
        if getattr(request, name) or getattr(request, f"clear_{name}"):
            updates[name] = tuple(dict.fromkeys(getattr(request, name)))
    if request.proxy_labels or request.clear_proxy_labels:
        updates["proxy_labels"] = dict(request.proxy_labels)
    return updates


def _validate_acme_roots(roots: str) -> list[FieldViolation]:
    try:
        if roots:
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=roots)
    except (ssl.SSLError, ValueError, TypeError):  # TypeError is raised for non-ASCII text
        return [FieldViolation("acme_roots", "must contain PEM-encoded certificates")]
    return []


def _build_response_fields(view: View) -> dict[str, Any]:
    settings = network_of(view)
    return {
        "settings": codec.to_message(settings, objects_pb2.NetworkRecord),
        "revision": revision_of(view, keys.NETWORK),
        "proxy_nodes": [name for name, node in sorted(view.nodes.items()) if is_proxy_node(node, settings)],
    }
