"""Plan a user's request to create, verify or delete backups."""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.backups.volumes import catalog, placement
from cloudless.core.backups.volumes.attempts import discard_backup_result
from cloudless.core.backups.volumes.freeze_timeouts import clear_timeouts
from cloudless.core.backups.volumes.snapshot_list import CORRUPTED, MISSING
from cloudless.core.backups.volumes.transitions import Operation, add_request, mark_deleted_by_user
from cloudless.core.model import BackupRepository
from cloudless.core.state.cluster_view import View
from cloudless.core.text.folder_names import describe_volume_name
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.operations import VolumeRequest, require_allowed
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.errors import Conflict, NotFound

LISTED_VOLUMES_MAX = 10
DELETED_REPOSITORIES_MAX = 10
"""The maximum number of repositories per request, so that their records fit into one transaction."""


def require_not_paused(view: View, action: str) -> None:
    if view.cluster is not None and view.cluster.drill:
        raise Conflict(
            f"cannot {action}: this cluster was restored for a drill, and does not write to backup targets",
            hint="run the command on the original cluster",
        )
    if catalog.is_paused(view):
        raise Conflict(
            f"cannot {action}: this cluster was recovered from a backup, and does not write to backup targets",
            hint="if the original cluster no longer runs, ask an admin to run `cloudless cluster resume`",
        )


def require_not_restoring(view: View, repository: BackupRepository) -> None:
    if (repository.namespace, repository.id) in catalog.list_restore_sources(view):
        raise Conflict(
            f"a backup of volume {repository.volume} is being restored", hint="wait for the restore, or cancel it"
        )


def explain_missing_volume(namespace: str, name: str) -> NotFound:
    return NotFound(
        f"volume {qualified(namespace, name)} does not exist on any node",
        hint="run `cloudless volume list` to see the volumes; volumes on network drives cannot be backed up",
    )


def require_known_volume(view: View, namespace: str, name: str) -> None:
    """Raise NotFound for a misspelled name, so that the user does not conclude that the backups are lost."""
    if find_volume(view, namespace, name) is not None or catalog.list_repositories(view, namespace, name):
        return
    names = sorted({repository.volume for repository in catalog.list_repositories(view, namespace)})
    hint = "run `cloudless volume list` or `cloudless backup list` to see the names"
    if 0 < len(names) <= LISTED_VOLUMES_MAX:
        hint = f"these volumes have backups: {', '.join(describe_volume_name(qualified(namespace, n)) for n in names)}"
    raise NotFound(f"volume {name} does not exist in project {namespace}", hint=hint)


def request_backup(view: View, namespace: str, name: str, now_ms: int, *, scheduled: bool = False) -> BackupRepository:
    """`scheduled` makes the next scheduled backup due instead, which then follows all rules of its policy."""
    require_not_paused(view, f"back up volume {name}")
    assignments = placement.list_assignments(view, now_ms, namespace, name)
    if not assignments:
        raise explain_missing_volume(namespace, name)
    volume, repository = assignments[0].volume, assignments[0].repository
    if repository is None:
        raise Conflict(f"cannot back up volume {name}: {placement.NO_DESTINATION}", hint=placement.NO_DESTINATION_HINT)
    if repository.deleting:
        raise Conflict(f"cannot back up volume {name} while its backups are being deleted", hint="try again later")
    require_allowed(volume, VolumeRequest.BACK_UP)
    if not scheduled:
        return add_request(repository, Operation.BACKUP)
    if not assignments[0].policy.enabled:
        raise Conflict(
            f"volume {name} has no scheduled backups", hint="omit --scheduled, or run `cloudless backup enable`"
        )
    return discard_backup_result(clear_timeouts(repository))


def request_verification(view: View, namespace: str, name: str) -> BackupRepository:
    require_known_volume(view, namespace, name)
    candidates = [
        (snapshots[-1].captured_at_ms, repository)
        for repository in catalog.list_repositories(view, namespace, name)
        if (snapshots := catalog.list_restorable(view, repository))
    ]
    if not candidates:
        raise NotFound(
            f"volume {name} has no backup that can be verified",
            hint=f"create a backup with `cloudless backup run {qualified(namespace, name)}`",
        )
    return add_request(max(candidates, key=lambda candidate: candidate[0])[1], Operation.VERIFICATION)


def request_deletion(
    view: View, namespace: str, name: str, id_prefix: str, target: str
) -> tuple[list[BackupRepository], int]:
    """Mark backups for deletion. Return the updated records and the number of backups. "" selects all backups."""
    require_not_paused(view, f"delete backups of volume {name}")
    require_known_volume(view, namespace, name)
    repositories = [other for other in catalog.list_repositories(view, namespace, name) if target in ("", other.target)]
    matches = [
        (replace(repository, deleting=True), {snapshot.id for snapshot in repository.snapshots})
        for repository in repositories
        if repository.id.startswith(id_prefix)
    ]
    for repository in repositories if id_prefix else ():
        matches += [(repository, {other.id}) for other in repository.snapshots if other.id.startswith(id_prefix)]
    hint = f"run `cloudless backup list {qualified(namespace, name)}` to see the IDs"
    if not matches:
        raise NotFound(f"volume {name} has no matching backups", hint=hint)
    if len(matches) > (1 if id_prefix else DELETED_REPOSITORIES_MAX):
        raise Conflict(f"{len(matches)} backups or repositories of volume {name} match; select one by ID", hint=hint)
    return _mark_deleted(view, matches)


def request_damaged_deletion(view: View, namespace: str, name: str, target: str) -> tuple[list[BackupRepository], int]:
    """Like `request_deletion`, for the backups whose damage is confirmed."""
    require_not_paused(view, f"delete backups of volume {name}")
    require_known_volume(view, namespace, name)
    matches = [
        (repository, ids)
        for repository in catalog.list_repositories(view, namespace, name)
        if target in ("", repository.target) and not catalog.is_lost(view, repository)
        if (ids := {other.id for other in repository.snapshots if other.damage in (CORRUPTED, MISSING)})
    ]
    if not matches:
        hint = f"run `cloudless backup verify {qualified(namespace, name)}` to check them"
        raise NotFound(f"volume {name} has no backups with confirmed damage", hint=hint)
    return _mark_deleted(view, matches[:DELETED_REPOSITORIES_MAX])


def _mark_deleted(view: View, matches: list[tuple[BackupRepository, set[str]]]) -> tuple[list[BackupRepository], int]:
    for repository, _ in matches:
        _require_deletable(view, repository)
    updated = [add_request(mark_deleted_by_user(*match), Operation.PRUNING) for match in matches]
    return updated, sum(len(ids) for _, ids in matches)


def _require_deletable(view: View, repository: BackupRepository) -> None:
    require_not_restoring(view, repository)
    if not catalog.can_prune(view, repository.target):
        raise Conflict(
            f"cannot delete backups from the append-only target {repository.target}",
            hint="ask an admin to add pruning credentials with `cloudless backup target add`",
        )
    if catalog.is_lost(view, repository) and not repository.deleting:
        raise Conflict(
            f"cannot delete a single backup, because {repository.target} is no longer part of the cluster",
            hint=f"delete the whole repository with `--id {repository.id}`",
        )
