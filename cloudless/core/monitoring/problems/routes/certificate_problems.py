"""Report the hosts whose certificate is unusable or soon will be. An order that is in progress is not a problem."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problem_actions import ProblemAction, build_action
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.monitoring.problems.routes.route_facts import RouteFacts, name_of, to_sentence
from cloudless.core.network.certificates.certificate_catalog import find_issued
from cloudless.core.network.certificates.issuance import MINUTE_MS
from cloudless.core.network.certificates.status import CertificateState, CertificateStatus, list_certificate_statuses
from cloudless.core.network.certificates.tls_hosts import CertificateSource
from cloudless.core.network.external_access.routes import HostPath
from cloudless.core.state.cluster_view import View
from cloudless.core.text.durations import format_duration

UNANSWERED_ATTEMPTS_MIN = 3
"""An order that the CA has not rejected is reported from this attempt on, which starts after 40 seconds."""
PENDING_MAX_MS = 10 * MINUTE_MS
OVERDUE_LIFETIME_SHARE = 1 / 6
"""Renewal starts when a third of the lifetime remains."""


def find_certificate_problems(
    facts: RouteFacts, routes: Sequence[HostPath], proxy_problem: ClusterProblem | None
) -> Iterator[ClusterProblem]:
    by_host = defaultdict(list)
    for route in routes:
        by_host[route.workload.namespace, route.host].append(route)
    for status in list_certificate_statuses(facts.view, facts.now_ms):
        affected = by_host.get((status.namespace, status.host))
        if affected and (diagnosis := _diagnose(facts.view, status, affected, facts.now_ms)):
            (kind, reason, message), (fix, actions) = diagnosis, _suggest_fix(status)
            yield build_problem(
                kind,
                f"{status.namespace}/{status.host}",
                message,
                fix,
                since_ms=status.not_after_ms if kind == "certificate-expired" else 0,
                causes=[proxy_problem.id] if proxy_problem and status.source is CertificateSource.ACME else [],
                reason=reason,
                actions=actions,
                workloads=[name_of(route.workload) for route in affected],
                routes=facts.list_urls(affected),
            )


def _diagnose(
    view: View, status: CertificateStatus, routes: Sequence[HostPath], now_ms: int
) -> tuple[str, str, str] | None:
    """Return the kind, the reason and the message."""
    is_custom, detail = status.source is CertificateSource.OWN, f": {status.problem}" if status.problem else ""
    certificate = f"certificate {status.name} for {status.host}" if is_custom else f"the certificate for {status.host}"
    if status.state is CertificateState.EXPIRED:
        cause = f", because it could not be renewed{detail}" if status.hint and not is_custom else ""
        return "certificate-expired", "", f"{certificate} has expired{cause}"
    is_failing = _is_failing(view, status)
    if not status.usable:
        if status.state is CertificateState.MISSING:
            reason = "not-covered" if is_custom else "order-blocked"
        elif is_failing:
            reason = "order-failed"
        elif now_ms - max(route.workload.updated_at_ms for route in routes) > PENDING_MAX_MS:
            reason, detail = "order-pending", detail or ": its order has not completed"
        else:
            return None
        return "certificate-missing", reason, f"{status.host} has no certificate{detail}"
    if is_custom and status.not_before_ms > now_ms + MINUTE_MS:
        return "certificate-missing", "not-yet-valid", f"{certificate} is not valid yet"
    left_ms = status.not_after_ms - now_ms
    expiry = f"{certificate} expires in {format_duration(left_ms / 1000)}"
    if is_failing:
        return "certificate-failing", "", f"{expiry}, and its renewal is failing{detail}"
    is_overdue = left_ms < OVERDUE_LIFETIME_SHARE * (status.not_after_ms - status.not_before_ms)
    if status.state is CertificateState.RENEWING and is_overdue:
        return "certificate-expiring", "", f"{expiry}, and its renewal is overdue{detail}"
    return ("certificate-expiring", "", expiry) if status.state is CertificateState.EXPIRING else None


def _is_failing(view: View, status: CertificateStatus) -> bool:
    """A failed order still counts while its retry waits for a proxy."""
    record, is_failing = find_issued(view, status.host), status.state is CertificateState.FAILING
    if record is None or (order := record.order) is None or not order.error:
        return is_failing
    is_waiting = status.problem and status.state in (CertificateState.RENEWING, CertificateState.PENDING)
    if is_waiting or order.error == status.problem:
        return bool(order.refusals or order.retry_after_ms) or order.attempts >= UNANSWERED_ATTEMPTS_MIN
    return is_failing


def _suggest_fix(status: CertificateStatus) -> tuple[str, list[ProblemAction]]:
    if status.source is CertificateSource.OWN:
        arguments = f"{status.name or 'NAME'} CERT_FILE KEY_FILE -n {status.namespace}"
        upload = build_action("certificate set", status.namespace, status.name or status.host, arguments=arguments)
        return f"Run {upload} to store a valid certificate for {status.host}.", [upload]
    renew = build_action("certificate renew", status.namespace, status.host, arguments=status.host)
    fix = to_sentence(status.hint or f"run {renew} to retry immediately")
    return fix, [] if status.state is CertificateState.MISSING else [renew]
