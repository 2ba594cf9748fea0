"""Why a route does not work, as far as the cluster can know: its proxies, its certificate, its tasks."""

from __future__ import annotations

from collections.abc import Iterator, Sequence, Set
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


@dataclass(frozen=True, slots=True)
class PortTrial:
    """What came of trying a task's port. `fault` "": it took the connection. Not `made`: its agent did not say."""

    task_id: str
    fault: str = ""
    hint: str = ""
    made: bool = True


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
        return Check("route", Verdict.OK, f"{goes}: {ready} ready")
    return Check("route", Verdict.PROBLEM, f"{goes}: no task is ready", f"see `cloudless workload explain {name}`")


def check_trials(port: str, trials: Sequence[PortTrial]) -> Iterator[Check]:
    """Yield which tasks take connections at a port, and why others do not. The proxy passes those over."""
    alike: dict[tuple[str, str, bool], list[str]] = {}
    for one in trials:
        alike.setdefault((one.fault, one.hint, one.made), []).append(one.task_id)
    all_deaf = all(one.made and one.fault for one in trials)
    for (fault, hint, made), tasks in alike.items():
        which = f"port {port} of {name_few(tasks)}"
        if not made:
            yield Check("task", Verdict.WARNING, f"{which} was not tried: {fault}", hint)
        elif fault:
            yield Check("task", Verdict.PROBLEM if all_deaf else Verdict.WARNING, f"{which}: {fault}", hint)
        else:
            yield Check("task", Verdict.OK, f"{which} takes connections")


def check_firewalls(nodes: Sequence[NetworkNode], serving: Set[str]) -> Iterator[Check]:
    """Yield what firewalls block on proxy nodes, and on those that are `serving` the route's tasks."""
    on_the_way = (node for node in nodes if node.proxy or node.id in serving)
    return (Check("firewall", Verdict.WARNING, text) for text in tell_firewalls(on_the_way))


def _ports_of(node: NetworkNode) -> str:
    return f"{node.network.http_port or '-'}/{node.network.https_port or '-'}"
