"""Find the snapshots whose volumes have not changed since their capture, without reading any file."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.adapters.btrfs.subvolumes import has_changed_since
from cloudless.adapters.host.durable_files import sync_filesystem
from cloudless.agent.standbys.snapshots.files import StoredSnapshot
from cloudless.agent.standbys.snapshots.store import SnapshotStore


def select_current(store: SnapshotStore, snapshots: Sequence[StoredSnapshot]) -> list[StoredSnapshot]:
    """Return the snapshots that contain every write from before this call. Blocks, and raises OSError.

    Btrfs counts buffered and memory-mapped writes only once they are flushed. All volumes share that flush, which
    writes nothing in an idle pool.
    """
    candidates = [snapshot for snapshot in snapshots if _is_unchanged(store, snapshot)]
    if candidates:
        sync_filesystem(store.pool.subvolumes_dir)
    return [snapshot for snapshot in candidates if _is_unchanged(store, snapshot)]


def _is_unchanged(store: SnapshotStore, snapshot: StoredSnapshot) -> bool:
    try:
        return not has_changed_since(store.pool.subvolumes_dir / snapshot.volume_id, store.get_path(snapshot.name))
    except OSError:  # One of them was deleted, or the kernel is older than Linux 4.18.
        return False
