"""Give each workload with ports one address of the service range, and keep it for as long as the workload lives.

The search for a free address begins at a hash of the workload's name. So a workload nearly always gets its former one
when it is made again, also in a cluster restored from a backup that did not have it yet. A released address rests
before another workload gets it, for clients remember addresses; only a range without any other ends the rest early.
"""

from __future__ import annotations

import hashlib
from collections.abc import Container, Iterator
from dataclasses import replace
from ipaddress import IPv4Address, IPv4Network
from typing import NamedTuple

from cloudless.core import keys
from cloudless.core.keys import Kind
from cloudless.core.model import ServiceAddress
from cloudless.core.network.settings import LEVEL, network_of
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.view import View, feature_level_of
from cloudless.core.tasks.discovered_ports import has_ports
from cloudless.core.versions import has_reached

REST_MS = 3_600_000

Ref = tuple[str, str]


class AddressPlan(NamedTuple):
    """What to write, and the workloads for which the range has no address."""

    changes: tuple[Change, ...] = ()
    left_out: tuple[Ref, ...] = ()


def find_address(view: View, namespace: str, name: str) -> str:
    """Return the workload's address, "" if it has none."""
    entry = view.held(Kind.SERVICE_ADDRESS).get((namespace, name))
    record = entry.record if entry else None
    return record.address if isinstance(record, ServiceAddress) and not record.released_at_ms else ""


def name_server_of(service_range: str) -> str:
    """Return the range's first host address, "" if it is no range."""
    pool = _pool_of(service_range)
    return str(IPv4Address(pool.start - 1)) if pool else ""


def plan_addresses(view: View, now_ms: int) -> AddressPlan:
    """Plan an address for each workload that lacks one within the range, and the end of those that are not needed."""
    pool = _pool_of(network_of(view).service_range)
    if not pool or keys.NETWORK in view.quarantined or not has_reached(feature_level_of(view), LEVEL):
        return AddressPlan()
    held = _list_held(view)
    taken = {number: record for record in reversed(held) if (number := _number_of(record.address)) in pool}
    sound = {(record.namespace, record.name) for record in taken.values()}
    lacking = sorted(ref for ref in view.workloads if ref not in sound and _needs_address(view, *ref))
    room = len(pool) - len(taken)
    given = _plan_new(view, lacking[:room], pool, set(taken))
    # Whoever gets no address now gets one of these by the next plan.
    resting = (one for one in taken.values() if not _needs_address(view, one.namespace, one.name))
    ended = sorted(resting, key=lambda one: one.released_at_ms or now_ms)[: len(lacking[room:])]
    settled = {*lacking[:room], *((record.namespace, record.name) for record in ended)}
    kept = (
        _plan_held(view, record, now_ms) if (record.namespace, record.name) in sound else _delete(view, record)
        for record in held
        if (record.namespace, record.name) not in settled
    )
    changes = (*given, *(_delete(view, record) for record in ended), *filter(None, kept))
    return AddressPlan(changes, tuple(lacking[room + len(ended) :]))


def _list_held(view: View) -> list[ServiceAddress]:
    """Return the records, oldest first: should two have one address, the older keeps it."""
    entries = sorted(view.held(Kind.SERVICE_ADDRESS).values(), key=lambda entry: (entry.mod_revision, entry.key))
    return [entry.record for entry in entries if isinstance(entry.record, ServiceAddress)]


def _needs_address(view: View, namespace: str, name: str) -> bool:
    workload = view.workloads.get((namespace, name))
    return has_ports(workload.record.spec) if workload else keys.workload(namespace, name) in view.quarantined


def _plan_new(view: View, refs: list[Ref], pool: range, taken: set[int]) -> Iterator[Change]:
    for namespace, name in refs:
        number = _choose(f"{namespace}/{name}", pool, taken)
        taken.add(number)
        yield _put(view, ServiceAddress(namespace=namespace, name=name, address=str(IPv4Address(number))))


def _choose(name: str, pool: range, taken: Container[int]) -> int:
    first = int.from_bytes(hashlib.blake2b(name.encode(), digest_size=8).digest())
    numbers = (pool[(first + step) % len(pool)] for step in range(len(pool)))
    return next(number for number in numbers if number not in taken)


def _plan_held(view: View, record: ServiceAddress, now_ms: int) -> Change | None:
    if _needs_address(view, record.namespace, record.name):
        return _put(view, replace(record, released_at_ms=0)) if record.released_at_ms else None
    if not record.released_at_ms:
        return _put(view, replace(record, released_at_ms=now_ms))
    return _delete(view, record) if abs(now_ms - record.released_at_ms) >= REST_MS else None


def _put(view: View, record: ServiceAddress) -> Change:
    unchanged = _unchanged(view, record)
    verb = "releases" if record.released_at_ms else "has"
    reason = f"workload {record.namespace}/{record.name} {verb} the address {record.address}"
    return Change(puts=(PutRecord(unchanged.key, record),), preconditions=(unchanged,), reason=reason)


def _delete(view: View, record: ServiceAddress) -> Change:
    unchanged = _unchanged(view, record)
    return Change(deletes=(unchanged.key,), preconditions=(unchanged,), reason=f"address {record.address} is free")


def _unchanged(view: View, record: ServiceAddress) -> Precondition:
    key = keys.service_address(record.namespace, record.name)
    held = view.held(Kind.SERVICE_ADDRESS).get((record.namespace, record.name)) or view.quarantined.get(key)
    return Precondition(key, held.mod_revision if held else 0)


def _pool_of(service_range: str) -> range:
    """Return the addresses that workloads may have, as numbers: all of hosts but the name server's."""
    try:
        network = IPv4Network(service_range)
    except ValueError:
        return range(0)
    return range(int(network.network_address) + 2, int(network.broadcast_address))


def _number_of(address: str) -> int:
    try:
        return int(IPv4Address(address))
    except ValueError:
        return 0
