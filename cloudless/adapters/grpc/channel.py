"""Create gRPC channels between cloudless processes.

The channels detect dead peers quickly, reconnect quickly and ignore proxies. With credentials, they use mutual TLS. A
server is verified by the role name in its certificate (`coordinator.cloudless`), never by the dialed address, because
all addresses may change. A channel keeps the credentials that it was opened with, so long-lived clients must open a new
channel after a certificate renewal.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import grpc
import grpc.aio

from cloudless.core.cluster.seeds.addresses import is_ip, split_address
from cloudless.core.identity.identity_uri import ANY_COORDINATOR

if TYPE_CHECKING:
    from cloudless.ports import Credentials, CredentialSource

MESSAGE_BYTES_MAX = 16 << 20
DRAIN_S = 10.0
"""How long calls may continue on a channel whose credentials have been replaced."""

ChannelOptions = tuple[tuple[str, Any], ...]

CHANNEL_OPTIONS: ChannelOptions = (
    ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
    ("grpc.max_send_message_length", MESSAGE_BYTES_MAX),
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 5_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.initial_reconnect_backoff_ms", 100),
    # The connect timeout. It allows for several TLS round trips to a busy host over a slow link.
    ("grpc.min_reconnect_backoff_ms", 2_000),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    ("grpc.enable_http_proxy", 0),
    ("grpc.use_local_subchannel_pool", 1),
)


@dataclass(frozen=True, slots=True)
class Dialer:
    """Open gRPC channels with the current credentials.

    Without a credential source, the channels are neither encrypted nor authenticated.
    """

    credentials: CredentialSource | None = None

    def open(
        self, address: str, name: str = ANY_COORDINATOR, options: ChannelOptions = CHANNEL_OPTIONS
    ) -> grpc.aio.Channel:
        """Open a gRPC channel to `address`. The server's certificate must be valid for `name`.

        The channel connects on first use. The caller must close it.
        """
        return _open(address, self.credentials() if self.credentials else None, name, options)


INSECURE = Dialer()


class RenewingChannel:
    """A channel to a single server that is reopened whenever the credentials are renewed.

    Without this, a process that outlives its certificate could not reconnect after losing a connection. Calls on the
    old channel have `DRAIN_S` to finish. Use an instance from only one event loop, and close it afterwards.
    """

    def __init__(self, dialler: Dialer, address: str, options: ChannelOptions = CHANNEL_OPTIONS) -> None:
        self._dialler = dialler
        self._address = address
        self._options = options
        self._channel: grpc.aio.Channel | None = None
        self._active_credentials: Credentials | None = None
        self._draining: set[asyncio.Task[None]] = set()

    def get(self) -> grpc.aio.Channel:
        """Return the gRPC channel to use for the next RPC. Errors from the credential source are propagated."""
        credentials = self._dialler.credentials() if self._dialler.credentials else None
        if self._channel is None or credentials is not self._active_credentials:
            old = self._channel
            self._active_credentials = credentials
            self._channel = _open(self._address, credentials, ANY_COORDINATOR, self._options)
            if old is not None:
                self._drain(old)
        return self._channel

    async def close(self) -> None:
        for draining in tuple(self._draining):
            draining.cancel()
        await asyncio.gather(*self._draining, return_exceptions=True)
        if self._channel is not None:
            await self._channel.close()

    def _drain(self, old: grpc.aio.Channel) -> None:
        draining = asyncio.create_task(old.close(DRAIN_S), name="old-channel")
        self._draining.add(draining)
        draining.add_done_callback(self._draining.discard)


def _open(address: str, credentials: Credentials | None, name: str, options: ChannelOptions) -> grpc.aio.Channel:
    if credentials is None:
        return grpc.aio.insecure_channel(to_grpc_target(address), options=options)
    return grpc.aio.secure_channel(
        to_grpc_target(address), to_channel_credentials(credentials), options=(*options, *server_name_options(name))
    )


def to_grpc_target(address: str) -> str:
    """Convert an address to a gRPC target. An IP address gets a scheme that prevents a DNS lookup."""
    try:
        host, port = split_address(address)
    except ValueError:
        return address
    if not is_ip(host):
        return address
    return f"ipv6:[{host}]:{port}" if ":" in host else f"ipv4:{host}:{port}"


def to_channel_credentials(credentials: Credentials) -> grpc.ChannelCredentials:
    """Convert client credentials to gRPC channel credentials."""
    return grpc.ssl_channel_credentials(credentials.roots_pem, credentials.key_pem, credentials.chain_pem)


def server_name_options(name: str) -> ChannelOptions:
    """Return the channel options that verify the server's certificate against `name`."""
    return (("grpc.ssl_target_name_override", name),)
