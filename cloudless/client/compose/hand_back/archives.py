"""Store the archives of the cluster's volumes on this machine until a hand-back is complete."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable
from pathlib import Path

from cloudless.client.compose.deployment import Deployment
from cloudless.client.environment import copy_environment
from cloudless.client.operations.volumes.volume_export import create_file, export_volume


class Archives:
    """The private directory with the archives of one hand-back. An archive exists only if it is complete."""

    def __init__(self, namespace: str, hand_back_id: str) -> None:
        state_home = copy_environment().get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
        self._project_directory = Path(state_home, "cloudless", "hand-back", namespace)
        self.directory = self._project_directory / hand_back_id

    def locate(self, volume: str) -> Path:
        return self.directory / f"{volume}.tar"

    def download(self, deployment: Deployment, volumes: Iterable[str]) -> None:
        """Download the archives that are missing."""
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        for volume in volumes:
            if not self.locate(volume).exists():
                with create_file(self.locate(volume)) as write:
                    export_volume(deployment.client, deployment.namespace, volume, write)

    def discard(self, volumes: Iterable[str]) -> None:
        """Delete outdated archives, and the incomplete ones of a killed command."""
        for path in (*map(self.locate, volumes), *self.directory.glob(".*.partial")):
            path.unlink(missing_ok=True)

    def delete(self) -> None:
        """Also delete the archives that a killed command has left."""
        shutil.rmtree(self._project_directory, ignore_errors=True)
