"""Convert `order: start-first` for a service whose old and new tasks compete for a volume or a network."""

from __future__ import annotations

from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.volumes.database_server_identity import starts_database_server


def convert_update_order(draft: ManifestDraft) -> None:
    """Let the tasks of a service overlap although they write to volumes, as in Swarm.

    Call this after converting the service's mounts and namespaces.
    """
    order = draft["deploy"]["update_config"]["order"]
    if order.value != "start-first":
        return
    mounts = [mount for mount in draft.spec.get("volumes", ()) if _is_shared_with_replacement(mount)]
    if "sidecarOf" in draft.spec or draft.spec.get("mode") == "PER_NODE":
        kind = "a service that joins another service" if "sidecarOf" in draft.spec else "a global service"
        order.mark_different(f"the old container of {kind} always stops before its replacement starts")
    elif not mounts:
        return
    elif reason := _find_conflict(draft):
        rollout = draft.spec["rollout"]
        rollout["maxSurge"], rollout["maxUnavailable"] = 0, rollout["maxSurge"]
        order.mark_different(f"the old container stops first, because {reason}")
    else:
        draft.put("rollout.overlapVolumes", True)


def _is_shared_with_replacement(mount: dict[str, object]) -> bool:
    keys = ("persistent", "hostPath", "driver", "volumeName")
    return not mount.get("readOnly") and any(map(mount.get, keys))


def _find_conflict(draft: ManifestDraft) -> str:
    """Return why two tasks of a service cannot run on the node of its volumes, or "".

    The agent detects databases too, but it cannot see a second server on another node that uses the same network drive.
    """
    if draft.spec.get("hostNetwork"):
        return "both containers would listen on the same ports of the node that stores the service's volumes"
    argv = (*draft.spec.get("command", ()), *draft.spec.get("args", ()))
    is_database = starts_database_server(str(draft.spec.get("image", "")), argv)
    if is_database:
        return "two database servers must not use the same data"
    drives = (mount for mount in draft.spec["volumes"] if mount.get("driver") or mount.get("volumeName"))
    return (
        "" if all(mount.get("shared") for mount in drives) else "its network drive is not mounted with `shared: true`"
    )
