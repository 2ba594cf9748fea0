"""Collect the inputs of a conversion that describe where a project's tasks, volumes and bind mounts are."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from cloudless.client.compose.deployed_project import DeployedProject, list_tasks
from cloudless.client.compose.observation import to_observed_workload
from cloudless.client.operations.tasks.queries import TERMINAL_STATES
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.bind_mounts import BindMounts
from cloudless.core.compose.convert.inputs_and_outputs import BindFacts, DeployedService, DeploymentFacts
from cloudless.core.compose.convert.network_drives import list_shared_drives
from cloudless.core.compose.plan.metadata import select_host_path_node
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.model.node import HOSTNAME_LABEL, NODE_LABEL
from cloudless.errors import UserError
from cloudless.rpc.v1.node_pb2 import Node
from cloudless.rpc.v1.objects_pb2 import DESIRED_RUNNING
from cloudless.rpc.v1.workload_pb2 import Task


def read_deployed_services(client: Client, deployed: DeployedProject) -> dict[str, DeployedService]:
    tasks = list_tasks(client, deployed.namespace) if deployed.services else []
    return {
        service: DeployedService(
            pinned_node=workload.record.spec.placement.node_selector.get(NODE_LABEL, ""),
            group=workload.record.spec.placement.group,
            nodes=tuple(sorted({task.desired.node_id for task in select_active(tasks, workload.record.name)})),
            shared_drives=list_shared_drives(to_observed_workload(workload).record),
        )
        for service, workload in deployed.services.items()
    }


def select_active(tasks: Iterable[Task], workload: str) -> list[Task]:
    """Return the tasks of a workload that have neither terminated nor been asked to stop."""
    own = (task for task in tasks if task.desired.workload == workload)
    return [task for task in own if task.desired.desired == DESIRED_RUNNING and task.state not in TERMINAL_STATES]


def choose_host_path_node(record: ProjectRecord, nodes: Sequence[Node], facts: DeploymentFacts) -> str:
    usable = {
        node.id: node.info.capacity.memory_mb
        for node in nodes
        if node.phase == "READY" and "docker" in node.info.executors and not node.spec.taints
    }
    return select_host_path_node(record, facts, [node.id for node in nodes], usable)


def choose_bind_mounts(
    requested: bool | None, remembered: BindMounts | None, local: BindMounts | None
) -> BindMounts | None:
    """Return the checkout from which the project mounts its local paths, or None if the paths are copied.

    `local` is this checkout if this machine is a node. Only an explicit request changes the remembered choice.
    """
    if requested is None or (requested and remembered is not None and local is None):
        return remembered
    if not requested:
        return None
    if local is None:
        raise UserError(
            "cannot use bind mounts, because this machine is not a node of the cluster",
            hint="run the command in a checkout of the project on the node that should run the services; the "
            "machine must have that node's address, or the node's name as its host name",
        )
    return local


def build_bind_facts(location: BindMounts | None, local: BindMounts | None, nodes: Sequence[Node]) -> BindFacts | None:
    if location is None:
        return None
    node = next((node for node in nodes if node.id == location.node), Node(id=location.node))
    labels = {HOSTNAME_LABEL: node.info.name or node.id, **node.info.labels, NODE_LABEL: node.id, **node.spec.labels}
    return BindFacts(location=location, node_labels=labels, is_local=location.has_directory_of(local))
