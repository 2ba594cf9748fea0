"""Refuse a host, port or alias that another workload has.

::

    a host, with the wildcard that covers it    belongs to one namespace
    a host and path                             has one workload, and a host one `tls`
    a published port                            has one workload, and is nobody's hostPort
    a hostPort                                  is not needed by cloudless on the workload's nodes (`host_ports`)
    the ports 80 and 443 of TCP                 are published, or the cluster has routes
    an alias                                    is no other name or alias of the namespace

Claims are read from the workloads, so nothing has to be released: they end with a change, or the order to delete. Who
makes a new one writes the key `keys.CLAIMS` and relies on it, so that of two at the same time one is decided again.
Only new claims are judged: what a workload has never keeps it from being changed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from enum import Enum
from itertools import chain, islice
from typing import NamedTuple

from cloudless.core import keys
from cloudless.core.exposure.host_ports import Changes, changes_host_ports, require_free_host_ports
from cloudless.core.exposure.reserved_ports import PROXY_PORTS, map_reserved_ports
from cloudless.core.membership.records import revision_of
from cloudless.core.model import ClaimsMark, WorkloadRecord, WorkloadSpec
from cloudless.core.network.settings import LEVEL
from cloudless.core.orchestration.revisions import find_revision, is_settled
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.view import View, feature_level_of
from cloudless.core.text.qualified import qualified
from cloudless.core.text.urls import wildcard_of
from cloudless.core.versions import has_reached
from cloudless.errors import Conflict

TOLD_MAX = 5


class Field(Enum):
    """Where a manifest makes a claim."""

    NAME = "metadata.name"
    ALIAS = "spec.aliases"
    HOST_PORT = "spec.ports[].hostPort"
    PUBLISH = "spec.ports[].publish"
    ROUTE = "spec.ingress"


class Claim(NamedTuple):
    """`subject` is a name, a port like "53/udp", or a host, which has `paths` and `tls`."""

    field: Field
    subject: str
    paths: tuple[str, ...] = ()
    tls: str = ""


_Holders = dict[str, list[tuple[Claim, WorkloadRecord]]]
_ANY_ROUTE = "any route"
_OTHER_CLAIM = "choose another one; to move it between workloads, change both in one apply"
_OTHER_NUMBER = "publish another number, such as {}; containerPort, and so the port within the cluster, can stay"
_ROUTE_INSTEAD = "give the workload a route (spec.ingress) instead, publish another number, or remove all routes"
_UNPUBLISH = "let that workload publish another number, or give it a route instead; one apply can change both"


def claiming(view: View, change: Change, workloads: Changes, may_see: Callable[[str], bool]) -> Change:
    """Return the change so that nobody makes the same claims meanwhile. Raises Conflict for those that others have.

    Their holder is named if the caller `may_see` its namespace.
    """
    has_claims = has_reached(feature_level_of(view), LEVEL)
    new = list(_list_new(workloads)) if has_claims else []
    moves_ports = changes_host_ports(workloads)
    if moves_ports or any(claim.field is Field.ROUTE for claim, _ in new):
        require_free_host_ports(view, workloads, lambda holder: _name_holder(holder, may_see))
    if not new and not (has_claims and moves_ports):
        return change
    seen = Precondition(keys.CLAIMS, revision_of(view, keys.CLAIMS))
    # Most workloads bring only their names. These write no mark, and so do not wait for each other.
    if not moves_ports and all(claim.field is Field.NAME for claim, _ in new):
        aliased = [one.record for one in view.aliased.values()] if seen.mod_revision else []
        _require_free(view, new, _map_holders(view, aliased, workloads), may_see)
        return replace(change, preconditions=(*change.preconditions, seen))
    _require_free(view, new, _map_holders(view, [one.record for one in view.workloads.values()], workloads), may_see)
    unnamed = (_as_seen(view, record.namespace, claim.subject) for claim, record in new if claim.field is Field.ALIAS)
    return replace(
        change,
        puts=(*change.puts, PutRecord(keys.CLAIMS, ClaimsMark())),
        preconditions=tuple(dict.fromkeys((*change.preconditions, seen, *unnamed))),
    )


def list_claims(spec: WorkloadSpec) -> Iterator[Claim]:
    """Yield what a specification claims."""
    published = {one.name: one.published for one in spec.service.ports}
    for port in spec.ports:
        for field, number in ((Field.HOST_PORT, port.host_port), (Field.PUBLISH, published.get(port.name))):
            if number:
                yield Claim(field, f"{number}/{port.protocol.value}")
    for alias in spec.service.aliases:
        yield Claim(Field.ALIAS, alias)
    for route in spec.service.routes:
        yield from (Claim(Field.ROUTE, host, route.prefixes, route.tls.value) for host in route.hosts)


def _list_new(workloads: Changes) -> Iterator[tuple[Claim, WorkloadRecord]]:
    for before, after in workloads:
        if before is None:
            yield Claim(Field.NAME, after.name), after
        had = set(list_claims(before.spec) if before else ())
        yield from ((claim, after) for claim in list_claims(after.spec) if claim not in had)


def _list_held(view: View, record: WorkloadRecord) -> Iterator[Claim]:
    """Yield a workload's claims, with the host ports that the leader may put back when its rollout fails."""
    yield Claim(Field.NAME, record.name)
    yield from list_claims(record.spec)
    for generation in record.history if record.history and not is_settled(view, record) else ():
        if kept := find_revision(view, record, generation):
            yield from (claim for claim in list_claims(kept.spec) if claim.field is Field.HOST_PORT)


def _map_holders(view: View, stored: list[WorkloadRecord], workloads: Changes) -> _Holders:
    """Return by subject who has it after the change, so that one apply can hand it from one workload to another."""
    records = {(one.namespace, one.name): one for one in (*stored, *(after for _, after in workloads))}
    holders: _Holders = {}
    for record in records.values():
        for claim in () if record.deleted_at_ms else _list_held(view, record):
            holders.setdefault(claim.subject, []).append((claim, record))
            if claim.field is Field.ROUTE:
                holders.setdefault(f"below {wildcard_of(claim.subject)}", []).append((claim, record))
                holders.setdefault(_ANY_ROUTE, [(claim, record)])
    return holders


def _require_free(
    view: View, new: list[tuple[Claim, WorkloadRecord]], holders: _Holders, may_see: Callable[[str], bool]
) -> None:
    reserved = map_reserved_ports(view) if any(claim.field is Field.PUBLISH for claim, _ in new) else {}
    problems: dict[str, str] = {}
    for claim, record in new:
        refusals = chain(
            _list_reserved(claim, reserved),
            _list_proxy_rivals(claim, holders, may_see),
            ((why, _OTHER_CLAIM) for why in _list_collisions(claim, record, holders, may_see)),
        )
        for why, cure in islice(refusals, 1):
            problems[f"workload {qualified(record.namespace, record.name)}: {claim.field.value}: {why}"] = cure
        if len(problems) == TOLD_MAX:
            break
    if problems:
        raise Conflict("; ".join(problems), hint="; ".join(dict.fromkeys(problems.values())))


def _list_reserved(claim: Claim, reserved: dict[str, str]) -> Iterator[tuple[str, str]]:
    """Yield why cloudless keeps a port for itself, with the cure."""
    if claim.field is Field.PUBLISH and claim.subject in reserved:
        other = 10_000 + int(claim.subject.partition("/")[0]) % 10_000
        yield f"cloudless itself uses {claim.subject}: it is {reserved[claim.subject]}", _OTHER_NUMBER.format(other)


def _list_proxy_rivals(claim: Claim, holders: _Holders, may_see: Callable[[str], bool]) -> Iterator[tuple[str, str]]:
    """Yield why a route and a published port of the proxy's exclude each other, even of one workload, with the cure."""
    if claim.field is Field.PUBLISH and claim.subject in PROXY_PORTS:
        for _, holder in holders.get(_ANY_ROUTE, ()):
            yield f"the proxy needs {claim.subject} for the routes of {_name_holder(holder, may_see)}", _ROUTE_INSTEAD
    for port in PROXY_PORTS if claim.field is Field.ROUTE else ():
        for holder in (holder for other, holder in holders.get(port, ()) if other.field is Field.PUBLISH):
            yield (
                f"routes need {port} for the proxy, but it is published by {_name_holder(holder, may_see)}",
                _UNPUBLISH,
            )


def _name_holder(holder: WorkloadRecord, may_see: Callable[[str], bool]) -> str:
    named = f"workload {holder.namespace}/{holder.name}"
    return named if may_see(holder.namespace) else "a workload that you may not see"


def _list_collisions(
    claim: Claim, record: WorkloadRecord, holders: _Holders, may_see: Callable[[str], bool]
) -> Iterator[str]:
    for subject in (claim.subject, wildcard_of(claim.subject), f"below {claim.subject}"):
        for other, holder in holders.get(subject, ()):
            same_namespace = holder.namespace == record.namespace
            if not (same_namespace and holder.name == record.name) and (why := _judge(claim, other, same_namespace)):
                yield f"{why} {_name_holder(holder, may_see)}"


def _judge(claim: Claim, other: Claim, same_namespace: bool) -> str:
    """Return why two workloads cannot have these claims, up to the name of the other one; "" if they can."""
    match claim.field, other.field:
        case Field.NAME | Field.ALIAS, Field.ALIAS if same_namespace:
            return f"{claim.subject} is an alias of"
        case Field.ALIAS, Field.NAME if same_namespace:
            return f"{claim.subject} is the name of"
        case Field.PUBLISH | Field.HOST_PORT, Field.PUBLISH:
            return f"{claim.subject} is published by"
        case Field.PUBLISH, Field.HOST_PORT:
            return f"{claim.subject} is a hostPort of"
        case Field.ROUTE, Field.ROUTE if not same_namespace:
            overlap = "" if claim.subject == other.subject else " overlaps a host that"
            return f"{claim.subject}{overlap} belongs to another namespace, that of"
        case Field.ROUTE, Field.ROUTE if claim.subject == other.subject:
            if shared := [path for path in claim.paths if path in other.paths]:
                return f"{claim.subject}{shared[0]} is routed to"
            if claim.tls != other.tls:
                return f"{claim.subject} has one certificate, so tls must be {other.tls} as in"
    return ""


def _as_seen(view: View, namespace: str, name: str) -> Precondition:
    held = view.workloads.get((namespace, name))
    return Precondition(keys.workload(namespace, name), held.mod_revision if held is not None else 0)
