"""Find the tasks and volumes that a failing node affects, and build advice that protects those volumes."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cached_property

from cloudless.core.backups.volumes.restore_advice import suggest_restore
from cloudless.core.model import FailoverMode, TaskDesired, VolumeRecord
from cloudless.core.monitoring.problem_actions import ProblemAction, build_action
from cloudless.core.monitoring.problems.catalog import join_names
from cloudless.core.network.external_access.routes import list_routes
from cloudless.core.network.public_dns.zone_catalog import is_managed
from cloudless.core.standbys.evacuations import describe_runtime_move
from cloudless.core.standbys.failover import find_suspension
from cloudless.core.standbys.groups import find_volume_group
from cloudless.core.state.cluster_view import View
from cloudless.core.state.preview_catalog import is_production
from cloudless.core.volumes.standby_state import describe_pending_failover, suggest_failover

REPLACE_COMMAND = "`cloudless node add --prepare --replace root@HOST`"
_FAIL_OVER = build_action("volume failover", arguments="VOLUME")
_RESTORE = build_action("backup restore", arguments="VOLUME")


@dataclass(frozen=True, slots=True)
class NodeContents:
    """The active tasks and the volumes of one node.

    `hidden_volumes` counts the volumes in namespaces that the caller may not see. They are not listed in `volumes`.
    `replicated` lists those of `volumes` that have a standby. `failing_over` lists the volumes that fail over
    automatically, and `backed_up` lists the other volumes that have a backup.
    `has_routes` is true if the cluster has a route that the caller may see and whose DNS records it does not manage.
    `moving` lists the volumes that leave the node because Docker has failed.
    `moved` lists the workloads that have left the node since that failure or a disk failure started.
    """

    tasks: tuple[TaskDesired, ...] = ()
    volumes: tuple[str, ...] = ()
    hidden_volumes: int = 0
    backed_up: tuple[str, ...] = ()
    replicated: tuple[str, ...] = ()
    failing_over: tuple[str, ...] = ()
    has_routes: bool = False
    moving: tuple[str, ...] = ()
    moved: tuple[str, ...] = ()

    def describe_takeover(self, host: str, *, is_data_readable: bool) -> Iterator[str]:
        """Yield what happens to the services and protected volumes of a host that has a fault but is online."""
        if self.moved:
            yield f"The cluster has moved {join_names(self.moved)} off {host}."
        if is_data_readable:
            if self.moving:
                yield f"Keep {host} running. The cluster tries to move {join_names(self.moving)} without loss."
            return
        if self.failing_over:
            yield f"The cluster is failing {join_names(self.failing_over)} over to another node."
        if manual := [name for name in self.replicated if name not in self.failing_over]:
            yield (
                f"There is no automatic failover of {join_names(manual)}. If you cannot repair {host} and can lose the "
                f"latest writes, run {_FAIL_OVER}."
            )

    def describe_recovery(self, host: str) -> str:
        """Return the advice for a host that cannot be restarted. The advice names the data that would be lost."""
        replace = f"If the host is permanently lost, run {REPLACE_COMMAND}"
        if not self.volumes and not self.hidden_volumes:
            return f"{replace}."
        parts = [f"volume{'s' * (len(self.volumes) > 1)} {join_names(self.volumes)}"] if self.volumes else []
        if self.hidden_volumes:
            parts.append(f"{self.hidden_volumes} volume{'s' * (self.hidden_volumes > 1)} in other projects")
        if self.failing_over == self.volumes and not self.hidden_volumes:
            return f"If the whole host is down, wait for the automatic failover of {parts[0]}. {replace} afterward."
        if alternatives := " ".join(self._describe_other_copies()):
            return (
                f"Node {host} holds the current data of {', and of '.join(parts)}, so recover its disk if you can. "
                f"{replace}. {alternatives}"
            )
        no_backup = f"The cluster has no backup of {join_names(self.volumes)}. " if self.volumes else ""
        return (
            f"Node {host} holds the only copy of {', and of '.join(parts)}, so recover its disk if you can. "
            f"{no_backup}{replace}."
        )

    def list_recovery_actions(self) -> Iterator[ProblemAction]:
        """Yield the actions that `describe_recovery` mentions. The user chooses the volume."""
        if any(name not in self.failing_over for name in self.replicated):
            yield _FAIL_OVER
        if self.backed_up:
            yield _RESTORE

    def _describe_other_copies(self) -> Iterator[str]:
        if self.failing_over:
            yield f"Before you replace the host, wait for the automatic failover of {join_names(self.failing_over)}."
        if manual := [name for name in self.replicated if name not in self.failing_over]:
            yield (
                f"There are standbys of {join_names(manual)}. To use them before you replace the host, "
                f"run {_FAIL_OVER}."
            )
        if self.backed_up:
            yield (
                f"There are backups of {join_names(self.backed_up)}. Only if the disk is lost, restore them on another "
                f"node with {_RESTORE}."
            )


class ContentsIndex:
    """Looks up the contents of nodes. Only objects in the namespaces that `may_see` accepts are named."""

    def __init__(self, view: View, may_see: Callable[[str], bool]) -> None:
        self._view = view
        self._may_see = may_see

    def get(self, node_id: str) -> NodeContents:
        tasks = (self._view.tasks[task_id] for task_id in sorted(self._view.tasks_on(node_id)))
        records = self._volumes_by_node.get(node_id, [])
        visible = sorted(f"{record.namespace}/{record.name}" for record in records if self._may_see(record.namespace))
        replicated = tuple(name for name in visible if suggest_failover(self._view, *name.split("/")))
        automatic = {f"{record.namespace}/{record.name}" for record in records if self._expects_failover(record)}
        manual = (name for name in visible if name not in automatic)
        return NodeContents(
            tuple(task.desired for task in tasks if task.active and self._may_see(task.desired.namespace)),
            tuple(visible),
            len(records) - len(visible),
            tuple(name for name in manual if suggest_restore(self._view, *name.split("/"))),
            replicated,
            tuple(name for name in visible if name in automatic),
            self._has_routes,
            tuple(name for name in replicated if describe_runtime_move(self._view, *name.split("/"))),
            tuple(self._find_moved_workloads(node_id)),
        )

    def _find_moved_workloads(self, node_id: str) -> Iterator[str]:
        node = self._view.nodes.get(node_id)
        if node is None or (failure := node.runtime_failure) is None:
            return
        on_node = (self._view.tasks[task_id].desired for task_id in sorted(self._view.tasks_on(node_id)))
        stopped = [task for task in on_node if task.stopped_at_ms > failure.since_ms and self._may_see(task.namespace)]
        for namespace, name in sorted({(task.namespace, task.workload) for task in stopped}):
            tasks = (self._view.tasks[task_id] for task_id in sorted(self._view.tasks_of(namespace, name)))
            node_ids = {task.desired.node_id for task in tasks if task.active}
            if node_ids and node_id not in node_ids:
                yield f"{namespace}/{name}"

    def _expects_failover(self, record: VolumeRecord) -> bool:
        """A host's coordinator is reported as down before its node is, so the failover may not be pending yet."""
        node, protection = self._view.nodes.get(record.node_id), record.protection
        is_working = node is not None and node.reachable and node.pool_failure is None
        if is_working and protection is not None and protection.failover is FailoverMode.AUTO:
            group = find_volume_group(self._view, record.namespace, record.name)
            return group is not None and not find_suspension(self._view, group, 0.0)
        return bool(describe_pending_failover(self._view, record.namespace, record.name))

    @cached_property
    def _has_routes(self) -> bool:
        visible = (entry for entry in list_routes(self._view) if self._may_see(entry.workload.namespace))
        return not all(is_managed(self._view, entry.host, entry.workload.namespace) for entry in visible)

    @cached_property
    def _volumes_by_node(self) -> dict[str, list[VolumeRecord]]:
        volumes: dict[str, list[VolumeRecord]] = {}
        for entry in self._view.entries_of(VolumeRecord).values():
            if is_production(self._view, entry.record.namespace):
                volumes.setdefault(entry.record.node_id, []).append(entry.record)
        return volumes
