"""Diagnose a route by checking its proxies, its certificate and its tasks."""

from __future__ import annotations

from collections.abc import Iterator, Sequence, Set
from dataclasses import dataclass
from enum import Enum

from cloudless.core.network.certificates.status import CertificateStatus
from cloudless.core.network.certificates.tls_hosts import CertificateSource
from cloudless.core.network.external_access.node_network_status import (
    NetworkNode,
    list_firewall_hints,
    summarize_faults,
)
from cloudless.core.network.external_access.routes import HostPath, count_ready
from cloudless.core.network.maintenance.lookup import find_switch
from cloudless.core.network.public_dns.zone_catalog import describe_failure, find_zone, get_name
from cloudless.core.state.cluster_view import View
from cloudless.core.text.durations import format_duration
from cloudless.core.text.maintenance_targets import describe_target, format_off_command
from cloudless.core.text.name_lists import format_name_list
from cloudless.core.text.qualified_names import qualified
from cloudless.core.text.urls import ANY_HOST


class Verdict(Enum):
    """The result of a route check.

    WARNING means that some requests may fail now, or that all requests may fail later. PROBLEM means that requests are
    failing now.
    """

    OK = "ok"
    WARNING = "warning"
    PROBLEM = "problem"


@dataclass(frozen=True, slots=True)
class Check:
    """The result of checking one step on a request's path, with an optional hint."""

    subject: str
    verdict: Verdict
    text: str
    hint: str = ""


@dataclass(frozen=True, slots=True)
class PortTrial:
    """The result of a test connection to a task's port.

    `fault` is empty if the task accepted the connection. `made` is false if the agent reported no result.
    """

    task_id: str
    fault: str = ""
    hint: str = ""
    made: bool = True


def check_proxies(nodes: Sequence[NetworkNode]) -> Iterator[Check]:
    """Check the proxy on each proxy node, and yield the results. A result explains why a proxy is not listening."""
    proxy_nodes = [node for node in nodes if node.proxy]
    listening = [node for node in proxy_nodes if node.listens]
    verdict = Verdict.WARNING if listening else Verdict.PROBLEM
    if not proxy_nodes:
        yield Check("proxy", verdict, "no node is selected to run a proxy", "see `cloudless network get`")
    if on_default_ports := [node.id for node in listening if _ports_of(node) == "80/443"]:
        yield Check(
            "proxy",
            Verdict.OK,
            f"the proxy listens on ports 80/443 on these nodes: {format_name_list(on_default_ports)}",
        )
    if on_other_ports := [f"{_ports_of(node)} on {node.id}" for node in listening if node.id not in on_default_ports]:
        yield Check(
            "proxy",
            Verdict.WARNING,
            f"the proxy listens on non-standard ports instead of 80/443: {format_name_list(on_other_ports)}",
        )
    for text in summarize_faults(
        "the proxy reports an error", ((node, node.network.proxy_fault) for node in proxy_nodes)
    ):
        yield Check("proxy", verdict, text)
    if offline := [node.id for node in proxy_nodes if not node.reachable]:
        yield Check(
            "proxy", verdict, f"proxy nodes are offline: {format_name_list(offline)}", "see `cloudless node list`"
        )
    if starting := [node.id for node in proxy_nodes if node.starts_proxy]:
        yield Check("start", verdict, f"the proxy is still starting on these nodes: {format_name_list(starting)}")


def check_managed_name(view: View, entry: HostPath) -> Iterator[Check]:
    if (zone := find_zone(view, entry.host, entry.workload.namespace)) is None:
        return
    name = get_name(view, zone.name, entry.host)
    if reason := "the zone is not being updated" if describe_failure(view, zone) else name.message:
        yield Check("dns", Verdict.WARNING, f"a failed node would stay in DNS: {reason}", "see `cloudless dns list`")
    elif name.values:
        yield Check("dns", Verdict.OK, f"the cluster manages the records: {', '.join(name.values)}")


def check_certificate(status: CertificateStatus, now_ms: int) -> Check:
    """Check the TLS certificate of a host name. The result includes any error from the CA."""
    parts = [f"{status.state.value} ({status.source.value})"]
    if status.usable:
        parts.append(f"expires in {format_duration((status.not_after_ms - now_ms) / 1000)}")
    if status.problem and status.next_try_ms:
        parts.append(f"next attempt in {format_duration((status.next_try_ms - now_ms) / 1000)}")
    text = ", ".join(parts) + (f": {status.problem}" if status.problem else "")
    if status.problem or not status.usable:
        return Check("certificate", Verdict.WARNING if status.usable else Verdict.PROBLEM, text, status.hint)
    if status.host == ANY_HOST:
        hint = "for a certificate that clients accept, add the host name to the route's `hosts`"
        return Check("certificate", Verdict.OK, f"{text}; the certificate is not valid for any host name", hint)
    is_internal = status.source is CertificateSource.INTERNAL
    return Check(
        "certificate",
        Verdict.OK,
        text,
        "configure clients to trust the internal CA; get its certificate with `cloudless certificate root`"
        if is_internal
        else "",
    )


def check_maintenance(view: View, routes: Sequence[HostPath]) -> Iterator[Check]:
    records = (entry.workload for entry in routes if not entry.route.redirect)
    switches = ((record.namespace, find_switch(view, record)) for record in records)
    for namespace, switch in dict.fromkeys(switches):
        if switch is not None:
            exceptions = f", except for {', '.join(switch.allow_from)}" if switch.allow_from else ""
            text = f"visitors see the maintenance page of {describe_target(namespace, switch.workload)}{exceptions}"
            hint = f"to end the maintenance, run `{format_off_command(namespace, switch.workload)}`"
            yield Check("route", Verdict.WARNING, text, hint)


def check_target(view: View, host_path: HostPath) -> Check:
    """Check whether the target workload of a route has ready tasks."""
    name, url = qualified(host_path.workload.namespace, host_path.workload.name), host_path.host + host_path.path
    if host_path.route.redirect:
        return Check(
            "route", Verdict.OK, f"workload {name} redirects requests for the URL {url} to {host_path.route.redirect}"
        )
    description = f"the URL {url} is routed to port {host_path.route.port} of workload {name}"
    if ready := count_ready(view, host_path.workload, host_path.route.port):
        return Check("route", Verdict.OK, f"{description}: {ready} ready")
    return Check(
        "route", Verdict.PROBLEM, f"{description}: no task is ready", f"see `cloudless workload explain {name}`"
    )


def check_trials(port: str, trials: Sequence[PortTrial]) -> Iterator[Check]:
    """Yield the results of test connections to a workload's tasks. A result explains why a task does not accept
    connections.

    The proxy skips tasks that do not accept connections.
    """
    tasks_by_result: dict[tuple[str, str, bool], list[str]] = {}
    for trial in trials:
        tasks_by_result.setdefault((trial.fault, trial.hint, trial.made), []).append(trial.task_id)
    all_failed = all(trial.made and trial.fault for trial in trials)
    for (fault, hint, made), tasks in tasks_by_result.items():
        subject = f"port {port} of {format_name_list(tasks)}"
        if not made:
            yield Check("task", Verdict.WARNING, f"{subject} was not tested: {fault}", hint)
        elif fault:
            yield Check("task", Verdict.PROBLEM if all_failed else Verdict.WARNING, f"{subject}: {fault}", hint)
        else:
            yield Check("task", Verdict.OK, f"{subject} accepts connections")


def check_firewalls(nodes: Sequence[NetworkNode], serving: Set[str]) -> Iterator[Check]:
    """Yield a warning for each firewall that blocks required ports. Only proxy nodes and the nodes in `serving` are
    checked.

    `serving` contains the nodes that run the route's tasks.
    """
    relevant = (node for node in nodes if node.proxy or node.id in serving)
    return (Check("firewall", Verdict.WARNING, text) for text in list_firewall_hints(relevant))


def _ports_of(node: NetworkNode) -> str:
    return f"{node.network.http_port or '-'}/{node.network.https_port or '-'}"
