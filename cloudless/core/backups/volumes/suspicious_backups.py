"""Recognize the backups that the cluster did not request, and those that are suddenly far smaller.

Any node that has received a repository's password can add snapshots. The leader therefore signs the ID of each run,
together with its start time. The signature needs no stored state, so it also identifies the backups of an interrupted
run, and those that a restored state does not list.

A compromised node can still falsify a backup that the leader requests from it.
"""

from __future__ import annotations

import hmac
from collections.abc import Iterator

from cloudless.core.backups.volumes.catalog import find_recovery_key
from cloudless.core.backups.volumes.key_ring import KeyRing
from cloudless.core.backups.volumes.transitions import update_snapshots
from cloudless.core.model import BackupRepository, Severity, VolumeSnapshot
from cloudless.core.plan import PutRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.state.leader_events import build_leader_event
from cloudless.core.text.qualified_names import qualified
from cloudless.core.text.quantities import format_size

SHRINKAGE_FACTOR = 4
SHRINKAGE_BYTES_MIN = 1_000_000


def sign_run_id(signing_key: str, namespace: str, attempt_id: str, started_at_ms: int) -> str:
    prefix = f"{started_at_ms}.{attempt_id[-24:]}"
    return f"{prefix}.{_sign(signing_key, namespace, prefix)}"


def mark_unrequested(
    view: View, before: BackupRepository, after: BackupRepository, ring: KeyRing, now_ms: int
) -> BackupRepository:
    """Mark the snapshots that `after` has adopted, if the cluster did not request them."""
    key = find_recovery_key(view)
    # The leaked key can sign for an earlier generation, but no backup has been requested there since its replacement.
    closed_at_ms = key.replaced_at_ms if key is not None and after.generation < key.generation else 0
    forged_ids = {snapshot.id for snapshot in after.snapshots if 0 < closed_at_ms < snapshot.captured_at_ms}
    forged_ids.update(_list_forged(after, ring.get_first(after.generation)))
    forged_ids.difference_update(snapshot.id for snapshot in before.snapshots)
    return update_snapshots(after, forged_ids, unrequested_at_ms=now_ms, run_id="")


def _list_forged(repository: BackupRepository, signing_key: str) -> Iterator[str]:
    """Yield the adopted snapshots whose run did not start after those of all earlier signed backups.

    Their run ID is invalid or copied. Snapshots that precede the first signed backup may be genuine, but unsigned.
    """
    last_start_ms = 0
    for snapshot in repository.snapshots:
        start_ms = _read_start_ms(signing_key, repository.namespace, snapshot.run_id)
        if not snapshot.adopted:
            last_start_ms = max(last_start_ms, start_ms)
        elif last_start_ms and start_ms <= last_start_ms:
            yield snapshot.id


def describe_shrinkage(repository: BackupRepository, snapshot: VolumeSnapshot) -> str:
    """Compare a backup with its predecessor. Return the predicate of a sentence if it is far smaller, or ""."""
    earlier = [
        other for other in repository.snapshots if other.captured_at_ms < snapshot.captured_at_ms and not other.adopted
    ]
    if not earlier or (previous := earlier[-1]).method != snapshot.method:  # A dump is smaller than its database.
        return ""
    if previous.size_bytes < max(SHRINKAGE_BYTES_MIN, SHRINKAGE_FACTOR * snapshot.size_bytes):
        return ""
    size, previous_size = format_size(snapshot.size_bytes), format_size(previous.size_bytes)
    return f"has only {size}, but the previous backup {previous.id[:8]} has {previous_size}"


def list_shrinkage_events(
    view: View, before: BackupRepository, after: BackupRepository, now_ms: int
) -> list[PutRecord]:
    """Return an event if the update of a record adds a backup that is far smaller."""
    known_ids = {snapshot.id for snapshot in before.snapshots}
    for snapshot in after.snapshots:
        if snapshot.id not in known_ids and not snapshot.adopted and (shrinkage := describe_shrinkage(after, snapshot)):
            command = f"cloudless backup restore {qualified(after.namespace, after.volume)} --id ID"
            message = f"the new backup {shrinkage}; if data was lost, run `{command}` before that backup expires"
            subject = f"volume/{after.namespace}/{after.volume}"
            return [build_leader_event(view, "VolumeBackupShrank", subject, message, now_ms, Severity.WARNING)]
    return []


def _read_start_ms(signing_key: str, namespace: str, run_id: str) -> int:
    """Return the start time of a run, or 0 if its signature is missing or wrong."""
    prefix, _, signature = run_id.rpartition(".")
    if not run_id.isascii() or not hmac.compare_digest(signature, _sign(signing_key, namespace, prefix)):
        return 0
    start = prefix.partition(".")[0]
    return int(start) if start.isdecimal() else 0


def _sign(signing_key: str, namespace: str, text: str) -> str:
    return hmac.new(signing_key.encode(), f"cloudless run {namespace} {text}".encode(), "sha256").hexdigest()[:20]
