"""Store the archives of the cluster's volumes on this machine until a hand-back is complete."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable
from pathlib import Path

from cloudless.client.environment import copy_environment
from cloudless.client.operations.volumes.volume_export import create_file, export_volume
from cloudless.client.transport.sync_client import Client
from cloudless.rpc.v1.volume_restore_pb2 import ExportVolumeResponse


class Archives:
    """The private directory with the archives of one hand-back. An archive exists only if it is complete."""

    def __init__(self, namespace: str, hand_back_id: str) -> None:
        state_home = copy_environment().get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
        self._project_directory = Path(state_home, "cloudless", "hand-back", namespace)
        self.directory = self._project_directory / hand_back_id

    def locate(self, volume: str) -> Path:
        return self.directory / f"{volume}.tar"

    def download(self, client: Client, namespace: str, volumes: Iterable[str]) -> None:
        """Download the archives that are missing."""
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        for volume in volumes:
            if not self.locate(volume).exists():
                with create_file(self.locate(volume)) as write:
                    summary = export_volume(client, namespace, volume, write)
                    with create_file(self._locate_summary(volume)) as write_summary:
                        write_summary(summary.SerializeToString())

    def read_applied_folder(self, volume: str) -> ExportVolumeResponse.AppliedFolder | None:
        """Return the folder version that a downloaded volume has applied, or None if it is unknown."""
        try:
            summary = ExportVolumeResponse.Summary.FromString(self._locate_summary(volume).read_bytes())
        except FileNotFoundError:
            return None
        return summary.folder if summary.HasField("folder") else None

    def discard(self, volumes: Iterable[str]) -> None:
        """Delete outdated archives, and the incomplete ones of a killed command."""
        for path in (*map(self.locate, volumes), *self.directory.glob(".*.partial")):
            path.unlink(missing_ok=True)

    def delete(self) -> None:
        """Also delete the archives that a killed command has left."""
        shutil.rmtree(self._project_directory, ignore_errors=True)

    def _locate_summary(self, volume: str) -> Path:
        return self.directory / f"{volume}.summary"
