"""Explain what determines the node of each service."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cloudless.core.compose.convert.colocation.links import Drafts, join_names, list_gateway_names
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts, ServiceGroup
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.compose.convert.placement import NODE_LABEL, has_explicit_placement, is_global, select_volumes
from cloudless.core.text.folder_names import find_folder_path

_NAMES_MAX = 3


def explain_placements(drafts: Drafts, groups: Sequence[ServiceGroup], facts: DeploymentFacts) -> dict[str, str]:
    """Return why each service runs where it does. Call this after the pins and groups were added to the manifests."""
    memberships = {service: group for group in groups for service in group.services}
    return {
        service: "; ".join(_list_reasons(draft, memberships.get(service), facts)) or "can run on any node"
        for service, draft in drafts.items()
    }


def _list_reasons(draft: ManifestDraft, group: ServiceGroup | None, facts: DeploymentFacts) -> Iterator[str]:
    placement = draft.spec.get("placement", {})
    if is_global(draft):
        yield "runs on every eligible node (`mode: global`)"
    elif has_explicit_placement(draft) or placement.keys() & {"affinity", "spreadTopology"}:
        yield "follows the placement in the Compose file"
    if NODE_LABEL in placement.get("nodeSelector", {}):
        if sources := [*draft.bound_paths, *(resource for _, resource in draft.node_mounts)]:
            yield f"mounts {_abbreviate(sources)} from the node"
        if names := list_gateway_names(draft):
            yield f"connects to the node as {names[0]}"
    mounts = [mount for mount in draft.spec.get("volumes", ()) if mount.get("persistent")]
    volumes = [mount.get("claim") or f"{draft.name}.{mount['name']}" for mount in mounts]
    if volumes := volumes or list(select_volumes(draft.name, draft.spec, facts.volume_nodes)):
        yield f"stays with volume {_abbreviate([find_folder_path(name) or name for name in volumes])}"
    if modes := {str(mount["protect"]["failover"]).lower() for mount in mounts if "protect" in mount}:
        # A volume that already has automatic failover keeps it, so `manual` in the file does not determine the mode.
        yield f"has an asynchronous standby{' with automatic failover' if 'auto' in modes else ''}"
    if group is not None:
        others = [service for service in group.services[: _NAMES_MAX + 1] if service != draft.service.key]
        listed = _abbreviate(others, count=len(group.services) - 1)
        yield f"shares a node with {listed}, because {group.describe(draft.service.key)}"


def _abbreviate(names: Sequence[str], count: int = 0) -> str:
    """`count` is the total number of names if `names` has only the first ones."""
    unique = list(dict.fromkeys(names))
    count = count or len(unique)
    return join_names([*unique[: _NAMES_MAX - 1], f"{count - _NAMES_MAX + 1} more"] if count > _NAMES_MAX else unique)
