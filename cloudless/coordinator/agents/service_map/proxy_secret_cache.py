"""Cache the encoded secrets that are sent to proxy nodes.

The secrets are built separately from the service map, so that hashing a password never delays an endpoint update.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import NamedTuple

from loguru import logger

from cloudless.coordinator.agents.proxy_secrets import ProxySecretsBuilder, affects_proxy_secrets
from cloudless.core import keys
from cloudless.core.keys import Kind
from cloudless.core.network.console.publication import list_console_nodes
from cloudless.core.network.service_map import ProxySecrets
from cloudless.core.network.settings import is_proxy_node, network_of
from cloudless.core.state import Applied, View
from cloudless.errors import CloudlessError
from cloudless.ports import Clock
from cloudless.rpc.codec import to_message
from cloudless.rpc.v1 import service_map_pb2 as pb

RETRY_S = 1.0
REBUILD_INTERVAL_S = 0.05
_SOURCE_KINDS = frozenset({Kind.WORKLOAD, Kind.SECRET, Kind.ISSUED_CERTIFICATE, Kind.OWN_CERTIFICATE})


class EncodedSecrets(NamedTuple):
    """The serialized secrets of the proxy nodes.

    `unsure` is true if some secrets may be missing because their records cannot be decoded.
    """

    encoded: bytes = b""
    unsure: bool = False


class SecretsSource:
    """Provides the latest proxy secrets.

    Call `run` after the cluster state has been loaded.
    """

    def __init__(self, view: View, builder: ProxySecretsBuilder, clock: Clock) -> None:
        self._view = view
        self._builder = builder
        self._clock = clock
        self._changed = asyncio.Event()
        self._current: EncodedSecrets | None = None
        self._with_console = self._console_only = EncodedSecrets()

    def find_for(self, node_id: str) -> EncodedSecrets | None:
        """Return the certificates and credentials for a node's HTTP proxy, or None if they are not available yet.

        The result is empty unless the node is a proxy node or serves the published console.
        """
        node = self._view.nodes.get(node_id)
        if keys.NETWORK in self._view.quarantined or keys.node_spec(node_id) in self._view.quarantined:
            return None
        is_proxy = node is not None and is_proxy_node(node, network_of(self._view))
        if all(console_node.id != node_id for console_node in list_console_nodes(self._view)):
            return self._current if is_proxy else EncodedSecrets()
        if self._current is None:
            return None
        return self._with_console if is_proxy else self._console_only

    def on_applied(self, applied: Applied) -> None:
        repaired = self._current is not None and self._current.unsure and not self._has_unreadable_records()
        if repaired or None in applied.kinds or any(map(affects_proxy_secrets, applied.transitions)):
            self._current = None
            self._changed.set()

    async def run(self, on_built: Callable[[], None]) -> None:
        while True:
            self._current = None
            self._changed.clear()
            try:
                built = await self._builder.build(self._view)
                console = self._builder.build_console(self._view)
            except CloudlessError as error:
                logger.debug(
                    "cannot update the secrets that are sent to the ingress proxies, so the proxies keep their "
                    "current secrets: {}",
                    error,
                )
                await self._clock.sleep(RETRY_S)
                continue
            if not self._changed.is_set():
                self._current = self._encode(built)
                self._with_console = self._encode(replace(built, console=console)) if console else self._current
                self._console_only = self._encode(ProxySecrets(challenges=built.challenges, console=console))
                on_built()
            await self._clock.sleep(REBUILD_INTERVAL_S)
            await self._changed.wait()

    def _encode(self, secrets: ProxySecrets) -> EncodedSecrets:
        encoded = to_message(secrets, pb.ProxySecrets).SerializeToString(deterministic=True)
        return EncodedSecrets(encoded, self._has_unreadable_records())

    def _has_unreadable_records(self) -> bool:
        return any(parsed and parsed.kind in _SOURCE_KINDS for parsed in map(keys.parse, self._view.quarantined))
