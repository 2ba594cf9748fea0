"""Delay the stop of an outdated task until its node has the image of the replacement.

::

    the leader writes `TaskDesired.prefetch` ─► the agent fetches the image ─► it reports `TaskObserved.prefetch`
    ─► the leader stops the old task ─► the replacement prefers the same node

All state is in the records of the old task, so a new leader continues where the old leader stopped. A task is stopped
without a prefetch in these cases:

- It is not running, or its node is unreachable, so stopping it causes no downtime. A task whose prefetch has already
  failed is kept while it restarts, because its replacement could not start.
- The node has the image, because the old task uses it and the pull policy is not ALWAYS.
- The node is unsuitable for the new template, for example because a node selector requires another architecture.

A node that is cordoned, draining, tainted or out of disk space does not get the replacement. It still fetches the
image to verify that the image is available. If that fetch fails because the disk is full, the task is stopped.

A task that stops before it is replaced on another node waits for that node instead. The leader writes
`TaskDesired.next_node_id`, and `core.volumes.downloads` describes the rest.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace

from cloudless.core import keys
from cloudless.core.model import (
    ExecutorKind,
    ImagePullPolicy,
    Placement,
    PrefetchRequest,
    TaskDesired,
    TaskSpec,
    WorkloadRecord,
)
from cloudless.core.model.node_condition import DISK_PRESSURE, INODE_PRESSURE
from cloudless.core.orchestration.placement_requests import build_placement_request
from cloudless.core.orchestration.prefetch.prefetch_status import (
    has_prefetch_failed,
    has_run_out_of_space,
    is_prefetched,
    is_worth_keeping,
)
from cloudless.core.orchestration.task_inventory import Occupant, tasks_of
from cloudless.core.orchestration.task_transactions import DecisionStamp, Template
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.registry_logins import find_effective_login
from cloudless.core.scheduling import find_static_obstacle
from cloudless.core.state.cluster_view import Node, Task, View
from cloudless.core.tasks.node_features import START
from cloudless.core.tasks.registry_digests import build_reference, get_pull_policy
from cloudless.core.volumes.downloads import find_task_download_wait
from cloudless.core.waits import NO_WAIT, Wait

LOOKAHEAD_MAX = 10
"""How many tasks of a rolling update prefetch the image before it is their turn. This limits the load on a registry."""


@dataclass(slots=True)
class PrefetchPlanner:
    """Collects the prefetch requests of one workload plan. `get_template` returns the template of a generation."""

    view: View
    record: WorkloadRecord
    get_template: Callable[[int], Template]
    _requested: set[str] = field(default_factory=set)
    _next_node_ids: dict[str, str] = field(default_factory=dict)
    _previous_tasks: dict[int, Task] | None = None

    def must_wait(self, occupant: Occupant) -> bool:
        """Return whether an outdated task must keep running because its node does not have the new image yet."""
        return self._is_needed(occupant) and not (is_prefetched(occupant) or has_run_out_of_space(self.view, occupant))

    def request(self, occupants: Iterable[Occupant]) -> None:
        self._requested.update(occupant.task.id for occupant in occupants)

    def is_leaving(self, occupant: Occupant) -> bool:
        """Return whether a task is evicted, or is outdated on a node that does not accept its replacement."""
        node = self.view.nodes.get(occupant.task.desired.node_id)
        return occupant.draining or (occupant.outdated and node is not None and node.spec.cordoned)

    def request_move(self, occupant: Occupant, node_id: str) -> Wait:
        """Let a node download what a task's replacement needs. Return why the task must keep running, or ""."""
        if not occupant.running:
            return NO_WAIT
        if wait := find_task_download_wait(self.view, occupant.task, node_id, occupant.target):
            self._next_node_ids[occupant.task.id] = node_id
        return wait.with_prefix(f"task {occupant.task.id} keeps running, because ")

    def plan_changes(self, remaining: Iterable[Occupant], stamp: DecisionStamp) -> Iterator[Change]:
        """Yield the changes that add, renew or cancel the prefetch requests of the tasks that keep running."""
        for occupant in remaining:
            task = occupant.task
            kept_node_id = task.desired.next_node_id if task.desired.next_node_id and self.is_leaving(occupant) else ""
            next_node_id = self._next_node_ids.get(task.id, kept_node_id)
            if next_node_id != task.desired.next_node_id:
                yield _write_next_node(task, next_node_id, stamp)
                continue
            if task.desired.prefetch is None and task.id not in self._requested:
                continue
            if (request := self._choose_request(occupant)) != task.desired.prefetch:
                yield _write_request(task, request, stamp)

    def find_node_with_image(self, slot: int, template: Template) -> str:
        """Return the node that has the image for the replacement of a slot's task, if the replacement should use it.

        If the image is unchanged, the old task's node is returned only for a workload with one replica and no placement
        preferences. A restart can therefore still spread the replicas of a workload or move them to preferred nodes.
        """
        previous = self._find_previous_task(slot)
        if previous is not None and previous.desired.next_node_id:
            return previous.desired.next_node_id
        if template.spec.executor is not ExecutorKind.DOCKER:
            return ""
        if previous is None or previous.wanted or previous.desired.task_generation == template.generation:
            return ""
        request, spec = previous.desired.prefetch, self.record.spec
        is_fetched = request is not None and request.generation == template.generation
        stays = spec.replicas == 1 and not _has_preferences(spec.placement) and _has_same_image(previous, template.spec)
        return previous.desired.node_id if is_fetched or stays else ""

    def _find_previous_task(self, slot: int) -> Task | None:
        if self._previous_tasks is None:
            tasks = tasks_of(self.view, self.record.namespace, self.record.name)
            ordered = sorted(
                (task for task in tasks if not task.desired.run), key=lambda task: task.desired_create_revision
            )
            self._previous_tasks = {t.desired.slot: t for t in ordered if t.desired.workload_uid == self.record.uid}
        return self._previous_tasks.get(slot)

    def _is_needed(self, occupant: Occupant) -> bool:
        if not (occupant.outdated and is_worth_keeping(occupant)):
            return False
        template, node = self.get_template(occupant.target), self.view.nodes[occupant.task.desired.node_id]
        spec = template.spec
        if spec.executor is not ExecutorKind.DOCKER:
            return False
        if get_pull_policy(spec) is not ImagePullPolicy.ALWAYS and _has_same_image(occupant.task, spec):
            return False
        if node.info is None:
            return False
        request = replace(build_placement_request(self.record, template, ""), accepts_last_resort=True)
        return find_static_obstacle(request, _make_schedulable(node)) is None

    def _choose_request(self, occupant: Occupant) -> PrefetchRequest | None:
        """Return the request that a task should have. A new request makes the agent retry without a backoff."""
        if not self._is_needed(occupant):
            return None
        existing, spec = occupant.task.desired.prefetch, self.get_template(occupant.target).spec
        if existing is not None and existing.generation == occupant.target:
            login = find_effective_login(self.view, self.record.namespace, spec.image)
            has_new_login = login is not None and login.mod_revision > existing.revision
            if not (has_new_login and has_prefetch_failed(occupant)):
                return existing
        return PrefetchRequest(
            revision=self.view.revision,
            generation=occupant.target,
            image=build_reference(spec),
            image_digest=spec.image_digest,
            image_pull_policy=get_pull_policy(spec),
        )


def _make_schedulable(node: Node) -> Node:
    """Return a copy of a node without the restrictions that prevent new tasks but do not prevent a fetch."""
    assert node.info is not None
    info = replace(
        node.info,
        conditions=tuple(c for c in node.info.conditions if c.kind not in (DISK_PRESSURE, INODE_PRESSURE)),
        unable={feature: reason for feature, reason in node.info.unable.items() if feature != START},
    )
    return replace(node, info=info, spec=replace(node.spec, cordoned=False, draining=False, taints=()))


def _has_same_image(task: Task, spec: TaskSpec) -> bool:
    old = task.desired.spec
    return (old.executor, old.image_digest) == (spec.executor, spec.image_digest) and build_reference(
        old
    ) == build_reference(spec)


def _has_preferences(placement: Placement) -> bool:
    terms = (*placement.workload_affinity, *placement.workload_anti_affinity)
    return any(term.weight for term in placement.node_affinity) or any(term.weight for term in terms)


def _write_request(task: Task, request: PrefetchRequest | None, stamp: DecisionStamp) -> Change:
    action = f"fetch image {request.image}" if request is not None else "cancel the image prefetch"
    desired = replace(task.desired, prefetch=request, term=stamp.term)
    return _write_task(task, desired, f"{action} on {task.desired.node_id}")


def _write_next_node(task: Task, node_id: str, stamp: DecisionStamp) -> Change:
    action = f"start the downloads on {node_id}" if node_id else "cancel the downloads"
    return _write_task(task, replace(task.desired, next_node_id=node_id, term=stamp.term), action)


def _write_task(task: Task, desired: TaskDesired, action: str) -> Change:
    key = keys.task_desired(task.id)
    return Change(
        puts=(PutRecord(key, desired),),
        preconditions=(Precondition(key, task.desired_revision),),
        reason=f"{action} for the replacement of {task.id}",
    )
