"""Explain why the routes or published ports of one workload fail. The result names the most specific cause."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

from cloudless.core.model import WorkloadRecord
from cloudless.core.model.network import service_fault as reasons
from cloudless.core.model.network.service_fault import ServiceFault
from cloudless.core.model.node_condition import (
    DOCKER_FIREWALL_MISSING,
    NAME_SERVER_DOWN,
    PRESSURES,
    RUNTIME_FAILURES,
    SHUTTING_DOWN,
    TUNNEL_DOWN,
)
from cloudless.core.monitoring.cluster_problem import CRITICAL, ERROR, WARNING, ClusterProblem
from cloudless.core.monitoring.problem_actions import ProblemAction, build_action
from cloudless.core.monitoring.problems.catalog import build_problem, join_names
from cloudless.core.monitoring.problems.routes.dependencies import (
    TASK_STATES,
    find_frozen_workload,
    find_unavailable_dependencies,
    list_dependencies,
)
from cloudless.core.monitoring.problems.routes.route_facts import Report, RouteFacts, join_urls, name_of, to_sentence
from cloudless.core.network.external_access.routes import HostPath, count_ready, routes_of
from cloudless.core.network.route_health.page_defects import PAGE_DEFECTS

START_GRACE_MS = 60_000
"""How long a stopped workload may take to start before the 503 responses of its routes count as an outage."""
_CONNECTION_FAILURES = (reasons.REFUSED, reasons.UNREACHABLE)
_BAD_REDIRECTS = (reasons.REDIRECT_LOOP, reasons.LOCAL_REDIRECT)
_REQUEST_FILTERS = {
    **dict.fromkeys(
        (*_CONNECTION_FAILURES, reasons.NO_READY_TASK, reasons.APPLICATION_ERROR, reasons.INVALID_RESPONSE),
        "--status 5xx",
    ),
    reasons.TIMEOUT: "--slower-than 5s",
}
_NAME_FAILURES = frozenset({NAME_SERVER_DOWN, "name-server-fault"})
_HOST_FAILURES = RUNTIME_FAILURES | _NAME_FAILURES | {"node-offline", SHUTTING_DOWN, DOCKER_FIREWALL_MISSING}
_REJECTION_CAUSES: dict[int, str] = {
    **dict.fromkeys((400, 421), "its settings may not allow this host name"),
    401: "it requires a password",
    403: "its files may be unreadable or missing, or it blocks the proxy's address",
    **dict.fromkeys((404, 410), "its files may be missing"),
    429: "its rate limit is exhausted; the limit may count all visitors under the proxy's address",
}
_STATUS_MEANINGS: dict[int, str] = {
    502: "or a server behind it drops the connection",
    503: "is unavailable, overloaded or in maintenance mode",
    504: "or a server behind it times out",
}


class BackendAnalysis:
    def __init__(self, facts: RouteFacts, record: WorkloadRecord) -> None:
        self._facts = facts
        self._record = record
        self._name = name_of(record)
        self._routes = [route for route in routes_of(record) if not route.route.redirect]
        self._task_reports = facts.list_task_reports(record)
        self._route_reports = [report for report in facts.list_route_reports(record) if self._is_current(report.fault)]

    def find_problem(self) -> ClusterProblem | None:
        if paused := self._find_unusable_task(reasons.PAUSED) or self._find_unusable_task(reasons.DISCONNECTED):
            return None if paused.causes else paused  # the workload's own problem already reports a paused container
        closed = self._find_closed_port()
        return closed if closed and closed.severity != WARNING else self._find_failing_requests() or closed

    def _is_current(self, fault: ServiceFault) -> bool:
        if not (routes := self._select_routes([fault])):
            return False
        if count_ready(self._facts.view, self._record, routes[0].route.port):
            return fault.reason != reasons.NO_READY_TASK
        return (
            fault.reason != reasons.NO_READY_TASK or self._facts.now_ms >= self._record.updated_at_ms + START_GRACE_MS
        )

    def _select_routes(self, faults: Iterable[ServiceFault]) -> list[HostPath]:
        names = {fault.route for fault in faults}
        return [entry for entry in self._routes if entry.route.home_page in names]

    def _find_unusable_task(self, reason: str) -> ClusterProblem | None:
        if not (reports := [report for report in self._task_reports if report.fault.reason == reason]):
            return None
        restart, nodes = self._build_action("workload restart"), sorted({report.node_id for report in reports})
        resume = "Resume it on its node with `docker unpause` or `kill -CONT`"
        return self._report(
            "route-failing",
            f"{self._describe_entrances()} not responding: {self._name} {TASK_STATES[reason]} on {join_names(nodes)}",
            f"{resume}, or run {restart}." if reason == reasons.PAUSED else f"Run {restart}.",
            actions=[restart],
            **_summarize(reports),
        )

    def _find_closed_port(self) -> ClusterProblem | None:
        routed = {entry.route.port for entry in self._routes}
        failing = {entry.route.port for entry in self._select_routes(report.fault for report in self._route_reports)}
        closed = [
            report
            for report in self._task_reports
            if report.fault.port and (report.fault.reason != reasons.PORT_STARTING or report.fault.port in failing)
        ]
        # Without Docker, a closed port says nothing about the application.
        closed = [report for report in closed if not self._facts.view.nodes[report.node_id].runtime_failure]
        if not closed:
            return None
        fault = min(
            (fault for _, fault in closed), key=lambda f: (f.port not in routed, f.reason != reasons.PORT_CLOSED)
        )
        reports = [report for report in closed if report.fault.port == fault.port]
        published = {port.name: port.published for port in self._record.spec.service.ports if port.published}
        routes = [entry for entry in self._routes if entry.route.port == fault.port]
        urls = self._facts.list_urls(routes)
        target = join_urls(urls) or f"its published port {published.get(fault.port, fault.port)}"
        is_partial = len(reports) < len(self._facts.list_serving_tasks(self._record))
        subject = self._name_tasks(report.fault for report in reports) if is_partial else self._name
        severity = ERROR if is_partial and not failing else CRITICAL
        logs, restart = self._build_action("workload logs"), self._build_action("workload restart")
        if fault.reason == reasons.PORT_CLOSED:
            fix, actions = (
                f"The port was open earlier. Run {logs} to see why it closed, then {restart}.",
                [logs, restart],
            )
        else:
            fix, actions = f"{to_sentence(fault.hint)} Run {logs} to see whether the program has started.", [logs]
            if urls:
                explain = self._build_explain_action(urls[0])
                fix, actions = f"{fix} To test the port again, run {explain}.", [logs, explain]
            if not routes and routed.union(published) - {report.fault.port for report in closed}:
                severity, fix = WARNING, f"If the port is unused, stop publishing it. {fix}"
        message = f"{subject} cannot serve {target}: {fault.message}"
        return self._report(
            "route-port-closed", message, fix, severity=severity, actions=actions, routes=urls, **_summarize(reports)
        )

    def _find_failing_requests(self) -> ClusterProblem | None:
        reports = sorted(self._route_reports, key=lambda report: (report.fault.partial, not report.fault.tasks))
        if not reports:
            return None
        fault, summary = reports[0].fault, _summarize(reports)
        proxies = sorted({report.node_id for report in reports if report.fault.reason == fault.reason})
        tasks = self._facts.list_serving_tasks(self._record)
        hosts = sorted({task.desired.node_id for task in [task for task in tasks if task.id in fault.tasks] or tasks})
        urls = self._facts.list_urls(self._select_routes(report.fault for report in reports))
        is_retried = fault.partial and fault.reason in _CONNECTION_FAILURES
        effect = "are retried on other replicas" if is_retried else _describe_effect(fault)
        cause = self._describe_cause(fault, join_names(proxies), join_names(hosts))
        fix, actions = self._suggest_fix(fault, urls[0])
        if fault.reason == reasons.UNREACHABLE and set(hosts) <= set(proxies) and len(hosts) == 1:
            # No other node is involved. A full listen queue drops connections in the same way as a firewall.
            cause = f"{self._name} no longer accepts connections, even from its own node {hosts[0]}"
            fix, actions = self._suggest_fix(replace(fault, reason=reasons.TIMEOUT), urls[0])
            fix = f"{fix} Otherwise, check the firewall of {hosts[0]}."
        if fault.reason in (reasons.TIMEOUT, reasons.INCOMPLETE_PAGE) and hosts and set(hosts).isdisjoint(proxies):
            path = f"from {join_names(hosts)} to {join_names(proxies)}"
            cause = f"{cause}, possibly because of the network {path}"
            fix = f"{fix} If the site works through {hosts[0]}, check the MTU and the packet loss between the nodes."
        if fault.reason == reasons.NO_READY_TASK:
            summary["since_ms"] = max(summary["since_ms"], self._record.updated_at_ms)
        problem = self._report(
            "route-failing",
            f"{'some ' * fault.partial}requests to {join_urls(urls)} {effect}: {cause}",
            fix if is_retried else fix + self._suggest_request_log(fault),
            severity=ERROR if is_retried else CRITICAL,
            causes=self._list_node_causes(fault, proxies, hosts),
            actions=actions,
            routes=urls,
            **summary | {"nodes": [*proxies, *hosts]},
        )
        return problem if fault.reason in _CONNECTION_FAILURES else self._add_dependency(problem)

    def _describe_cause(self, fault: ServiceFault, proxies: str, hosts: str) -> str:
        subject = self._name_tasks([fault]) if fault.partial and fault.tasks else self._name
        backend = f"{subject} on {hosts}" if hosts else subject
        meaning = _STATUS_MEANINGS.get(fault.status, "reports an application error")
        loss = _REJECTION_CAUSES.get(fault.status, "its settings may have changed")
        return {
            reasons.NO_READY_TASK: f"{self._name} has no ready task",
            reasons.REFUSED: f"connections from the proxy on {proxies} to {backend} are refused",
            reasons.UNREACHABLE: f"the proxy on {proxies} cannot reach {backend}",
            reasons.MISSING_CONTENT: f"{subject} no longer serves its home page, and {loss}",
            reasons.EMPTY_PAGE: f"{subject} returns a blank home page",
            reasons.INCOMPLETE_PAGE: f"only a part of the home page of {subject} arrives",
            reasons.UNDECODABLE_PAGE: f"the home page of {subject} does not match its Content-Encoding header",
            reasons.MISSING_ASSET: f"{subject} no longer serves the stylesheets and scripts of its home page",
            reasons.REDIRECT_LOOP: f"{subject} redirects its home page in a loop",
            reasons.LOCAL_REDIRECT: f"{subject} redirects its visitors to localhost",
            reasons.TIMEOUT: f"{subject} accepts connections but does not respond",
            reasons.INVALID_RESPONSE: f"{subject} closes connections without a valid HTTP response",
        }.get(fault.reason, f"{subject} {meaning}")

    def _suggest_fix(self, fault: ServiceFault, url: str) -> tuple[str, list[ProblemAction]]:
        if fault.reason in _CONNECTION_FAILURES:
            explain = self._build_explain_action(url)
            check = "Check the firewalls between the nodes, and that Docker's bridges are up and have their addresses."
            return f"Run {explain} to test the port. {check}", [explain]
        if fault.reason == reasons.NO_READY_TASK:
            explain = self._build_action("workload explain")
            return f"Run {explain} to see why.", [explain]
        logs, restart = self._build_action("workload logs"), self._build_action("workload restart")
        backends = list_dependencies(self._facts, self._record)
        also = f" Also check {join_names(backends)}, on which it depends." if backends else ""
        if fault.reason == reasons.APPLICATION_ERROR:
            return f"Run {logs} to find the cause.{also}", [logs]
        if fault.reason == reasons.TIMEOUT:
            return f"Run {logs} to find the cause.{also} If the application hangs, run {restart}.", [logs, restart]
        if fault.reason in _BAD_REDIRECTS:
            check = "Check the application's base URL, and make it trust the X-Forwarded-Proto header."
            return f"{check} See {logs}.", [logs]
        protocol = " If the route is new, check its `port` and `protocol`."
        return f"Run {logs} to find the cause.{protocol * (fault.reason == reasons.INVALID_RESPONSE)}", [logs]

    def _suggest_request_log(self, fault: ServiceFault) -> str:
        if not (filters := _REQUEST_FILTERS.get(fault.reason)):
            return ""
        return f" To list the affected requests, run `cloudless workload logs {self._name} --requests {filters}`."

    def _list_node_causes(self, fault: ServiceFault, proxies: list[str], hosts: list[str]) -> list[str]:
        kinds = {"firewall-blocks", "nftables-fault"} if fault.reason in _CONNECTION_FAILURES else PRESSURES
        causes = [problem for problem in self._facts.list_problems(hosts) if problem.kind in _HOST_FAILURES | kinds]
        if not fault.tasks:  # no probe blames a task
            causes += [p for p in self._facts.list_problems(proxies) if p.kind in _NAME_FAILURES | {"proxy-fault"}]
        causes += [p for p in self._facts.list_problems((*hosts, *proxies)) if p.kind in (TUNNEL_DOWN, "tunnel-broken")]
        return list(dict.fromkeys(cause.id for cause in causes))

    def _add_dependency(self, problem: ClusterProblem) -> ClusterProblem:
        dependency = next(find_unavailable_dependencies(self._facts, self._record, problem.since_ms), None)
        if dependency is None:
            return self._add_freeze(problem)
        link = "its dependency" if dependency.is_declared else "a possible cause is that"
        first_step = f"First run {dependency.action}." if dependency.action else f"First check {dependency.name}."
        return replace(
            problem,
            message=f"{problem.message}; {link} {dependency.name} {dependency.state}",
            fix=f"{first_step} {problem.fix}",
            causes=(*problem.causes, *([dependency.problem.id] if dependency.problem else [])),
            actions=(*filter(None, [dependency.action]), *problem.actions),
        )

    def _add_freeze(self, problem: ClusterProblem) -> ClusterProblem:
        if problem.causes or not (frozen := find_frozen_workload(self._facts, self._record, problem.since_ms)):
            return problem
        logs = self._build_action("workload logs")
        return replace(
            problem,
            message=f"{problem.message}; a backup has frozen {frozen}",
            fix=f"Wait for the freeze to end, and run {logs} if requests still fail. To avoid long freezes, change "
            "the volume's backup method.",
            actions=(logs,),
        )

    def _report(self, kind: str, message: str, fix: str, causes: Sequence[str] = (), **fields: Any) -> ClusterProblem:
        own = [problem.id for problem in self._facts.list_problems([self._name]) if problem.severity == CRITICAL]
        fields.setdefault("routes", self._facts.list_urls(self._routes))
        return build_problem(kind, self._name, message, fix, causes=[*own, *causes], workloads=[self._name], **fields)

    def _describe_entrances(self) -> str:
        ports = [f"published port {port.published}" for port in self._record.spec.service.ports if port.published]
        names = self._facts.list_urls(self._routes) or ports
        return f"{join_urls(names)} {'are' if len(names) > 1 else 'is'}"

    def _name_tasks(self, faults: Iterable[ServiceFault]) -> str:
        tasks = sorted({task_id for fault in faults for task_id in fault.tasks})
        return f"{self._name} ({join_names(tasks)})"

    def _build_explain_action(self, url: str) -> ProblemAction:
        return build_action("ingress explain", self._record.namespace, url, arguments=shlex.quote(join_urls([url])))

    def _build_action(self, subcommand: str) -> ProblemAction:
        return build_action(subcommand, self._record.namespace, self._record.name)


def _describe_effect(fault: ServiceFault) -> str:
    if fault.reason == reasons.TIMEOUT:
        return "time out"
    if fault.reason in (reasons.UNREACHABLE, *_BAD_REDIRECTS) or fault.reason in PAGE_DEFECTS:
        return "fail"
    return f"fail with status {fault.status or 502}"


def _summarize(reports: Sequence[Report]) -> dict[str, Any]:
    return {
        "reason": reports[0].fault.reason,
        "since_ms": min(report.fault.since_ms for report in reports),
        "tasks": [task_id for report in reports for task_id in report.fault.tasks],
        "nodes": [report.node_id for report in reports],
    }
