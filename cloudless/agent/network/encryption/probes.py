"""Exchange probes through the tunnel. Heartbeats bypass the tunnel, and therefore do not show whether it works.

Each node sends a small and a full-size datagram to every online peer, and reports which of theirs it has received. Time
is counted in ticks, so that a pause of this agent does not count as a fault.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from cloudless.adapters.nftables.wireguard.interface import PeerState
from cloudless.core.network.encryption.tunnel_plan import TunnelPeer
from cloudless.core.network.encryption.tunnel_status import BLOCKED, FILTERED, NO_KEY, TOO_LARGE
from cloudless.core.network.port_ranges import PROBE_PORT

PERIOD_TICKS = 3
RECENT_TICKS = 10
READS_MAX = 4096
_HEADER_BYTES = 28
_SESSION_S = 180
_SO_RCVBUFFORCE = 33


@dataclass(slots=True)
class _History:
    """The ticks at which a full-size probe, any probe and any WireGuard packet last arrived."""

    full_size: int
    probe: int = -RECENT_TICKS
    packet: int = -RECENT_TICKS
    received_bytes: int = 0
    is_confirmed: bool = False


class Prober:
    def __init__(self) -> None:
        self._socket: socket.socket | None = None
        self._histories: dict[TunnelPeer, _History] = {}
        self._tick = 0
        self._mtu = 0
        self._public_key = ""

    def set_peers(self, peers: Sequence[TunnelPeer], mtu: int, public_key: str) -> None:
        """Start probing the peers. A new key on either side resets the results. Raises OSError."""
        known = self._histories if public_key == self._public_key else {}
        self._histories = {peer: known.get(peer) or _History(self._tick) for peer in peers}
        self._mtu, self._public_key = mtu, public_key
        if peers and self._socket is None:
            self._socket = _bind()
        for peer in self._histories.keys() - known.keys():  # This starts the handshake.
            self._send(peer)

    def record_counters(self, states: Mapping[str, PeerState]) -> None:
        for peer, history in self._histories.items():
            if (state := states.get(peer.public_key)) and state.received_bytes != history.received_bytes:
                history.received_bytes = state.received_bytes
                if time.time() - state.handshake_at_s < _SESSION_S:
                    history.packet = self._tick

    def tick(self) -> None:
        self._tick += 1
        for peer, history in self._histories.items():
            if not history.is_confirmed or self._tick % PERIOD_TICKS == 0:
                self._send(peer)
        by_address = {peer.address: history for peer, history in self._histories.items()}
        with suppress(OSError):
            for _ in range(READS_MAX):
                if self._socket is None:
                    break
                payload, (address, _) = self._socket.recvfrom(1)
                if (sender := by_address.get(address)) is not None:
                    sender.probe = self._tick
                    if payload:
                        sender.full_size, sender.is_confirmed = self._tick, True

    def list_connected(self, timeout_ticks: int) -> tuple[str, ...]:
        faults = self.find_faults(timeout_ticks)
        return tuple(peer.id for peer, seen in self._histories.items() if seen.is_confirmed and peer.id not in faults)

    def find_faults(self, timeout_ticks: int) -> dict[str, str]:
        overdue = (peer for peer, seen in self._histories.items() if self._tick - seen.full_size >= timeout_ticks)
        return {peer.id: self._find_cause(peer) for peer in overdue}

    def close(self) -> None:
        self._histories = {}
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _find_cause(self, peer: TunnelPeer) -> str:
        history = self._histories[peer]
        if not peer.public_key:
            return NO_KEY
        if self._tick - history.probe < RECENT_TICKS:
            return TOO_LARGE
        return FILTERED if self._tick - history.packet < RECENT_TICKS else BLOCKED

    def _send(self, peer: TunnelPeer) -> None:
        for size_bytes in (0, self._mtu - _HEADER_BYTES):
            with suppress(OSError):
                if self._socket is not None:
                    self._socket.sendto(bytes(size_bytes), (peer.address, PROBE_PORT))


def _bind() -> socket.socket:
    sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    with suppress(OSError):  # The default buffer holds the probes of about 70 nodes.
        sock.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 2 << 20)
    try:
        sock.bind(("0.0.0.0", PROBE_PORT))
    except OSError as error:
        sock.close()
        raise OSError(f"cannot listen on UDP port {PROBE_PORT}: {error.strerror}") from error
    return sock
