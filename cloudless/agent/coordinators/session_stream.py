"""The bidirectional message stream between the agent and one coordinator.

`SessionStream` is the interface between sessions and gRPC, which allows sessions to run over a simulated network.
`grpc_dial` provides the real implementation.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

import grpc
import grpc.aio

from cloudless.adapters.grpc.channel import ChannelOptions, Dialer
from cloudless.adapters.grpc.error_status import from_rpc_error
from cloudless.adapters.http.probes import probe_tcp
from cloudless.agent.config import AgentLimits
from cloudless.core.cluster.seeds.addresses import split_address
from cloudless.core.identity.identity_uri import ANY_COORDINATOR
from cloudless.errors import CloudlessError
from cloudless.rpc.call_cancellation import BidirectionalCall, CallEnded
from cloudless.rpc.v1 import agent_pb2
from cloudless.rpc.v1.agent_pb2_grpc import AgentServiceStub


class StreamBroken(Exception):
    """Raised when the stream ends during a read or write. `refusal` is the coordinator's error, if any."""

    def __init__(self, message: str, refusal: CloudlessError | None = None) -> None:
        self.refusal = refusal
        super().__init__(message)


class SessionStream(Protocol):
    """An open stream to a coordinator. Reads and writes raise StreamBroken after either side has ended the stream."""

    async def write(self, message: agent_pb2.AgentMessage) -> None: ...

    async def read(self) -> agent_pb2.CoordinatorMessage: ...

    def cancel(self) -> None:
        """Cancel the stream immediately, so that no more messages are sent or received."""
        ...

    async def close(self) -> None:
        """Release the resources of a canceled stream. Call `cancel` before this method."""
        ...

    async def probe_tcp(self) -> bool:
        """Return whether the coordinator's host accepts TCP connections, even if the coordinator does not respond."""
        ...


Dial = Callable[[str], SessionStream]
"""Opens a stream to the coordinator at `host:port`. Connection errors are raised by the first read or write."""


def channel_options(limits: AgentLimits) -> ChannelOptions:
    """Return the gRPC channel options for a coordinator session.

    The options detect dead connections quickly, allow only one connection attempt and disable HTTP proxies.
    """
    timeout_ms = int(limits.connect_timeout_max_s * 1000)
    return (
        ("grpc.keepalive_time_ms", 10_000),
        ("grpc.keepalive_timeout_ms", 5_000),
        ("grpc.keepalive_permit_without_calls", 1),
        ("grpc.http2.max_pings_without_data", 0),
        ("grpc.http2.bdp_probe", 0),  # matches the server's setting
        # A session makes one connection attempt that lasts for the whole timeout. Restarting the attempt would lose its
        # position in the coordinator's accept queue. The session pool decides when to retry.
        ("grpc.initial_reconnect_backoff_ms", timeout_ms),
        ("grpc.min_reconnect_backoff_ms", timeout_ms),
        ("grpc.max_reconnect_backoff_ms", timeout_ms),
        ("grpc.enable_http_proxy", 0),
        # A redial must not reuse a connection that another session found to be dead.
        ("grpc.use_local_subchannel_pool", 1),
        ("grpc.max_receive_message_length", limits.message_bytes_max),
        ("grpc.max_send_message_length", limits.message_bytes_max),
    )


def grpc_dial(dialer: Dialer, limits: AgentLimits) -> Dial:
    """Return a function that opens a gRPC stream to the coordinator at a given address."""
    return lambda address: _GrpcStream(address, dialer.open(address, ANY_COORDINATOR, channel_options(limits)))


class _GrpcStream:
    """A SessionStream that uses a dedicated gRPC channel."""

    def __init__(self, address: str, channel: grpc.aio.Channel) -> None:
        self._address = address
        self._channel = channel
        self._call = BidirectionalCall(AgentServiceStub(self._channel).Session())  # type: ignore[no-untyped-call]

    async def write(self, message: agent_pb2.AgentMessage) -> None:
        try:
            await self._call.write(message)
        except grpc.aio.AioRpcError as error:
            raise _to_broken(error) from error
        except CallEnded as error:
            raise StreamBroken(f"the session's stream ended: {error}") from error

    async def read(self) -> agent_pb2.CoordinatorMessage:
        try:
            received: agent_pb2.CoordinatorMessage = await self._call.read()
        except grpc.aio.AioRpcError as error:
            raise _to_broken(error) from error
        except CallEnded as error:
            raise StreamBroken(f"the session's stream ended: {error}") from error
        return received

    def cancel(self) -> None:
        self._call.cancel()

    async def close(self) -> None:
        await self._channel.close()

    async def probe_tcp(self) -> bool:
        try:
            return not await probe_tcp(*split_address(self._address))
        except ValueError:  # gRPC accepts more address formats than `split_address` does
            return False


def _to_broken(error: grpc.aio.AioRpcError) -> StreamBroken:
    return StreamBroken(f"{error.code().name}: {error.details()}", from_rpc_error(error))
