"""The public API for nodes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from cloudless.client.api.session import SessionBound
from cloudless.client.operations import node_drain, nodes
from cloudless.client.progress import warn
from cloudless.core.monitoring.loss_report import LossReport
from cloudless.errors import Conflict
from cloudless.rpc.v1 import node_pb2


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    """A snapshot of a node.

    Attributes:
        id: The ID of the node.
        state: `ENROLLING`, `READY`, `CORDONED`, `DRAINING`, `DRAINED` or `OFFLINE`.
        host: The IP address or host name of the node, or `None` if its agent has never connected.
        labels: The labels from the agent's settings and from `Nodes.label`.
        task_count: The number of tasks on the node that have not terminated.
        cpu_millicores: The CPU capacity for tasks.
        memory_mb: The memory capacity for tasks.
        version: The cloudless version of the node's agent.
    """

    id: str
    state: str
    host: str | None
    labels: Mapping[str, str]
    task_count: int
    cpu_millicores: int
    memory_mb: int
    version: str


class Nodes(SessionBound):
    """The nodes of a cluster."""

    def list(self, *, labels: Mapping[str, str] | None = None) -> tuple[Node, ...]:
        """Return all nodes, or only the nodes that have all of the given `labels`."""
        with self._session.operation() as client:
            return tuple(map(_to_node, nodes.list_nodes(client, labels)))

    def get(self, node_id: str) -> Node:
        """Return one node.

        Raises:
            NotFound: The node does not exist.
        """
        with self._session.operation() as client:
            return _to_node(nodes.get_node(client, node_id))

    def label(self, node_id: str, labels: Mapping[str, str | None]) -> Node:
        """Set labels on a node. The value `None` removes a label. Other labels stay unchanged."""
        to_set = {key: value for key, value in labels.items() if value is not None}
        to_remove = [key for key, value in labels.items() if value is None]
        with self._session.operation() as client:
            return _to_node(nodes.label_node(client, node_id, to_set, to_remove).node)

    def cordon(self, node_id: str) -> Node:
        """Stop scheduling new tasks on a node. Its existing tasks keep running."""
        with self._session.operation() as client:
            return _to_node(nodes.cordon_node(client, node_id).node)

    def uncordon(self, node_id: str) -> Node:
        """Make a node schedulable again, and cancel its drain."""
        with self._session.operation() as client:
            return _to_node(nodes.uncordon_node(client, node_id).node)

    def drain(self, node_id: str, *, force: bool = False, timeout: float = 300.0) -> Node:
        """Move all tasks off a node, and wait until the node is empty.

        A task whose persistent volume is stored on the node cannot move. It is stopped until you uncordon the node.
        Volumes with a standby are the exception: they move to another node together with their tasks.

        Args:
            force: Drain the node even if a task would restart without the data in its image's `VOLUME` directories.
            timeout: The maximum time to wait. With 0, the method does not wait.

        Raises:
            Conflict: A task would lose data, and `force` is not set. Nothing was changed.
            WaitTimeout: The node still has tasks after `timeout`. The drain continues.
        """
        with self._session.operation() as client:
            warnings = node_drain.list_drain_warnings(client, node_id)
            if warnings and not force:
                message = f"node {node_id} was not drained: {'; '.join(warnings)}"
                raise Conflict(message, hint="pass force=True to drain the node anyway")
            for warning in warnings:
                warn(warning)
            for task in nodes.drain_node(client, node_id).bound_tasks:
                warn(f"task {task.task_id} cannot move, because its volume {task.volume} is stored on node {node_id}")
            if timeout:
                node_drain.wait_drained(client, node_id, timeout)
            return _to_node(nodes.get_node(client, node_id))

    def what_if(self, name: str, *others: str) -> LossReport:
        """Predict what happens if the named nodes, coordinators or zones fail together. Nothing is changed.

        Raises:
            NotFound: The cluster has no node, coordinator or zone with one of the names.
        """
        from cloudless.client.operations.monitoring.what_if import predict_losses

        with self._session.operation() as client:
            return predict_losses(client, (name, *others))[0]


def _to_node(node: node_pb2.Node) -> Node:
    return Node(
        id=node.id,
        state=node.phase,
        host=node.info.address.rpartition(":")[0].strip("[]") or None,
        labels={**node.info.labels, **node.spec.labels},
        task_count=node.tasks_live,
        cpu_millicores=node.info.capacity.cpu_millicores,
        memory_mb=node.info.capacity.memory_mb,
        version=node.info.version,
    )
