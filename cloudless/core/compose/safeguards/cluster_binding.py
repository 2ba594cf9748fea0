"""Refuse a project whose files belong to another cluster.

A binding uses the cluster ID, which is the same for all users, and which a recovery from a backup preserves.
"""

from __future__ import annotations

from collections.abc import Iterable

from cloudless.core.compose.project import ClusterBinding
from cloudless.core.text.control_characters import escape_controls
from cloudless.errors import Conflict


def require_bound_cluster(bindings: Iterable[ClusterBinding], cluster_id: str) -> None:
    for binding in bindings:
        bound_id = binding.cluster_id.strip()
        if not bound_id:
            raise Conflict(
                f"the cluster ID in {binding.source} is empty, so the project's cluster is unknown",
                hint="set the ID that `cloudless status` shows, or pass the env file that sets it with --env-file",
            )
        if bound_id.lower() != cluster_id.lower():
            raise Conflict(
                f"{binding.source} binds the project to cluster ID {escape_controls(bound_id)}, but this is cluster "
                f"{cluster_id}",
                hint="find that ID with `cloudless context list`, and select its context with --context; if the "
                "project belongs to this cluster, change the ID",
            )
