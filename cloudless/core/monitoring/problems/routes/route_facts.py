"""The inputs that the rules for routes share."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import NamedTuple

from cloudless.core.model import TaskState, WorkloadMode, WorkloadRecord
from cloudless.core.model.network.service_fault import ServiceFault
from cloudless.core.monitoring.cluster_problem import WARNING, ClusterProblem
from cloudless.core.monitoring.problems.catalog import join_names
from cloudless.core.network.external_access.node_network_status import NetworkNode, list_nodes
from cloudless.core.network.external_access.routes import HostPath, build_url
from cloudless.core.network.maintenance.lookup import find_switch
from cloudless.core.state.cluster_view import Task, View


class Report(NamedTuple):
    node_id: str
    fault: ServiceFault


class RouteFacts:
    """`problems` are the problems of nodes and workloads, which can be the causes of a route's problem."""

    def __init__(self, view: View, problems: Sequence[ClusterProblem], now_ms: int) -> None:
        self.view = view
        self.now_ms = now_ms
        self._problems = defaultdict(list)
        for problem in problems:
            if problem.kind == "tunnel-broken":
                for node_id in problem.nodes:
                    self._problems[node_id].append(problem)
            elif problem.severity != WARNING or problem.kind == "firewall-blocks":
                self._problems[problem.subject].append(problem)
        self._reports = defaultdict(list)
        for node_id, node in sorted(view.nodes.items()):
            if node.reachable and node.info and node.info.network:
                for fault in node.info.network.service_faults:
                    self._reports[fault.workload].append(Report(node_id, fault))

    @cached_property
    def proxy_nodes(self) -> list[NetworkNode]:
        return [node for node in list_nodes(self.view, restricted=True) if node.proxy]

    def list_urls(self, routes: Iterable[HostPath]) -> list[str]:
        return list(dict.fromkeys(build_url(route, self.proxy_nodes) for route in routes))

    def list_problems(self, subjects: Iterable[str]) -> list[ClusterProblem]:
        return [problem for subject in sorted(set(subjects)) for problem in self._problems.get(subject, ())]

    def list_tasks(self, record: WorkloadRecord) -> list[Task]:
        tasks = (self.view.tasks[task_id] for task_id in sorted(self.view.tasks_of(record.namespace, record.name)))
        return [
            task for task in tasks if task.wanted and task.desired.workload_uid == record.uid and not task.desired.run
        ]

    def list_route_reports(self, record: WorkloadRecord) -> list[Report]:
        """During maintenance, the remaining reports are outdated, because agents do not watch the routes."""
        reports = () if find_switch(self.view, record) else self._reports.get(name_of(record), ())
        return [report for report in reports if report.fault.route]

    def list_task_reports(self, record: WorkloadRecord) -> list[Report]:
        """Return the faults of the tasks that receive traffic, or of all active tasks if none is ready."""
        reports = [report for report in self._reports.get(name_of(record), ()) if not report.fault.route]
        tasks = {(task.desired.node_id, task.id) for task in self.list_serving_tasks(record)} if reports else set()
        return [report for report in reports if (report.node_id, *report.fault.tasks) in tasks]

    def list_serving_tasks(self, record: WorkloadRecord) -> list[Task]:
        active = [task for task in self.list_tasks(record) if task.active]
        return [
            task for task in active if task.state is TaskState.RUNNING and task.observed and task.observed.ready
        ] or active


def name_of(record: WorkloadRecord) -> str:
    return f"{record.namespace}/{record.name}"


def is_scaled_to_zero(record: WorkloadRecord) -> bool:
    return record.spec.mode is WorkloadMode.REPLICATED and not record.spec.replicas and not record.spec.schedule


def join_urls(urls: Iterable[str]) -> str:
    """Omit the schemes, which notifications would escape."""
    return join_names([url.split("://", 1)[-1] for url in urls])


def to_sentence(hint: str) -> str:
    return f"{hint[:1].upper()}{hint[1:]}."
