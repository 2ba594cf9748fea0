"""Add the times of the last backup and the last verification to the volumes in an API response."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import filterfalse

from cloudless.core.backups.volumes.catalog import index_repositories, list_restorable
from cloudless.core.backups.volumes.live_copies import is_unconfirmed
from cloudless.core.state import View
from cloudless.rpc.v1 import volume_pb2 as pb


def add_backup_times(view: View, volumes: Iterable[pb.PersistentVolume]) -> None:
    index = index_repositories(view)
    for volume in volumes:
        for repository in index.get((volume.namespace, volume.id), ()):
            for snapshot in filterfalse(is_unconfirmed, list_restorable(view, repository)):
                if snapshot.captured_at_ms > volume.last_backup_at_ms:
                    volume.last_backup_at_ms, volume.backup_target = snapshot.captured_at_ms, repository.target
                if snapshot.verified_at_ms > volume.last_verified_at_ms and not snapshot.check_failed:
                    volume.last_verified_at_ms = snapshot.verified_at_ms
