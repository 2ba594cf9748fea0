"""Keep streamed backups (presets, streamed dumps and live copies) away from agents and coordinators before 0.12."""

from __future__ import annotations

from cloudless.core import feature_gates
from cloudless.core.backups.volumes.presets import PRESETS
from cloudless.core.backups.volumes.snapshot_tags import UNSTAGED_METHODS
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.node_features import field_feature_of
from cloudless.core.versions import has_reached
from cloudless.errors import BackupError


def can_stream(view: View, node_id: str) -> bool:
    """Return whether a node may write and read streamed backups, and verify a backup without storing it."""
    node = view.nodes.get(node_id)
    capabilities = node.info.capabilities if node is not None and node.info is not None else ()
    is_upgraded = view.cluster is not None and has_reached(view.cluster.feature_level, feature_gates.STREAMED_BACKUPS)
    return is_upgraded and field_feature_of(feature_gates.STREAMED_BACKUPS) in capabilities


def can_stream_dumps(view: View) -> bool:
    """Return whether the output of dump commands is streamed. Any node may have to restore it."""
    return all(can_stream(view, node.id) for node in view.nodes.values() if node.info is not None)


def require_method_support(view: View, node_id: str, method: str) -> None:
    """Raise BackupError if a node can neither create nor restore backups with this method."""
    if method in (*PRESETS, *UNSTAGED_METHODS) and not can_stream(view, node_id):
        raise BackupError(
            f"node {node_id} cannot use the backup method {method}, which needs cloudless "
            f"{feature_gates.STREAMED_BACKUPS}",
            hint="upgrade the node, and run `cloudless cluster upgrade --finish`",
        )
