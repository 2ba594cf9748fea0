"""Reject a host name, port or alias that another workload already uses.

::

    a host and the wildcard that covers it    belong to one namespace
    the host `*` (any other host)             belongs to one namespace, and does not conflict with named hosts
    the console's host and its wildcard       belong to no workload, and count as a route for ports 80 and 443
    a host and path                           belong to one workload; all routes of a host have the same `tls`
    a published port                          belongs to one workload and is not used as a hostPort
    a hostPort                                is not needed by cloudless on the workload's nodes (`host_port_conflicts`)
    TCP ports 80 and 443                      can be published only while the cluster has no routes
    an alias                                  differs from all other names and aliases in the namespace

Claims are derived from the workloads, so they never need to be released. A claim ends when the workload is updated or
its deletion is requested. A change that adds a claim writes the key `keys.CLAIMS` and has a precondition on it, so if
two such changes are concurrent, one of them is evaluated again. Only new claims are validated, so a workload's existing
claims never block an update.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from enum import Enum
from functools import partial
from itertools import chain, islice
from typing import NamedTuple

from cloudless.core import keys
from cloudless.core.cluster.seeds.common_ports import FREE_PORTS_COMMAND, UNCOMMON_PORTS
from cloudless.core.model import ClaimsMark, WorkloadRecord, WorkloadSpec
from cloudless.core.network.console.publication import list_reserved_hosts
from cloudless.core.network.external_access.host_port_conflicts import (
    Changes,
    build_conflict,
    changes_host_ports,
    list_host_port_conflicts,
)
from cloudless.core.network.external_access.reserved_ports import PROXY_PORTS, map_reserved_ports
from cloudless.core.orchestration.revisions import find_revision, is_rollout_complete
from cloudless.core.plan import Change, PutRecord
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.state.cluster_view import View, record_unchanged, workload_unchanged
from cloudless.core.text.urls import ANY_HOST, wildcard_of
from cloudless.core.validation_errors import ValidationErrors

REPORTED_CONFLICTS_MAX = 100


class Field(Enum):
    """The manifest field that claims a name, port or host."""

    NAME = "metadata.name"
    ALIAS = "spec.aliases"
    HOST_PORT = "spec.ports[].hostPort"
    PUBLISH = "spec.ports[].publish"
    ROUTE = "spec.ingress"


class Claim(NamedTuple):
    """A workload's exclusive use of a name, port or host.

    `subject` is a name, a port such as "53/udp", or a host. Only a host has `paths` and `tls`.
    """

    field: Field
    subject: str
    paths: tuple[str, ...] = ()
    tls: str = ""


_Holders = dict[str, list[tuple[Claim, WorkloadRecord]]]
_ANY_ROUTE = "any route"
_CLAIM_CONFLICT_HINT = (
    "choose a different name or port; to move a name or port from one workload to another, deploy both workloads "
    "together"
)
_RESERVED_PORT_HINT = (
    "publish a different port, such as {}; you do not need to change `containerPort` or the cluster-internal port"
)
_USE_ROUTE_HINT = (
    "expose the workload with `spec.ingress` instead, publish a different port, or remove all ingress routes from "
    "the cluster"
)
_UNPUBLISH_HINT = (
    "change the other workload to publish a different port or to use a route; you can deploy both workloads together"
)


def guard_claims(view: View, change: Change, workloads: Changes, may_see: Callable[[str], bool]) -> Change:
    """Prevent concurrent changes from reserving the same DNS name, port or host name. The protection consists of
    preconditions that are added to `change`.

    Raises Conflict with all claims that other workloads already hold. The error includes the name of such a workload
    only if `may_see` returns true for its namespace.
    """
    errors = ValidationErrors()
    guarded = _guard_claims(view, change, workloads, may_see, errors)
    errors.raise_if_any()
    return guarded


def _guard_claims(
    view: View, change: Change, workloads: Changes, may_see: Callable[[str], bool], errors: ValidationErrors
) -> Change:
    new = list(_list_new(workloads))
    moves_ports = changes_host_ports(workloads)
    if moves_ports or any(claim.field is Field.ROUTE for claim, _ in new):
        for conflict in list_host_port_conflicts(view, workloads, lambda holder: _describe_holder(holder, may_see)):
            errors.add(conflict)
    if not new and not moves_ports:
        return change
    marker_unchanged = record_unchanged(view, keys.CLAIMS)
    # Most workloads claim only their names. They do not write the claims marker, so they do not conflict with each
    # other.
    if not moves_ports and all(claim.field is Field.NAME for claim, _ in new):
        aliased = [workload.record for workload in view.aliased.values()] if marker_unchanged.mod_revision else []
        _check_claims(view, new, _map_holders(view, aliased, workloads), may_see, errors)
        return replace(change, preconditions=(*change.preconditions, marker_unchanged))
    stored = [workload.record for workload in view.workloads.values()]
    _check_claims(view, new, _map_holders(view, stored, workloads), may_see, errors)
    name_preconditions = (
        workload_unchanged(view, record.namespace, claim.subject) for claim, record in new if claim.field is Field.ALIAS
    )
    return replace(
        change,
        puts=(*change.puts, PutRecord(keys.CLAIMS, ClaimsMark())),
        preconditions=tuple(dict.fromkeys((*change.preconditions, marker_unchanged, *name_preconditions))),
    )


def list_claims(spec: WorkloadSpec) -> Iterator[Claim]:
    """Yield the ports, aliases and host names that a workload spec reserves."""
    return (claim for _, claim in _list_claims_with_paths(spec))


def _list_claims_with_paths(spec: WorkloadSpec) -> Iterator[tuple[str, Claim]]:
    published = {service_port.name: service_port.published for service_port in spec.service.ports}
    for index, port in enumerate(spec.ports):
        for field, number in ((Field.HOST_PORT, port.host_port), (Field.PUBLISH, published.get(port.name))):
            if number:
                yield field.value.replace("[]", f"[{index}]"), Claim(field, f"{number}/{port.protocol.value}")
    for index, alias in enumerate(spec.service.aliases):
        yield f"{Field.ALIAS.value}[{index}]", Claim(Field.ALIAS, alias)
    for index, route in enumerate(spec.service.routes):
        for host in route.hosts:
            yield f"{Field.ROUTE.value}[{index}]", Claim(Field.ROUTE, host, route.prefixes, route.tls.value)


def _list_new(workloads: Changes) -> Iterator[tuple[Claim, WorkloadRecord]]:
    for before, after in workloads:
        if before is None:
            yield Claim(Field.NAME, after.name), after
        existing = set(list_claims(before.spec) if before else ())
        yield from ((claim, after) for claim in list_claims(after.spec) if claim not in existing)


def _list_workload_claims(view: View, record: WorkloadRecord) -> Iterator[Claim]:
    """Yield everything that a stored workload reserves: its DNS names, its ports and the host names of its routes. This
    includes the host ports that the leader may restore if the rollout fails.
    """
    yield Claim(Field.NAME, record.name)
    yield from list_claims(record.spec)
    for generation in record.history if record.history and not is_rollout_complete(view, record) else ():
        if revision := find_revision(view, record, generation):
            yield from (claim for claim in list_claims(revision.spec) if claim.field is Field.HOST_PORT)


def _map_holders(view: View, stored: list[WorkloadRecord], workloads: Changes) -> _Holders:
    """Map each reserved DNS name, port and route host name to the workloads that use it.

    The index reflects the state after the changes in `workloads`, so that one apply can move a claim from one workload
    to another.
    """
    records = {
        (workload.namespace, workload.name): workload for workload in (*stored, *(after for _, after in workloads))
    }
    holders: _Holders = {}
    for record in records.values():
        for claim in () if record.deleted_at_ms else _list_workload_claims(view, record):
            holders.setdefault(claim.subject, []).append((claim, record))
            if claim.field is Field.ROUTE:
                holders.setdefault(f"below {wildcard_of(claim.subject)}", []).append((claim, record))
                holders.setdefault(_ANY_ROUTE, [(claim, record)])
    return holders


def _check_claims(
    view: View,
    new: list[tuple[Claim, WorkloadRecord]],
    holders: _Holders,
    may_see: Callable[[str], bool],
    errors: ValidationErrors,
) -> None:
    reserved = map_reserved_ports(view) if any(claim.field is Field.PUBLISH for claim, _ in new) else {}
    reported: set[tuple[str, str, str]] = set()
    for claim, record in new:
        reservations = list(_list_reserved(claim, reserved))
        code = ReasonCode.PORT_RESERVED.with_subject(claim.subject) if reservations else ""
        conflicts = chain(
            reservations,
            _list_console_conflicts(claim, list_reserved_hosts(view)),
            _list_proxy_conflicts(claim, holders, may_see),
            ((reason, _CLAIM_CONFLICT_HINT) for reason in _list_collisions(claim, record, holders, may_see)),
        )
        for reason, hint in islice(conflicts, 1):
            if (record.namespace, record.name, reason) not in reported:
                reported.add((record.namespace, record.name, reason))
                errors.add(build_conflict(record, _locate_claim(record.spec, claim), reason, hint, code))
        if len(errors) >= REPORTED_CONFLICTS_MAX:
            break


def _locate_claim(spec: WorkloadSpec, claim: Claim) -> str:
    """Return the path of the manifest field that makes a claim, such as `spec.ports[1].publish`."""
    return next((path for path, located in _list_claims_with_paths(spec) if located == claim), claim.field.value)


def _list_reserved(claim: Claim, reserved: dict[str, str]) -> Iterator[tuple[str, str]]:
    """Yield an error and a hint if a workload publishes a port that is reserved for cloudless."""
    if claim.field is Field.PUBLISH and claim.subject in reserved:
        number = int(claim.subject.partition("/")[0])
        alternative = f". Alternatively, an admin can run `{FREE_PORTS_COMMAND}`" if number in UNCOMMON_PORTS else ""
        yield (
            f"port {claim.subject} is reserved by cloudless ({reserved[claim.subject]})",
            _RESERVED_PORT_HINT.format(10_000 + number % 10_000) + alternative,
        )


def _list_console_conflicts(claim: Claim, console_hosts: tuple[str, ...]) -> Iterator[tuple[str, str]]:
    if claim.field is Field.ROUTE and claim.subject in console_hosts:
        yield (
            f"the host name {claim.subject} is reserved, because the console is published at {console_hosts[0]}",
            "choose another host name, or ask an admin to move the console",
        )
    if claim.field is Field.PUBLISH and claim.subject in PROXY_PORTS and console_hosts:
        yield (
            f"the ingress proxy needs port {claim.subject} because the console is published",
            "expose the workload with `spec.ingress` instead, or publish a different port",
        )


def _list_proxy_conflicts(claim: Claim, holders: _Holders, may_see: Callable[[str], bool]) -> Iterator[tuple[str, str]]:
    """Yield an error and a hint for each conflict between a published port and a port of the reverse proxy.

    The conflict also applies within a single workload.
    """
    if claim.field is Field.PUBLISH and claim.subject in PROXY_PORTS:
        for _, holder in holders.get(_ANY_ROUTE, ()):
            yield (
                f"the ingress proxy needs port {claim.subject} because {_describe_holder(holder, may_see)} has "
                "ingress routes",
                _USE_ROUTE_HINT,
            )
    for port in PROXY_PORTS if claim.field is Field.ROUTE else ():
        for holder in (holder for other, holder in holders.get(port, ()) if other.field is Field.PUBLISH):
            yield (
                f"the proxy needs port {port} to serve routes, but that port is published by "
                f"{_describe_holder(holder, may_see)}",
                _UNPUBLISH_HINT,
            )


def _describe_holder(holder: WorkloadRecord, may_see: Callable[[str], bool]) -> str:
    description = f"workload {holder.namespace}/{holder.name}"
    return description if may_see(holder.namespace) else "a workload that you do not have permission to view"


def _list_collisions(
    claim: Claim, record: WorkloadRecord, holders: _Holders, may_see: Callable[[str], bool]
) -> Iterator[str]:
    for subject in (claim.subject, wildcard_of(claim.subject), f"below {claim.subject}"):
        for other, holder in holders.get(subject, ()):
            same_namespace = holder.namespace == record.namespace
            if not (same_namespace and holder.name == record.name) and (
                reason := _describe_conflict(claim, other, same_namespace, partial(_describe_holder, holder, may_see))
            ):
                yield reason


def _describe_conflict(claim: Claim, other: Claim, same_namespace: bool, holder: Callable[[], str]) -> str:
    """Explain why two reservations of a name or port conflict, or return "" if they are compatible.

    `holder` returns a description of the workload that has the claim `other`.
    """
    match claim.field, other.field:
        case Field.NAME | Field.ALIAS, Field.ALIAS if same_namespace:
            return f"the name {claim.subject} conflicts with an alias of {holder()}"
        case Field.ALIAS, Field.NAME if same_namespace:
            return f"the alias {claim.subject} conflicts with the name of {holder()}"
        case Field.PUBLISH | Field.HOST_PORT, Field.PUBLISH:
            return f"{claim.subject} is published by {holder()}"
        case Field.PUBLISH, Field.HOST_PORT:
            return f"cannot publish port {claim.subject}: it is already a host port of {holder()}"
        case Field.ROUTE, Field.ROUTE if not same_namespace:
            if claim.subject == ANY_HOST:
                return f'only one namespace can have routes for any host ("*"), and {holder()} has such a route'
            if claim.subject == other.subject:
                return f"the host name {claim.subject} is already in use in another namespace (by {holder()})"
            return f"the host name {claim.subject} overlaps with a host name in another namespace (used by {holder()})"
        case Field.ROUTE, Field.ROUTE if claim.subject == other.subject:
            if shared := [path for path in claim.paths if path in other.paths]:
                return f"{claim.subject}{shared[0]} is routed to {holder()}"
            if claim.tls != other.tls:
                return (
                    f"all routes for host name {claim.subject} share one certificate, so set `tls: {other.tls}` to "
                    f"match {holder()}"
                )
    return ""
