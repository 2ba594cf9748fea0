"""Decide the steps that replace the recovery key. The cluster can be recovered after each of them.

The admin's machine creates and saves the new key. The cluster stores it and keeps the replaced keys, so it can open
every repository at any time. In the phase `ADDING`, the leader adds the new key to all repositories. In the phase
`RETIRING`, it waits until an admin has `proved` possession of the new key and a complete backup exists, and then
removes the replaced keys from the repositories.

Changing a restic password keeps the repository's master key. After a leak, the transaction that stores the new key
therefore also starts a new *generation* of repositories. A state that contains the new key never reaches an earlier
generation. Earlier generations remain readable, and nothing in them expires.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.backups.recovery import state_backups
from cloudless.core.backups.volumes import catalog, placement
from cloudless.core.identity.ca_rotation import find_rotations
from cloudless.core.identity.key_rotation import find_key_rotation, is_key_rotating, key_rotation_unchanged
from cloudless.core.model import RecoveryKeyRecord, SecretVersion
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state.cluster_view import View, record_unchanged
from cloudless.core.state.leader_events import build_leader_event
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import NotFound

ADDING, RETIRING = "adding", "retiring"


def get_key_record(view: View) -> RecoveryKeyRecord:
    if (record := catalog.find_recovery_key(view)) is None:
        raise NotFound("the cluster has no recovery key yet", hint="set up backups with `cloudless protect`")
    return record


def plan_replacement(view: View, secret: SecretVersion, generation: int, now_ms: int, *, proved: bool) -> Change:
    existing = get_key_record(view)
    record = replace(
        existing,
        secret=secret,
        confirmed=True,
        earlier_secrets=(*existing.earlier_secrets, existing.secret),
        earlier_generations=(*existing.earlier_generations, existing.generation),
        generation=generation,
        replaced_at_ms=now_ms,
        phase=ADDING,
        proved=proved,
        error="",
    )
    return plan_key_update(view, record, "replace the recovery key")


def plan_key_update(view: View, record: RecoveryKeyRecord, reason: str, *events: PutRecord) -> Change:
    guards = (record_unchanged(view, keys.RECOVERY_KEY), key_rotation_unchanged(view))
    return Change(puts=(PutRecord(keys.RECOVERY_KEY, record), *events), preconditions=guards, reason=reason)


def plan_restart(view: View, *, has_outdated_keys: bool) -> Change:
    """Repeat the replacement after a target has moved, if it is unfinished or the copy predates it."""
    record = get_key_record(view)
    if not record.phase and not has_outdated_keys:
        return Change(preconditions=(record_unchanged(view, keys.RECOVERY_KEY),))
    return plan_key_update(view, replace(record, phase=ADDING, error=""), "repeat the recovery key's replacement")


def plan_next_phase(view: View, now_ms: int) -> Change:
    record = replace(get_key_record(view), error="")
    if record.phase == ADDING:
        return plan_key_update(view, replace(record, phase=RETIRING), "the new recovery key opens all backups")
    message = "the old recovery key was removed from the backups"
    if names := list_append_only_targets(view):
        message += f", except in these append-only targets: {', '.join(names)}"
    event = build_leader_event(view, "RecoveryKeyRetired", "cluster", message, now_ms)
    return plan_key_update(view, replace(record, phase=""), message, event)


def has_own_generation(record: RecoveryKeyRecord) -> bool:
    """Return whether no replaced key has ever opened the current repositories."""
    return record.generation not in record.earlier_generations


def list_pending(view: View, now_ms: int) -> Iterator[str]:
    """Yield the reasons why the replaced keys must remain valid."""
    record = get_key_record(view)
    if catalog.is_paused(view):
        yield "backups are paused until you run `cloudless cluster resume`"
    if record.phase == ADDING:
        yield "the new key has not been added to all existing backups yet"
    if not record.proved:
        yield "no admin has tested the saved new key with `cloudless backup key --check FILE`"
    for target in catalog.list_targets(view):
        status = state_backups.get_status(view, target)
        # The phase ADDING has stored a state, so a time from a wrong clock can be ignored.
        is_outdated = state_backups.get_saved_at_ms(status) < record.replaced_at_ms <= now_ms
        if is_outdated or status.missing_artifacts:
            yield f"target {target.name} has no complete cluster state with the new key yet"
    for entry in placement.list_assignments(view, now_ms):
        backups = catalog.list_restorable(view, entry.repository) if entry.repository else []
        if entry.policy.enabled and not any(backup.verified_at_ms for backup in backups):
            yield f"volume {qualified(entry.volume.namespace, entry.volume.name)} needs a new verified backup"


def list_append_only_targets(view: View) -> list[str]:
    return [target.name for target in catalog.list_targets(view) if not catalog.can_prune(view, target.name)]


def find_leak_obstacle(view: View) -> str:
    """An intruder who still has the cluster key or a CA could read the new key."""
    if is_key_rotating(view):
        return "the cluster key is still being rotated; see `cloudless ca key`"
    if find_rotations(view):
        return "a certificate authority is still being rotated; see `cloudless ca status`"
    return ""


def describe_credential_changes(view: View) -> Iterator[str]:
    if rotation := find_key_rotation(view):
        yield f"the cluster key was last rotated at {format_backup_time(rotation.phase_since_ms)}"
    else:
        yield "the cluster key has never been rotated"
    for target in catalog.list_targets(view):
        yield f"the credentials of target {target.name} were last set at {format_backup_time(target.updated_at_ms)}"


def estimate_upload_bytes(view: View, now_ms: int) -> int:
    """Return the size of the volumes and artifacts that a new generation of repositories would receive."""
    size_bytes = 0
    for entry in placement.list_assignments(view, now_ms):
        repositories = catalog.list_repositories(view, entry.volume.namespace, entry.volume.name)
        backups = [backup for repository in repositories for backup in repository.snapshots]
        if entry.policy.enabled and backups:
            size_bytes += max(backups, key=lambda backup: backup.captured_at_ms).size_bytes
    for versions in state_backups.list_retained_versions(view).values():
        size_bytes += len(catalog.list_targets(view)) * sum(retained.version.size_bytes for retained in versions)
    return size_bytes
