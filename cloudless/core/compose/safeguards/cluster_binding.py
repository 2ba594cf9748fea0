"""Refuse a project whose files belong to another cluster.

A binding uses the cluster ID, which is the same for all users, and which a recovery from a backup preserves. A recovery
drill has that ID too, so bindings identify it by the ID with a suffix.
"""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.core.compose.project import ClusterBinding
from cloudless.core.confirmation import build_unconfirmed_error
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.environment import CLUSTER_VARIABLE
from cloudless.errors import Conflict

DRILL_SUFFIX = "-drill"


def build_binding_id(cluster_id: str, *, is_drill: bool) -> str:
    return cluster_id + DRILL_SUFFIX if is_drill else cluster_id


def is_drill_id(binding_id: str) -> bool:
    return binding_id.strip().lower().endswith(DRILL_SUFFIX)


def require_bound_cluster(bindings: Sequence[ClusterBinding], binding_id: str) -> None:
    require_bound_cluster_or_drill(bindings, binding_id)
    if mismatch := find_drill_mismatch(bindings, binding_id):
        raise mismatch


def require_bound_cluster_or_drill(bindings: Sequence[ClusterBinding], binding_id: str) -> None:
    """Raise Conflict for an unrelated cluster. A cluster and its drills pass this check for each other."""
    for binding in bindings:
        bound_id = binding.cluster_id.strip()
        if not bound_id:
            raise Conflict(
                f"the cluster ID in {binding.source} is empty, so the project's cluster is unknown",
                hint="set the ID that `cloudless cluster status` shows, or pass the file that sets it with --env-file",
            )
        if bound_id.lower().removesuffix(DRILL_SUFFIX) != binding_id.lower().removesuffix(DRILL_SUFFIX):
            raise Conflict(
                f"{binding.source} binds the project to cluster ID {escape_controls(bound_id)}, but this is cluster "
                f"{binding_id}",
                hint="find that ID with `cloudless context list`, and select its context with --context; if the "
                "project belongs to this cluster, change the ID",
            )


def find_drill_mismatch(bindings: Sequence[ClusterBinding], binding_id: str) -> Conflict | None:
    """One binding to the drill overrides the others, so that a variable can select it without a change to the files."""
    to_drill = [binding for binding in bindings if is_drill_id(binding.cluster_id)]
    if to_drill and not is_drill_id(binding_id):
        return build_unconfirmed_error(
            f"{to_drill[0].source} binds the project to a recovery drill, but this is the real cluster {binding_id}",
            f"remove {DRILL_SUFFIX} from that ID",
            "select the drill's context with --context",
        )
    if bindings and not to_drill and is_drill_id(binding_id):
        return build_unconfirmed_error(
            f"{bindings[0].source} binds the project to the real cluster, but this is its recovery drill {binding_id}",
            f"set the variable {CLUSTER_VARIABLE}={binding_id}",
            "select the real cluster's context with --context",
        )
    return None
