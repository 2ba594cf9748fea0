"""Read the state of the cluster that a deployment starts from."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from cloudless.client.compose.deployed_project import (
    DeployedProject,
    list_taken_volumes,
    list_tasks,
    list_volumes,
    list_workloads,
)
from cloudless.client.compose.identity.project_metadata import read_record
from cloudless.client.compose.identity.project_name_conflicts import describe_unknown_origin, open_project
from cloudless.client.compose.identity.source_location import detect_origin
from cloudless.client.compose.identity.target import verify_target
from cloudless.client.compose.observation import to_observed_project
from cloudless.client.compose.placement.local_node import find_local_node
from cloudless.client.compose.project_options import ProjectOptions
from cloudless.client.compose.project_resources import list_stored, read_inventory
from cloudless.client.compose.releases.history import read_history, read_source
from cloudless.client.operations.artifacts.artifact_push import list_pushed
from cloudless.client.operations.backups.volumes.backups import list_backups
from cloudless.client.operations.feature_level import fetch_feature_level
from cloudless.client.transport.pagination import pages
from cloudless.client.transport.read_cache import forget_reads, prefetch
from cloudless.client.transport.rpc_catalog import LIST_NODES
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.plan.inventory import Inventory
from cloudless.core.compose.plan.observed_state import ObservedProject
from cloudless.core.compose.project import Project
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.keys import Kind
from cloudless.core.model import ReleaseSource
from cloudless.rpc.v1.node_pb2 import ListNodesRequest, Node
from cloudless.rpc.v1.release_pb2 import ListReleasesResponse
from cloudless.rpc.v1.volume_pb2 import PersistentVolume


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterFacts:
    """The project's namespace and the nodes, as they were when the command started.

    `observed` is `deployed` as input for the planner. `origin_warning` is set if the deployed project may be unrelated
    to this checkout. `taken_volumes` also has the names of volumes without a record. `own_node` is the node that this
    machine may be, or "".
    """

    namespace: str
    feature_level: str
    history: ListReleasesResponse
    deployed: DeployedProject
    observed: ObservedProject
    record: ProjectRecord
    origin_warning: str
    inventory: Inventory
    volumes: Mapping[str, PersistentVolume]
    taken_volumes: frozenset[str]
    nodes: Sequence[Node]
    own_node: str
    is_own_node_certain: bool

    @property
    def last_source(self) -> ReleaseSource:
        """Return the commit, files and variables of the deployed release."""
        return read_source(self.history.releases[0]) if self.history.releases else ReleaseSource()


def read_cluster_facts(client: Client, options: ProjectOptions, project: Project) -> ClusterFacts:
    """Raises Conflict if the project belongs to another cluster, or the namespace contains a different project."""
    namespace = options.resolve_namespace(project)
    project_reads = _list_project_reads(client, namespace)
    prefetch(
        partial(fetch_feature_level, client),
        partial(detect_origin, client, project.directory),
        partial(read_history, client, namespace),
        partial(list_backups, client, namespace),
        *project_reads,
    )
    verify_target(client, options, project)
    feature_level = fetch_feature_level(client)
    history = read_history(client, namespace)
    # A release that the other facts may not include must count as concurrent, so they must not predate the history.
    forget_reads(before_revision=history.header.revision)
    prefetch(*project_reads)
    deployed, record = open_project(client, options, project)
    nodes = _list_nodes(client)
    own_node, is_certain = find_local_node(nodes)
    return ClusterFacts(
        namespace=namespace,
        feature_level=feature_level,
        history=history,
        deployed=deployed,
        observed=to_observed_project(deployed),
        record=record,
        origin_warning=describe_unknown_origin(client, options, project, record),
        inventory=read_inventory(client, namespace, deployed),
        volumes=list_volumes(client, namespace),
        taken_volumes=frozenset(list_taken_volumes(client, deployed)),
        nodes=nodes,
        own_node=own_node,
        is_own_node_certain=is_certain,
    )


def _list_project_reads(client: Client, namespace: str) -> list[Callable[[], object]]:
    reads = (list_workloads, list_tasks, list_volumes, list_pushed, read_record)
    return [
        *(partial(read, client, namespace) for read in reads),
        *(partial(list_stored, client, namespace, kind) for kind in (Kind.SECRET, Kind.CONFIG)),
        partial(_list_nodes, client),
    ]


def _list_nodes(client: Client) -> list[Node]:
    return [node for page in pages(client, LIST_NODES, ListNodesRequest()) for node in page.nodes]
