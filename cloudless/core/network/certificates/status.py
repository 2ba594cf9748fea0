"""How it is with a host's certificate, for people: what is served, what stands in the way, what happens next."""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum
from typing import NamedTuple

from cloudless.core import keys
from cloudless.core.model import IssuedCertificate
from cloudless.core.network.certificates.clocks import is_premature
from cloudless.core.network.certificates.orders import DAY_MS, MINUTE_MS, next_try_ms, order_at
from cloudless.core.network.certificates.records import INTERNAL, account_id, find_issued
from cloudless.core.network.certificates.sources import CertificateSource, TlsHost, find_served, map_tls_hosts
from cloudless.core.network.settings import is_proxy_node, network_of
from cloudless.core.state.view import View

OWN_WARNING_MS = 21 * DAY_MS
"""An own certificate is EXPIRING this long before its end, or for the last quarter of a short life."""
STARTING_PATIENCE_MS = 2 * MINUTE_MS
"""How long a first certificate waits for proxies that are starting, once another one listens."""
_SET = "`cloudless certificate set NAME CERT_FILE KEY_FILE -n {}`"


class CertificateState(Enum):
    """
    VALID     it is served, and nothing is to be done
    RENEWING  it is served, and the next one is on its way
    PENDING   the first one is on its way
    FAILING   the last attempt to get one failed, or a clock is wrong; an earlier one may still be served
    EXPIRING  an own one that a person has to replace soon
    EXPIRED   what is served has run out
    MISSING   there is none, and none comes until a person acts
    """

    VALID = "VALID"
    RENEWING = "RENEWING"
    PENDING = "PENDING"
    FAILING = "FAILING"
    EXPIRING = "EXPIRING"
    EXPIRED = "EXPIRED"
    MISSING = "MISSING"


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateStatus:
    """`usable`: one is served that has not run out. `name`: of an own one. `next_try_ms` 0: none lies ahead."""

    host: str
    namespace: str
    source: CertificateSource
    state: CertificateState = CertificateState.VALID
    usable: bool = False
    name: str = ""
    issuer_name: str = ""
    not_before_ms: int = 0
    not_after_ms: int = 0
    next_try_ms: int = 0
    problem: str = ""
    hint: str = ""


class Obstacle(NamedTuple):
    """Why nothing is ordered. `passing`: it may go by itself. `timed`: it counts for a while only."""

    problem: str
    hint: str
    passing: bool = False
    timed: bool = False


def find_certificate_status(view: View, host: str, now_ms: int) -> CertificateStatus | None:
    """Return the status of a host as routes write it; None if none of them serves it over TLS."""
    wanted = map_tls_hosts(view).get(host)
    return _describe(view, wanted, now_ms) if wanted is not None else None


def list_certificate_statuses(view: View, now_ms: int) -> list[CertificateStatus]:
    """Return the status of every host that is served over TLS, in order."""
    return [_describe(view, wanted, now_ms) for wanted in map_tls_hosts(view).values()]


def find_obstacle(view: View, wanted: TlsHost, now_ms: int) -> Obstacle | None:
    """Return what keeps the leader from asking the host's issuer."""
    issuer_id = INTERNAL if wanted.issuer == INTERNAL else account_id(wanted.issuer)
    held = find_issued(view, wanted.host) or IssuedCertificate(host=wanted.host)
    # Without the settings the issuer is a guess: a private authority's hosts would go to a public or the internal one.
    settings = () if held.issuer == wanted.issuer == INTERNAL else (keys.NETWORK,)
    for key in (keys.issued_certificate(wanted.host), keys.certificate_issuer(issuer_id), *settings):
        if key in view.quarantined:
            return Obstacle(f"the stored record {key} cannot be read", "see `cloudless cluster status`")
    if wanted.issuer == INTERNAL:
        return None
    if wanted.host.startswith("*."):
        return Obstacle(
            "a wildcard needs an own or an internal certificate: ACME authorities do not issue one over HTTP",
            f"store one with {_SET.format(wanted.namespace)}, set `tls: internal`, or name each host",
        )
    if not view.authorities:
        return Obstacle(
            "this cluster runs without TLS, so it has no key to seal a public certificate's key with",
            "set CLOUDLESS_TLS_ENABLED=true for coordinators and agents, or `tls: internal` on the route",
        )
    waited_ms = now_ms - (held.waiting_since_ms or now_ms)
    return _find_proxy_obstacle(view, patient=held.chain is None and waited_ms < STARTING_PATIENCE_MS)


def _find_proxy_obstacle(view: View, *, patient: bool) -> Obstacle | None:
    """One that has failed is not waited for: the host's name need not lead to it.

    One that is starting may stay so, and is waited for only if `patient`.
    """
    settings, why = network_of(view), "proxies have to answer the authority's challenge"
    chosen = (node for node in view.nodes.values() if node.reachable and is_proxy_node(node, settings))
    told = {node.id: node.info.network for node in chosen if node.info is not None and node.info.network is not None}
    starting = sorted(name for name, one in told.items() if not (one.http_port or one.https_port or one.proxy_fault))
    problem = f"{why}, and that of {starting[0]} is still starting" if starting else f"{why}, and none listens for HTTP"
    if not any(one.http_port for one in told.values()):
        return Obstacle(problem, "it is ordered once they are up", passing=True)
    if starting and patient:
        hint = f"it is ordered once they are up, or after {STARTING_PATIENCE_MS // MINUTE_MS} minutes"
        return Obstacle(problem, hint, passing=True, timed=True)
    return None


def _describe(view: View, wanted: TlsHost, now_ms: int) -> CertificateStatus:
    status = CertificateStatus(host=wanted.host, namespace=wanted.namespace, source=wanted.source)
    served = find_served(view, wanted)
    if served is not None and served.chain is not None:
        status = replace(
            status,
            usable=now_ms < served.chain.not_after_ms,
            name=wanted.own.name if wanted.own is not None else "",
            issuer_name=served.chain.issuer_name,
            not_before_ms=served.chain.not_before_ms,
            not_after_ms=served.chain.not_after_ms,
        )
    status = _judge_issued(view, wanted, status, now_ms) if wanted.issuer else _judge_own(status, now_ms)
    if status.not_after_ms and not status.usable:
        return replace(status, state=CertificateState.EXPIRED, problem=status.problem or "the certificate has expired")
    return status


def _judge_own(status: CertificateStatus, now_ms: int) -> CertificateStatus:
    command = _SET.format(status.namespace)
    if not status.name:
        problem = f"no certificate of namespace {status.namespace} is for this host"
        return replace(status, state=CertificateState.MISSING, problem=problem, hint=f"store one: {command}")
    if status.not_after_ms - now_ms > min(OWN_WARNING_MS, (status.not_after_ms - status.not_before_ms) // 4):
        return status
    return replace(
        status,
        state=CertificateState.EXPIRING,
        problem=f"certificate {status.name} {'expires soon' if status.usable else 'has expired'}",
        hint=f"store a new one: {command.replace('NAME', status.name)}",
    )


def _judge_issued(view: View, wanted: TlsHost, status: CertificateStatus, now_ms: int) -> CertificateStatus:
    record = find_issued(view, wanted.host) or IssuedCertificate(host=wanted.host)
    due_ms = next_try_ms(record, wanted.issuer)
    status = replace(status, next_try_ms=due_ms if due_ms > now_ms else 0)
    if record.issuer == wanted.issuer and now_ms < record.renew_at_ms:
        if record.chain is not None and is_premature(record.chain, now_ms):
            problem = "the certificate is not valid yet by this coordinator's clock, so it may be renewed too late"
            hint = "set the clocks of the coordinators and of the authority right"
            return replace(status, state=CertificateState.FAILING, problem=problem, hint=hint)
        return status
    state = CertificateState.RENEWING if status.usable else CertificateState.PENDING
    if (obstacle := find_obstacle(view, wanted, now_ms)) is not None:
        if not obstacle.passing:
            state = CertificateState.FAILING if status.usable else CertificateState.MISSING
        return replace(status, state=state, next_try_ms=0, problem=obstacle.problem, hint=obstacle.hint)
    if error := order_at(record, wanted.issuer).error:
        hint = f"once the cause is gone, `cloudless certificate renew {wanted.host}` tries again without the pause"
        return replace(status, state=CertificateState.FAILING, problem=error, hint=hint)
    return replace(status, state=state)
