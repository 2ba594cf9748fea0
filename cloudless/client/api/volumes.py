"""The public API for persistent volumes."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from cloudless.client.api.session import SessionBound
from cloudless.client.api.standbys import Standby, to_standby
from cloudless.client.api.timestamps import to_datetime
from cloudless.client.operations.volumes import (
    volume_lifecycle,
    volume_lookup,
    volume_move,
    volume_protection,
    volume_undo,
)
from cloudless.client.progress import warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.folder_names import find_folder_path
from cloudless.core.volumes.data_directory_selection import COPY
from cloudless.errors import Conflict, NotFound
from cloudless.rpc.v1 import volume_pb2


@dataclass(frozen=True, slots=True, kw_only=True)
class Volume:
    """A snapshot of a persistent volume.

    Attributes:
        namespace: The namespace of the volume.
        name: The name of a claim, or `WORKLOAD.VOLUME.SLOT` for the volume of one replica.
        state: `IN_USE`, `FREE`, `MOVING`, `RESTORING`, `RESTORE_FAILED`, `OFFLINE`, `LOST`, `RELEASED` or `DELETED`.
        node_id: The node that stores the data, or `None` if the volume is released or on a network drive.
        task_ids: The tasks that use the volume.
        created_at: The time at which the volume was created, if it is known.
        standby: The copy on another node, or `None` if the volume has no standby or no data.
        unacknowledged_failovers: The number of failovers that are still in the problem list.
        path: The relative bind mount that the volume stores, such as `./db`, or `None`.
    """

    namespace: str
    name: str
    state: str
    node_id: str | None
    task_ids: tuple[str, ...]
    created_at: datetime | None
    standby: Standby | None = None
    unacknowledged_failovers: int = 0
    path: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class UndoSnapshot:
    """The data of a volume before a release.

    Attributes:
        number: The number to pass to `revert`.
        label: The release that followed the snapshot, such as `release 7`.
        captured_at: The time at which the snapshot was taken.
    """

    number: int
    label: str
    captured_at: datetime


class Volumes(SessionBound):
    """The persistent volumes of a cluster. To create a volume, declare it in the manifest of a workload.

    A `name` argument can also be the path of a relative bind mount, such as `./db` or `wiki/./db`.
    """

    def list(self, *, namespace: str | None = None, deleted: bool = False) -> tuple[Volume, ...]:
        """Return the volumes. With `deleted`, return the deleted volumes that can still be restored instead."""
        list_volumes = volume_lookup.list_deleted if deleted else volume_lookup.list_volumes
        with self._session.operation() as client:
            volumes = list_volumes(client, self._session.select_namespace(namespace))
        return tuple(to_volume(volume) for volume in volumes if volume.state != COPY)

    def get(self, name: str, *, namespace: str | None = None) -> Volume:
        """Return one volume.

        Raises:
            NotFound: The volume does not exist.
        """
        with self._session.operation() as client:
            return to_volume(_get_volume(client, *self._session.resolve_volume(client, name, namespace)))

    def protect(
        self,
        name: str,
        *,
        namespace: str | None = None,
        failover: str | None = None,
        interval: float | None = None,
        max_lag: float | None = None,
        stop_after: float | None = None,
        stop_grace: float | None = None,
        timeout: float = 3600.0,
    ) -> Volume:
        """Keep a standby of a volume on another node, and wait until the standby is ready.

        The volumes that must be on the same node get a standby too, and their tasks restart once. A setting that you
        omit keeps its value. With a `timeout` of 0, the method does not wait.

        Args:
            failover: `manual` (initially) or `auto`. With `auto`, the tasks stop while their node is isolated.
            interval: The seconds between updates of the standby.
            max_lag: A standby that is more seconds behind is not promoted automatically.
            stop_after: With automatic failover, the seconds of isolation after which the tasks stop.
            stop_grace: The seconds that an isolated task has to exit.

        Raises:
            NotFound: The volume does not exist.
            InvalidSpec: A setting is invalid.
            Conflict: The nodes cannot store the standby, or a manifest declares other settings.
            WaitTimeout: The standby is not ready after `timeout`. The transfer continues.
        """
        settings = {
            "failover": failover,
            "interval_s": interval,
            "max_lag_s": max_lag,
            "stop_after_s": stop_after,
            "stop_grace_s": stop_grace,
        }
        with self._session.operation() as client:
            namespace, name = self._session.resolve_volume(client, name, namespace)
            volume_protection.protect_volume(client, namespace, name, settings)
            if timeout:
                volume_protection.wait_protected(client, namespace, name, timeout)
            return to_volume(_get_volume(client, namespace, name))

    def unprotect(self, name: str, *, namespace: str | None = None) -> None:
        """Delete the standby and the snapshots of a volume, and of the volumes that are replicated together with it.

        Raises:
            NotFound: The volume does not exist.
            Conflict: A manifest declares the standby, or a move, failover or revert is in progress.
        """
        with self._session.operation() as client:
            volume_protection.unprotect_volume(client, *self._session.resolve_volume(client, name, namespace))

    def failover(
        self, name: str, *, namespace: str | None = None, host_is_off: bool = False, timeout: float = 600.0
    ) -> Volume:
        """Promote the standby of a volume whose node has failed. Writes after `standby.captured_at` are lost.

        With a `timeout` of 0, the method does not wait for the result.

        Args:
            host_is_off: Confirms that the failed node's host is powered off. Required if no fence stops its tasks.

        Raises:
            NotFound: The volume does not exist.
            Conflict: The node is online, the standby is unusable, or `host_is_off` is required.
            WaitTimeout: The failover has not finished after `timeout`. It continues.
        """
        with self._session.operation() as client:
            namespace, name = self._session.resolve_volume(client, name, namespace)
            response = volume_protection.start_failover(client, namespace, name, host_is_off=host_is_off)
            for warning in response.warnings:
                warn(warning)
            if timeout:
                volume_protection.wait_failed_over(client, namespace, name, response.order, timeout)
            return to_volume(_get_volume(client, namespace, name))

    def acknowledge(self, name: str, *, namespace: str | None = None) -> None:
        """Remove the failovers of a volume from the problem list.

        Raises:
            NotFound: The volume does not exist.
        """
        with self._session.operation() as client:
            volume_protection.acknowledge_failover(client, *self._session.resolve_volume(client, name, namespace))

    def move(self, name: str, node_id: str, *, namespace: str | None = None, timeout: float = 3600.0) -> Volume:
        """Move a volume to another node, and wait until the data is there. Its task is stopped during the move.

        The task of a volume with a standby is stopped only for the transfer of the last changes.
        With a `timeout` of 0, the method does not wait.

        Raises:
            Conflict: The move was aborted, and the volume is still on its previous node.
            WaitTimeout: The move has not finished after `timeout`. It continues.
        """
        with self._session.operation() as client:
            namespace, name = self._session.resolve_volume(client, name, namespace)
            volume_move.move_volume(client, namespace, name, node_id)
            if timeout:
                volume_move.wait_moved(client, namespace, name, node_id, timeout)
            return to_volume(_get_volume(client, namespace, name))

    def snapshots(self, name: str, *, namespace: str | None = None) -> tuple[UndoSnapshot, ...]:
        """Return the snapshots that were taken of a volume before recent releases, oldest first.

        Raises:
            NotFound: The volume does not exist.
            Conflict: The volume's node is offline.
        """
        with self._session.operation() as client:
            listed = volume_undo.list_undo_snapshots(client, *self._session.resolve_volume(client, name, namespace))
        return tuple(
            UndoSnapshot(number=snapshot.number, label=snapshot.label, captured_at=to_datetime(snapshot.captured_at_ms))
            for snapshot in listed
        )

    def revert(self, name: str, snapshot: int, *, namespace: str | None = None, timeout: float = 300.0) -> Volume:
        """Revert a volume, and the volumes that were captured with it, to the snapshot with the given number.

        The tasks restart, and the current data is kept as a copy. With a `timeout` of 0, the method does not wait.

        Raises:
            NotFound: The volume or the snapshot does not exist.
            Conflict: The revert was rejected or has failed.
            WaitTimeout: The revert has not finished after `timeout`. It continues.
        """
        with self._session.operation() as client:
            namespace, name = self._session.resolve_volume(client, name, namespace)
            order = volume_undo.revert_volume(client, namespace, name, snapshot).order
            if timeout:
                volume_undo.wait_reverted(client, namespace, name, order, timeout)
            return to_volume(_get_volume(client, namespace, name))

    def delete(self, name: str, *, namespace: str | None = None, force: bool = False) -> None:
        """Delete a volume that no task uses.

        Its node keeps the data in the trash for 24 hours, unless the node runs low on disk space in the meantime.

        Args:
            force: Delete the volume even if it cannot be moved to the trash, for example because its disk is full.

        Raises:
            NotFound: The volume does not exist.
            Conflict: A task uses the volume, or the deletion would be permanent and `force` is not set.
        """
        with self._session.operation() as client:
            namespace, name = self._session.resolve_volume(client, name, namespace)
            volume = _get_volume(client, namespace, name)
            target = volume_lifecycle.plan_volume_deletion(client, namespace, name, volume_id=volume.id)
            if volume.id and not force and not volume_lookup.inspect_volumes(client, [target])[0].undoable:
                raise Conflict(
                    f"volume {namespace}/{name} was not deleted, because the cluster did not confirm that node "
                    f"{target.node_id} can keep the data in its trash",
                    hint="check the node's state and free disk space, or pass force=True to delete the volume "
                    "permanently",
                )
            if not volume_lifecycle.delete_volume(client, target).undoable and volume.id:
                warn(f"the deletion of volume {namespace}/{name} cannot be undone")

    def undelete(self, name: str, *, namespace: str | None = None) -> Volume:
        """Restore a deleted volume from the trash. An existing volume is never replaced.

        Raises:
            NotFound: The trash does not contain the volume.
        """
        with self._session.operation() as client:
            return to_volume(
                volume_lifecycle.undelete_volume(client, *self._session.resolve_volume(client, name, namespace))
            )


def _get_volume(client: Client, namespace: str, name: str) -> volume_pb2.PersistentVolume:
    response = volume_lookup.get_volume(client, namespace, name)
    if not response.HasField("volume"):
        raise NotFound(
            f"volume {namespace}/{name} does not exist, but a node has a leftover copy of its data",
            hint=f"to use the copy, run `cloudless volume adopt {namespace}/{name}`",
        )
    return response.volume


def to_volume(volume: volume_pb2.PersistentVolume) -> Volume:
    return Volume(
        namespace=volume.namespace,
        name=volume.name,
        state=volume.state,
        node_id=volume.node_id if volume.node_id and not volume.drive else None,
        task_ids=tuple(volume.task_ids),
        created_at=to_datetime(volume.created_at_ms) if volume.created_at_ms else None,
        standby=to_standby(volume) if volume.HasField("standby") else None,
        unacknowledged_failovers=len(volume.failovers),
        path=find_folder_path(volume.name) or None,
    )
