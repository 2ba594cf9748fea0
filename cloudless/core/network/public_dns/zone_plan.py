"""Compare a zone with the records that the cluster needs.

New addresses are added before old ones are removed. If the zone is full, outdated addresses are replaced in one step,
and additional names wait for space. Route 53 and RFC 2136 have no error code for a full zone.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Set
from dataclasses import dataclass

from cloudless.core.model import DnsName, DnsZone
from cloudless.core.model.network.dns_zone import FAILING, FOREIGN, MANAGED, PENDING, UNUSED
from cloudless.core.model.node import PUBLIC_ADDRESS_LABEL
from cloudless.core.network.certificates.certificate_catalog import list_issued
from cloudless.core.network.certificates.tls_hosts import map_routed
from cloudless.core.network.public_dns.record_sets import ZONE_FULL, Replacement, ZoneContents, is_challenge
from cloudless.core.network.public_dns.zone_catalog import build_challenge, find_zone
from cloudless.core.state.cluster_view import View

_NO_ADDRESS = (
    f"no proxy node has a public address; run `cloudless node label NODE {PUBLIC_ADDRESS_LABEL}=ADDRESS` for each "
    "node, or add the zone with --private"
)
_ZONE_FULL_MESSAGE = (
    "the zone is full, so the provider accepts no more records; delete unused records or previews, or raise the "
    "zone's record quota"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class ZoneGoal:
    """`unused` names have lost their route but are still updated. `expired` names are deleted."""

    zone: DnsZone
    hosts: Set[str]
    addresses: Set[str]
    has_proxy: bool
    challenges: Mapping[str, Set[str]]
    unused: Set[str]
    expired: Set[str]


def list_hosts(view: View, zone: DnsZone) -> set[str]:
    return {host for host, (namespace, _) in map_routed(view).items() if find_zone(view, host, namespace) == zone}


def map_challenges(view: View, hosts: Set[str]) -> dict[str, set[str]]:
    challenges: dict[str, set[str]] = {}
    for issued in list_issued(view):
        if issued.host in hosts and issued.order and issued.order.token and issued.order.uses_dns:
            name, value = build_challenge(issued.host, issued.order.answer)
            challenges.setdefault(name, set()).add(value)
    return challenges


def plan_transactions(goal: ZoneGoal, contents: ZoneContents) -> dict[str, list[Replacement]]:
    """Return the next transaction for each name that needs one."""
    transactions = {}
    for name in sorted(goal.hosts | {*goal.challenges, *contents.list_owned_names()}):
        adopts = _adopts(goal, name) and bool(goal.addresses)
        if not contents.find_obstacle(name, adopts=adopts):
            wanted = _select_values(goal, contents, name)
            transactions[name] = contents.plan_step(name, wanted, goal.zone.settings.ttl_s, adopts=adopts)
    return {name: steps for name, steps in transactions.items() if steps}


def plan_swaps(goal: ZoneGoal, contents: ZoneContents, errors: Mapping[str, str]) -> dict[str, list[Replacement]]:
    """Return a transaction that needs no free space for each name whose update did not fit into the zone."""
    transactions = {}
    for name in plan_transactions(goal, contents):
        if errors.get(name) == ZONE_FULL:
            wanted = _select_values(goal, contents, name)
            transactions[name] = contents.plan_swap(name, wanted, goal.zone.settings.ttl_s)
    return {name: steps for name, steps in transactions.items() if steps}


def _adopts(goal: ZoneGoal, name: str) -> bool:
    return name in goal.zone.adopting and name in goal.hosts


def _select_values(goal: ZoneGoal, contents: ZoneContents, name: str) -> Set[str]:
    """A name keeps its addresses if there are no others, or if the cluster does not know its route."""
    if is_challenge(name) or name in goal.expired:
        return goal.challenges.get(name, frozenset())
    is_updated = goal.addresses and (name in goal.hosts or name in goal.unused)
    return goal.addresses if is_updated else contents.list_owned_values(name)


def describe_names(goal: ZoneGoal, contents: ZoneContents, errors: Mapping[str, str]) -> Iterator[DnsName]:
    active = goal.hosts | {*goal.challenges, *errors, *filter(contents.is_owned, sorted(goal.unused))}
    for name in sorted({*contents.list_owned_names()} - active):
        yield DnsName(name=name, state=UNUSED, message="its records are no longer updated; you can delete them")
    for name in sorted(active):
        values, state, message = contents.list_owned_values(name), MANAGED, ""
        if errors.get(name) == ZONE_FULL:
            state, message = FAILING, _ZONE_FULL_MESSAGE
        elif name in errors:
            state, message = FAILING, errors[name]
        elif name in goal.unused:
            state, message = UNUSED, "no route has this name, so its records will be deleted"
        elif obstacle := contents.find_obstacle(name, adopts=_adopts(goal, name)):
            state, message = FAILING if contents.is_owned(name) else FOREIGN, obstacle
        elif is_challenge(name):
            pass
        elif not goal.addresses:
            state, message = (FAILING, _NO_ADDRESS) if goal.has_proxy else (PENDING, "no proxy is running")
        elif foreign := sorted(contents.list_values(name) - values):
            state = FOREIGN
            message = f"the cluster did not create the record for {foreign[0]}, and does not withdraw it"
        yield DnsName(name=name, state=state, values=tuple(sorted(values)), message=message)
