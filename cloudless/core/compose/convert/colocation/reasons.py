"""Explain what determines the node of each service."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cloudless.core.compose.convert.colocation.links import join_names, list_gateway_names
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts, ServiceGroup
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.compose.convert.placement import NODE_LABEL, has_explicit_placement, is_global, select_volumes
from cloudless.core.text.folder_names import find_folder_path

_NAMES_MAX = 3


def explain_placement(draft: ManifestDraft, groups: Sequence[ServiceGroup], facts: DeploymentFacts) -> str:
    """Return why a service runs where it does. Call this after the pins and groups were added to the manifest."""
    return "; ".join(_list_reasons(draft, groups, facts)) or "can run on any node"


def _list_reasons(draft: ManifestDraft, groups: Sequence[ServiceGroup], facts: DeploymentFacts) -> Iterator[str]:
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
        yield f"is protected by an asynchronous standby{' with automatic failover' if 'auto' in modes else ''}"
    for group in groups:
        if placement.get("group") == group.name:
            others = [service for service in group.services if service != draft.service.key]
            yield f"shares a node with {_abbreviate(others)}, because {group.describe(draft.service.key)}"


def _abbreviate(names: Sequence[str]) -> str:
    unique = list(dict.fromkeys(names))
    return join_names(
        [*unique[: _NAMES_MAX - 1], f"{len(unique) - _NAMES_MAX + 1} more"] if len(unique) > _NAMES_MAX else unique
    )
