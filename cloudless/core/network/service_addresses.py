"""Allocate a stable address from the service range to each workload that has ports.

A workload keeps its address for as long as it exists. The search for a free address starts at a hash of the workload's
name. A recreated workload therefore nearly always gets its previous address, even in a cluster restored from a backup
that predates the workload. Clients cache addresses, so a released address is not reused until a cooldown has passed.
The cooldown ends early only if the range has no other free address.
"""

from __future__ import annotations

import hashlib
from collections.abc import Container, Iterator
from dataclasses import replace
from ipaddress import IPv4Address, IPv4Network
from typing import TYPE_CHECKING, NamedTuple

from cloudless.core import keys
from cloudless.core.model import ServiceAddress
from cloudless.core.network.settings import network_of
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.tasks.discovered_ports import has_ports

if TYPE_CHECKING:
    from cloudless.core.state.cluster_view import View

REUSE_COOLDOWN_MS = 3_600_000

Ref = tuple[str, str]


class AddressPlan(NamedTuple):
    """The changes to write, and the workloads that get no address because the range is full."""

    changes: tuple[Change, ...] = ()
    left_out: tuple[Ref, ...] = ()


def find_address(view: View, namespace: str, name: str) -> str:
    """Return the workload's service address, or "" if it has none."""
    entry = view.entries_of(ServiceAddress).get((namespace, name))
    return entry.record.address if entry is not None and not entry.record.released_at_ms else ""


def name_server_of(service_range: str) -> str:
    """Return the IP address of the cluster's DNS server. This is the first host address of the service range, or "" if
    the range is invalid.
    """
    pool = _pool_of(service_range)
    return str(IPv4Address(pool.start - 1)) if pool else ""


def plan_addresses(view: View, now_ms: int) -> AddressPlan:
    """Plan address allocations and releases for all workloads.

    Each workload that needs an address and has none within the service range gets a new address.
    """
    pool = _pool_of(network_of(view).service_range)
    if not pool or keys.NETWORK in view.quarantined:
        return AddressPlan()
    records = _list_records(view)
    taken = {number: record for record in reversed(records) if (number := _number_of(record.address)) in pool}
    allocated = {(record.namespace, record.name) for record in taken.values()}
    lacking = sorted(ref for ref in view.workloads if ref not in allocated and _needs_address(view, *ref))
    free_count = len(pool) - len(taken)
    allocations = _plan_new(view, lacking[:free_count], pool, set(taken))
    # Free released addresses early, so that the next plan can give them to the workloads that get none now.
    released = (record for record in taken.values() if not _needs_address(view, record.namespace, record.name))
    reclaimed = sorted(released, key=lambda record: record.released_at_ms or now_ms)[: len(lacking[free_count:])]
    handled = {*lacking[:free_count], *((record.namespace, record.name) for record in reclaimed)}
    updates = (
        _plan_existing(view, record, now_ms) if (record.namespace, record.name) in allocated else _delete(view, record)
        for record in records
        if (record.namespace, record.name) not in handled
    )
    changes = (*allocations, *(_delete(view, record) for record in reclaimed), *filter(None, updates))
    return AddressPlan(changes, tuple(lacking[free_count + len(reclaimed) :]))


def _list_records(view: View) -> list[ServiceAddress]:
    """Return the service address records, oldest first.

    If two records have the same address, the older record keeps it.
    """
    entries = sorted(view.entries_of(ServiceAddress).values(), key=lambda entry: (entry.mod_revision, entry.key))
    return [entry.record for entry in entries]


def _needs_address(view: View, namespace: str, name: str) -> bool:
    workload = view.workloads.get((namespace, name))
    return has_ports(workload.record.spec) if workload else keys.workload(namespace, name) in view.quarantined


def _plan_new(view: View, refs: list[Ref], pool: range, taken: set[int]) -> Iterator[Change]:
    for namespace, name in refs:
        number = _choose_address(f"{namespace}/{name}", pool, taken)
        taken.add(number)
        yield _put(view, ServiceAddress(namespace=namespace, name=name, address=str(IPv4Address(number))))


def _choose_address(name: str, pool: range, taken: Container[int]) -> int:
    first = int.from_bytes(hashlib.blake2b(name.encode(), digest_size=8).digest())
    numbers = (pool[(first + step) % len(pool)] for step in range(len(pool)))
    return next(number for number in numbers if number not in taken)


def _plan_existing(view: View, record: ServiceAddress, now_ms: int) -> Change | None:
    if _needs_address(view, record.namespace, record.name):
        return _put(view, replace(record, released_at_ms=0)) if record.released_at_ms else None
    if not record.released_at_ms:
        return _put(view, replace(record, released_at_ms=now_ms))
    return _delete(view, record) if abs(now_ms - record.released_at_ms) >= REUSE_COOLDOWN_MS else None


def _put(view: View, record: ServiceAddress) -> Change:
    unchanged = _unchanged(view, record)
    workload = f"{record.namespace}/{record.name}"
    reason = (
        f"release the service address {record.address} of workload {workload}"
        if record.released_at_ms
        else f"workload {workload} has the address {record.address}"
    )
    return Change(puts=(PutRecord(unchanged.key, record),), preconditions=(unchanged,), reason=reason)


def _delete(view: View, record: ServiceAddress) -> Change:
    unchanged = _unchanged(view, record)
    return Change(deletes=(unchanged.key,), preconditions=(unchanged,), reason=f"address {record.address} is free")


def _unchanged(view: View, record: ServiceAddress) -> Precondition:
    key = keys.service_address(record.namespace, record.name)
    existing = view.entries_of(ServiceAddress).get((record.namespace, record.name)) or view.quarantined.get(key)
    return Precondition(key, existing.mod_revision if existing else 0)


def _pool_of(service_range: str) -> range:
    """Return the service IP addresses that can be allocated to workloads, as integers.

    These are all host addresses of the range except the name server's address.
    """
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
