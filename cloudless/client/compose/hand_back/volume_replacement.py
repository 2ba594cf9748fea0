"""End a hand-back, either with the data of Docker Compose or with the cluster's data.

A takeover releases each volume before it imports the local data, so the previous directory remains as a copy. The
record lists these directories first, so that they can be reactivated even if the takeover is killed.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace

from cloudless.client.compose.deployed_project import list_volumes
from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.hand_back.archives import Archives
from cloudless.client.compose.hand_back.stored_record import delete_hand_back, save_hand_back
from cloudless.client.compose.service_lifecycle import delete_volume
from cloudless.client.operations.volumes.volume_lifecycle import adopt_volume, release_volume
from cloudless.client.progress import report
from cloudless.core.compose.hand_back.record import HandBackRecord


@dataclass(slots=True)
class VolumeReplacement:
    deployment: Deployment
    record: HandBackRecord

    def release(self, names: Collection[str]) -> None:
        """Detach the volumes from their data, so that the local data can be imported."""
        client, namespace = self.deployment.client, self.deployment.namespace
        volumes = {name: volume for name, volume in list_volumes(client, namespace).items() if name in names}
        displaced = {name: volume.id for name, volume in volumes.items() if volume.id} | dict(self.record.displaced)
        self.record = replace(self.record, displaced=tuple(sorted(displaced.items())))
        save_hand_back(self.deployment, self.record)
        for name in volumes:
            release_volume(client, namespace, name)

    def end_hand_back(self) -> None:
        """Allow the project's services to start."""
        delete_hand_back(self.deployment)
        Archives(self.deployment.namespace, self.record.id).delete()

    def roll_back(self) -> None:
        """Return to the handed-back state, and delete the imported data."""
        save_hand_back(self.deployment, self.record)
        self.reactivate_volumes(deletes_imports=True)
        save_hand_back(self.deployment, self.record)

    def reactivate_volumes(self, *, deletes_imports: bool = False) -> None:
        client, namespace = self.deployment.client, self.deployment.namespace
        current = list_volumes(client, namespace)
        for name, volume_id in self.record.displaced:
            imported = current.get(name)
            if imported is None or imported.id != volume_id:
                adopt_volume(client, namespace, name, volume_id=volume_id)
                if deletes_imports and imported is not None and imported.id:
                    delete_volume(client, imported, purge=True)
        self.record = replace(self.record, displaced=())

    def report_copies(self) -> None:
        for name, volume_id in self.record.displaced:
            command = f"cloudless volume delete {self.deployment.namespace}/{name} --id {volume_id}"
            report(f"the cluster's previous data of volume {name} is kept as a copy; to delete it, run `{command}`")
