"""Decide which of the kernel's tracked flows lead nowhere any more.

The kernel chooses a task at a flow's first packet and keeps to it. A UDP client that goes on sending, and a TCP client
that repeats its SYN, would so stay with a task that is gone. Once the flow is forgotten, its next packet chooses anew.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple

from cloudless.core.network.kernel.forwards import Forward, Target
from cloudless.core.network.kernel.host import HostPort


class Flow(NamedTuple):
    """What was sent to `port` of `address` goes to `target`; `steered`: by our rules. `handle` is its identity."""

    address: str
    port: HostPort
    target: Target
    steered: bool
    handle: bytes


def find_outdated_protocols(before: Iterable[Forward], after: Iterable[Forward]) -> set[str]:
    """Return the protocols in which a change may leave stale flows: a target went, or a port got its first one."""
    old, new = _index(before), _index(after)
    lost = {front[1].protocol for front, usable in old.items() if not usable <= new.get(front, frozenset())}
    return lost | {front[1].protocol for front, usable in new.items() if usable and not old.get(front)}


def find_stale(
    flows: Iterable[Flow], forwards: Iterable[Forward], own_addresses: Collection[str], names: Target
) -> list[Flow]:
    """Return the flows to forget. `names` is the name server's address, with the local port that it leads to."""
    index = _index(forwards)

    def is_stale(flow: Flow) -> bool:
        if flow.address == names.address:
            return flow.target.port != names.port
        usable = index.get(("" if flow.address in own_addresses else flow.address, flow.port))
        return flow.target not in usable if usable else flow.steered

    return list(filter(is_stale, flows))


def _index(forwards: Iterable[Forward]) -> dict[tuple[str, HostPort], frozenset[Target]]:
    return {(forward.address, forward.port): forward.usable for forward in forwards}
