"""Validate and plan the requests that publish and unpublish the console.

All proxy nodes hold the keys of routes. When a host name passes from a route to the console or back, its issued
certificate is therefore discarded.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import ClaimsMark, OwnCertificate, PublishedConsole, RouteTls
from cloudless.core.network.certificates.certificate_catalog import find_issued, key_of, list_custom
from cloudless.core.network.console.coordinator_hosts import list_candidates
from cloudless.core.network.console.publication import CONSOLE_NAMESPACE, find_published_console
from cloudless.core.network.external_access.endpoint_reservations import Field, list_claims
from cloudless.core.network.external_access.host_port_conflicts import matches_placement
from cloudless.core.network.external_access.reserved_ports import PROXY_PORTS
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state.cluster_view import View, record_unchanged
from cloudless.core.text.urls import parse_host, split_url, wildcard_of
from cloudless.errors import Conflict, FieldViolation, InvalidSpec

CERTIFICATE_NAME = "console"
CERTIFICATE_KEY = keys.own_certificate(CONSOLE_NAMESPACE, CERTIFICATE_NAME)
_HOST_HINT = "choose another host name; a wildcard such as *.example.com does not match console.admin.example.com"
_PORT_HINT = "change the workload to use an ingress route or another port"


def parse_address(text: str) -> tuple[str, int]:
    """Return the host name and port of `[https://]HOST[:PORT]`. An omitted port is 0. Raises InvalidSpec."""
    problem = FieldViolation("host", "must be a host name such as console.example.com, optionally followed by :PORT")
    try:
        url = split_url(text)
        host = parse_host(url.host)
    except ValueError as error:
        raise InvalidSpec([problem]) from error
    if url.scheme == "http" or url.rest not in ("", "/") or host.startswith("*"):
        raise InvalidSpec([problem])
    return host, url.port


def plan_publishing(view: View, requested: PublishedConsole, certificate: OwnCertificate | None) -> Change | None:
    """Return the change that publishes the console, or None if nothing changes. Raises Conflict and InvalidSpec."""
    _require_readable(view)
    existing = find_published_console(view)
    stored = next((custom for custom in list_custom(view) if custom.namespace == CONSOLE_NAMESPACE), None)
    _validate_certificate(requested, certificate or stored)
    record = replace(existing or requested, host=requested.host, port=requested.port, tls=requested.tls)
    puts, reassigned_hosts = [], []
    if existing is None or existing.host != record.host:
        if conflict := next(_list_conflicts(view, record.host), None):
            raise Conflict(f"cannot publish the console at {record.host}: {conflict[0]}", hint=conflict[1])
        record = replace(record, published_at_ms=requested.published_at_ms, published_by=requested.published_by)
        reassigned_hosts = [record.host, *([existing.host] if existing else [])]
        puts.append(PutRecord(keys.CLAIMS, ClaimsMark()))
    if certificate is not None and (stored is None or stored.chain.pem != certificate.chain.pem):
        puts.append(PutRecord(CERTIFICATE_KEY, certificate))
    if record == existing and not puts:
        return None
    change = Change(
        puts=(PutRecord(keys.PUBLISHED_CONSOLE, record), *puts),
        deletes=() if record.tls is RouteTls.OWN else (CERTIFICATE_KEY,),
        reason=f"publish the console at {record.host}",
    )
    return _complete_change(view, change, reassigned_hosts)


def plan_unpublishing(view: View) -> Change | None:
    """Return the change that makes the console private, or None if it is already private."""
    _require_readable(view)
    if (existing := find_published_console(view)) is None:
        return None
    change = Change(deletes=(keys.PUBLISHED_CONSOLE, CERTIFICATE_KEY), reason="unpublish the console")
    return _complete_change(view, change, [existing.host])


def _require_readable(view: View) -> None:
    for key in (keys.PUBLISHED_CONSOLE, CERTIFICATE_KEY):
        if key in view.quarantined:
            raise Conflict(f"the stored record {key} cannot be read", hint="see `cloudless cluster status`")


def _validate_certificate(console: PublishedConsole, certificate: OwnCertificate | None) -> None:
    if console.tls is RouteTls.OWN:
        names = certificate.chain.hosts if certificate else ()
        if console.host not in names and wildcard_of(console.host) not in names:
            raise InvalidSpec(
                [FieldViolation("certificate", f"must be a certificate that is valid for {console.host}")]
            )


def _list_conflicts(view: View, host: str) -> Iterator[tuple[str, str]]:
    """Yield a reason and a hint for each workload or certificate that uses the console's host name or ports."""
    names = (host, wildcard_of(host))
    nodes = [view.nodes[candidate.node.id] for candidate in list_candidates(view)]
    for (namespace, name), workload in sorted(view.workloads.items()):
        spec = workload.record.spec
        for claim in () if workload.record.deleted_at_ms else list_claims(spec):
            if claim.field is Field.ROUTE and claim.subject in names:
                yield f"workload {namespace}/{name} has a route for {claim.subject}", _HOST_HINT
            elif claim.subject in PROXY_PORTS and (
                claim.field is Field.PUBLISH or any(matches_placement(spec.placement, node) for node in nodes)
            ):
                yield f"the proxy needs port {claim.subject}, which workload {namespace}/{name} uses", _PORT_HINT
    for custom in list_custom(view):
        if custom.namespace != CONSOLE_NAMESPACE and any(name in custom.chain.hosts for name in names):
            yield f"the holders of certificate {custom.namespace}/{custom.name} could impersonate it", _HOST_HINT


def _complete_change(view: View, change: Change, reassigned_hosts: Collection[str]) -> Change:
    """Discard the certificates of `reassigned_hosts`, and make the change depend on every record that it writes.

    The certificate records stay, because they count the orders for the rate limit of the ACME server.
    """
    puts = list(change.puts)
    for issued in filter(None, (find_issued(view, host) for host in reassigned_hosts)):
        emptied = replace(issued, issuer="", chain=None, key=None, next_key=None, order=None, renew_at_ms=0)
        puts.append(PutRecord(key_of(issued), emptied))
    guarded = {*(put.key for put in puts), *change.deletes, *map(keys.issued_certificate, reassigned_hosts)}
    return replace(
        change, puts=tuple(puts), preconditions=tuple(record_unchanged(view, key) for key in sorted(guarded))
    )
