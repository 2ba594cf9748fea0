"""Why a route does not work, as far as the cluster can know: its proxies, its certificate, its tasks."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum

from cloudless.core.exposure.nodes import NetworkNode, name_few, tell_by_fault, tell_firewalls
from cloudless.core.exposure.routes import HostPath, count_ready
from cloudless.core.network.certificates.sources import CertificateSource
from cloudless.core.network.certificates.status import CertificateStatus
from cloudless.core.state.view import View
from cloudless.core.text.durations import format_duration
from cloudless.core.text.qualified import qualified


class Verdict(Enum):
    """WARNING: some requests may fail, or all of them later. PROBLEM: they fail now."""

    OK = "ok"
    WARNING = "warning"
    PROBLEM = "problem"


@dataclass(frozen=True, slots=True)
class Check:
    """What was found about one step of a request's way, and what to do."""

    subject: str
    verdict: Verdict
    text: str
    hint: str = ""


def check_proxies(nodes: Sequence[NetworkNode]) -> Iterator[Check]:
    """Yield where proxies listen, and why others do not."""
    chosen = [node for node in nodes if node.proxy]
    listening = [node for node in chosen if node.listens]
    verdict = Verdict.WARNING if listening else Verdict.PROBLEM
    if not chosen:
        yield Check("proxy", verdict, "no node is chosen for a proxy", "see `cloudless network get`")
    if usual := [node.id for node in listening if _ports_of(node) == "80/443"]:
        yield Check("proxy", Verdict.OK, f"listens at 80/443 on {name_few(usual)}")
    if high := [f"{_ports_of(node)} on {node.id}" for node in listening if node.id not in usual]:
        yield Check("proxy", Verdict.WARNING, f"the proxy does not listen at 80/443, but at {name_few(high)}")
    for text in tell_by_fault("the proxy has a fault", ((node, node.network.proxy_fault) for node in chosen)):
        yield Check("proxy", verdict, text)
    if silent := [node.id for node in chosen if not node.reachable]:
        yield Check("proxy", verdict, f"proxy nodes are offline: {name_few(silent)}", "see `cloudless node list`")
    if starting := [node.id for node in chosen if node.starts_proxy]:
        yield Check("start", verdict, f"the proxy is still starting on {name_few(starting)}")
    yield from (Check("firewall", Verdict.WARNING, text) for text in tell_firewalls(chosen))


def check_certificate(status: CertificateStatus, now_ms: int) -> Check:
    """Return which certificate a host has, or what the authority said."""
    words = [f"{status.state.value} ({status.source.value})"]
    if status.usable:
        words.append(f"expires in {format_duration((status.not_after_ms - now_ms) / 1000)}")
    if status.problem and status.next_try_ms:
        words.append(f"next try in {format_duration((status.next_try_ms - now_ms) / 1000)}")
    text = ", ".join(words) + (f": {status.problem}" if status.problem else "")
    if status.problem or not status.usable:
        return Check("certificate", Verdict.WARNING if status.usable else Verdict.PROBLEM, text, status.hint)
    is_internal = status.source is CertificateSource.INTERNAL
    return Check(
        "certificate", Verdict.OK, text, "clients must trust `cloudless certificate root`" if is_internal else ""
    )


def check_target(view: View, one: HostPath) -> Check:
    """Return who answers the requests of a route."""
    name, where = qualified(one.workload.namespace, one.workload.name), one.host + one.path
    if one.route.redirect:
        return Check("route", Verdict.OK, f"{where} is redirected to {one.route.redirect} by {name}")
    goes = f"{where} goes to port {one.route.port} of {name}"
    if ready := count_ready(view, one.workload, one.route.port):
        unchecked = "nothing checks that they listen there: if requests hang, compare the port and add a readinessProbe"
        return Check(
            "route", Verdict.OK, f"{goes}: {ready} ready", "" if one.workload.spec.readiness_probe else unchecked
        )
    return Check("route", Verdict.PROBLEM, f"{goes}: no task is ready", f"see `cloudless workload explain {name}`")


def _ports_of(node: NetworkNode) -> str:
    return f"{node.network.http_port or '-'}/{node.network.https_port or '-'}"
