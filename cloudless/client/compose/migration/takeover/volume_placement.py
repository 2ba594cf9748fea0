"""Choose the nodes that store the volumes migrated from Docker Compose.

All volumes that a service mounts must be on the same node, and the service must be able to run on that node.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.manifest_apply import plan_manifests
from cloudless.client.compose.migration.takeover.anonymous_data import AnonymousData
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.plan.inventory import strip_missing_references
from cloudless.core.compose.plan.manifests import Manifest, list_values
from cloudless.errors import Conflict


def group_volumes(mounted: Iterable[set[str]]) -> list[set[str]]:
    """Group the volumes that must be on the same node. `mounted` contains one set of volumes per service."""
    groups: list[set[str]] = []
    for volumes in filter(None, mounted):
        groups = [
            *(group for group in groups if not group & volumes),
            volumes.union(*(group for group in groups if group & volumes)),
        ]
    return groups


def plan_volume_placement(
    client: Client, prepared: PreparedProject, existing_nodes: Mapping[str, str], anonymous: Sequence[AnonymousData]
) -> list[tuple[set[str], str]]:
    """Choose a target node for each group of volumes. The node is "" if any node is suitable.

    `existing_nodes` maps the existing volumes to their nodes. Raises Conflict if no node can run a service, so that the
    old containers are not stopped needlessly.
    """
    starts = _plan_starts(client, prepared.cluster, prepared.conversion)
    manifests = prepared.full_conversion.manifests
    mounted = {service: set(list_values([manifest], "volumes", "claim")) for service, manifest in manifests.items()}
    for data in anonymous:
        mounted[data.container.service].update([data.volume] if data.volume else [])
    placements = []
    for group in group_volumes(mounted.values()):
        services = [service for service, volumes in mounted.items() if group & volumes]
        services.sort(key=lambda name: not _has_placement_constraints(manifests[name]))
        nodes = (*(existing_nodes.get(claim) for claim in sorted(group)), *(starts.get(name) for name in services))
        placements.append((group, next(filter(None, nodes), "")))
    return placements


def _plan_starts(client: Client, cluster: ClusterFacts, conversion: Conversion) -> dict[str, str]:
    """Return the node on which the scheduler would start each service."""
    manifests = strip_missing_references(conversion, cluster.inventory)
    planned = plan_manifests(client, conversion, manifests, skip_waits=True)
    plans = dict(zip(manifests, planned, strict=True))
    if problems := [
        f"{name}: {plan.unplaced[0].text}" for name, plan in plans.items() if plan.unplaced and not plan.starts
    ]:
        raise Conflict("\n".join(problems), hint="the existing Docker containers have not been stopped")
    return {name: plan.starts[0].node_id for name, plan in plans.items() if plan.starts}


def _has_placement_constraints(manifest: Manifest) -> bool:
    """Return whether a service is restricted to certain nodes by its devices or placement rules."""
    spec = manifest["spec"]
    return bool(spec.get("devices") or set(spec.get("placement", ())) - {"antiAffinity", "spreadTopology"})
