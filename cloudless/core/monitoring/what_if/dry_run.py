"""Run the workload planner on a copy of the state in which some nodes are unreachable.

The agents of the remaining nodes are assumed to download images and to start and stop tasks successfully. The downtime
of the lost nodes advances, but the wall clock does not, so that schedules and rollout deadlines do not affect the
result.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import NodeStatus, Reachability, TaskDesired, TaskObserved, TaskState
from cloudless.core.orchestration.status_summary import stored_downtimes
from cloudless.core.orchestration.workload_planner import WorkloadPlan, plan_workloads
from cloudless.core.scheduling import FreeCapacity
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.state.sandbox import Sandbox

ROUNDS_MAX = 20
"""The maximum number of plans for one downtime. Preemptions, placement groups and sidecars each need a few plans."""


class DryRun:
    """`view` is the predicted state, and `plans` contains the latest plan of each affected workload."""

    def __init__(self, view: View, lost_node_ids: Collection[str], now_ms: int) -> None:
        self.view = Sandbox(view)
        self.now_ms = now_ms
        self.plans: dict[tuple[str, str], WorkloadPlan] = {}
        for node in view.nodes.values():
            if node.info is not None and node.info.downloads is not None:  # Without a report, no move waits.
                self.view.put(keys.node_info(node.id), replace(node.info, downloads=None))
        for node_id in sorted(lost_node_ids):
            self._mark_unreachable(node_id)
            for task_id in view.tasks_on(node_id):
                self._mark_affected(view.tasks[task_id].desired)

    def settle(self, downtime_s: float) -> None:
        """Plan until nothing changes, as the leader does when the nodes have been unreachable for `downtime_s`."""
        stored = stored_downtimes(self.view, self.now_ms)
        unreachable_s = {node_id: stored_s + downtime_s for node_id, stored_s in stored.items()}
        for _ in range(ROUNDS_MAX):
            self._report_tasks()
            capacity = FreeCapacity(self.view, unreachable_s)
            result = plan_workloads(self.view, sorted(self.plans), self.now_ms, 0, unreachable_s, capacity)
            self.plans |= {(plan.namespace, plan.name): plan for plan in result.workloads}
            if not result.plan.changes:
                return
            self.view.apply(result.plan.changes)
            for record in (put.record for change in result.plan.changes for put in change.puts):
                if isinstance(record, TaskDesired):  # A preempted task belongs to another workload.
                    self._mark_affected(record)

    def list_reachable_tasks(self, namespace: str, workload: str) -> list[Task]:
        """Return a workload's unfinished tasks on the remaining nodes."""
        tasks = (self.view.tasks[task_id] for task_id in sorted(self.view.tasks_of(namespace, workload)))
        return [
            task
            for task in tasks
            if not task.ended and (node := self.view.nodes.get(task.desired.node_id)) is not None and node.reachable
        ]

    def _mark_unreachable(self, node_id: str) -> None:
        node = self.view.nodes.get(node_id)
        if node is not None and node.reachable:
            status = NodeStatus(reachability=Reachability.UNREACHABLE, since_ms=self.now_ms)
            self.view.put(keys.node_status(node_id), status)

    def _mark_affected(self, task: TaskDesired) -> None:
        self.plans.setdefault((task.namespace, task.workload), WorkloadPlan(task.namespace, task.workload))

    def _report_tasks(self) -> None:
        """Write the reports that agents send after they have started or stopped their tasks."""
        for task in [task for ref in sorted(self.plans) for task in self.list_reachable_tasks(*ref)]:
            if task.observed is None or not task.wanted:
                state = TaskState.RUNNING if task.wanted else TaskState.STOPPED
                first_report = TaskObserved(task_id=task.id, node_id=task.desired.node_id, sequence=1, state=state)
                self.view.put(keys.task_observed(task.id), replace(task.observed or first_report, state=state))
