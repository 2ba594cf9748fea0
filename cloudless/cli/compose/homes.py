"""Choose the nodes for volumes that move in: those that one service mounts have to be on one, where it can run."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from cloudless.cli.compose.anonymous_data import AnonymousData
from cloudless.cli.compose.applying import plan_manifests, without_lacking
from cloudless.cli.compose.converted import Manifest, list_values
from cloudless.cli.compose.deployment import Deployment
from cloudless.errors import Conflict


def group_volumes(mounted: Iterable[set[str]]) -> list[set[str]]:
    """Return the volumes that have to share a node. `mounted` has the volumes of each service."""
    groups: list[set[str]] = []
    for own in filter(None, mounted):
        groups = [*(one for one in groups if not one & own), own.union(*(one for one in groups if one & own))]
    return groups


def plan_homes(
    deployment: Deployment, held: Mapping[str, str], anonymous: Sequence[AnonymousData]
) -> list[tuple[set[str], str]]:
    """Return each group of volumes with its node, "" where any will do. `held`: the nodes of the existing volumes.

    Raises Conflict if no node could run a service: the old containers are not stopped for that.
    """
    starts = _plan_starts(deployment)
    manifests = deployment.whole.manifests
    mounted = {service: set(list_values([manifest], "volumes", "claim")) for service, manifest in manifests.items()}
    for data in anonymous:
        mounted[data.container.service].update([data.volume] if data.volume else [])
    homes = []
    for group in group_volumes(mounted.values()):
        users = [service for service, volumes in mounted.items() if group & volumes]
        users.sort(key=lambda name: not _is_bound(manifests[name]))
        nodes = (*(held.get(claim) for claim in sorted(group)), *(starts.get(name) for name in users))
        homes.append((group, next(filter(None, nodes), "")))
    return homes


def _plan_starts(deployment: Deployment) -> dict[str, str]:
    """Return where the scheduler would start each service, if none waited for another."""
    manifests = without_lacking(deployment.conversion, deployment.stock)
    for manifest in manifests.values():
        manifest["spec"].pop("after", None)
    plans = dict(zip(manifests, plan_manifests(deployment.client, deployment.conversion, manifests), strict=True))
    if stuck := [f"{name}: {one.unplaced[0].text}" for name, one in plans.items() if one.unplaced and not one.starts]:
        raise Conflict("\n".join(stuck), hint="Docker's containers have not been stopped")
    return {name: one.starts[0].node_id for name, one in plans.items() if one.starts}


def _is_bound(manifest: Manifest) -> bool:
    """Return whether only some nodes will do for a service."""
    spec = manifest["spec"]
    return bool(spec.get("devices") or set(spec.get("placement", ())) - {"antiAffinity", "spreadTopology"})
