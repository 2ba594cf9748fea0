"""End a hand-back, either with the data of Docker Compose or with the cluster's data.

A takeover releases each volume before it imports the local data, so the previous directory remains as a copy. The
record lists these directories first, so that they can be reactivated even if the takeover is killed.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from cloudless.client.compose.deployed_project import list_volumes
from cloudless.client.compose.migration.hand_back.archives import Archives
from cloudless.client.compose.migration.stored_record import RecordStore
from cloudless.client.compose.service_lifecycle import discard_import
from cloudless.client.operations.volumes.volume_lifecycle import adopt_volume, release_volume
from cloudless.client.progress import report, warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.hand_back.phases import Action, Command, Phase, find_phase, get_action
from cloudless.core.compose.hand_back.record import HandBackRecord
from cloudless.errors import CloudlessError


class FirstImport:
    """The steps around the import of a takeover. Without a hand-back, they have nothing to record or replace."""

    replaces_volumes = False

    def keep_cluster_data(self) -> None:
        """Allow the services to start with the cluster's volumes. An incomplete import is not used."""

    def release(self, names: Collection[str]) -> None:
        """Detach the volumes from their data, so that the local data can be imported."""

    def allow_services(self) -> None:
        """Record that the import is complete."""

    def finish(self) -> None:
        """Make the takeover final."""

    def require_unchanged(self) -> None:
        """Raise Conflict if another command has become responsible for the project."""

    def roll_back(self) -> None:
        """Return to the handed-back state, and delete the imported data. The services must have been removed."""


class VolumeReplacement(FirstImport):
    """Each method stores the record before it changes a volume, which stops any concurrent command."""

    replaces_volumes = True

    def __init__(self, client: Client, namespace: str, record: HandBackRecord) -> None:
        self._client = client
        self._namespace = namespace
        self._record = record
        self._has_released = False
        self._store = RecordStore(client, namespace, record)

    def keep_cluster_data(self) -> None:
        self._save(self._record)
        if get_action(find_phase(self._record), Command.NO_TAKE_OVER) is Action.REACTIVATE:
            self._reactivate_volumes()
        self._end_hand_back()

    def release(self, names: Collection[str]) -> None:
        client, namespace = self._client, self._namespace
        volumes = {name: volume for name, volume in list_volumes(client, namespace).items() if name in names}
        displaced = {name: volume.id for name, volume in volumes.items() if volume.id}
        if find_phase(self._record) is Phase.REPLACING:
            displaced |= dict(self._record.displaced)
        self._save(replace(self._record, displaced=tuple(sorted(displaced.items())), is_imported=False))
        self._has_released = True
        for name in volumes:
            release_volume(client, namespace, name)

    def allow_services(self) -> None:
        self._save(replace(self._record, is_imported=True))

    def finish(self) -> None:
        try:
            self._end_hand_back()
        except CloudlessError as error:
            warn(f"cannot record the takeover ({error.message}); run `cloudless compose up --no-take-over` to do so")
        for name, volume_id in self._record.displaced:
            command = f"cloudless volume delete {self._namespace}/{name} --id {volume_id}"
            report(f"the cluster's previous data of volume {name} is kept as a copy; to delete it, run `{command}`")

    def require_unchanged(self) -> None:
        self._store.require_unchanged()

    def roll_back(self) -> None:
        if not self._has_released:
            return
        self._save(replace(self._record, is_imported=False))
        self._reactivate_volumes(deletes_imports=True)
        self._save(replace(self._record, displaced=()))

    def _reactivate_volumes(self, *, deletes_imports: bool = False) -> None:
        client, namespace = self._client, self._namespace
        current = list_volumes(client, namespace)
        for name, volume_id in self._record.displaced:
            imported = current.get(name)
            if imported is None or imported.id != volume_id:
                adopt_volume(client, namespace, name, volume_id=volume_id)
                if deletes_imports and imported is not None and imported.id:
                    discard_import(client, imported)

    def _end_hand_back(self) -> None:
        self._store.delete()
        Archives(self._namespace, self._record.id).delete()

    def _save(self, record: HandBackRecord) -> None:
        self._store.save(record)
        self._record = record
