"""Add the status of standbys to the volumes in a response."""

from __future__ import annotations

from collections.abc import Iterable

from cloudless.core.standbys.standby_status import list_standby_statuses
from cloudless.core.state import View
from cloudless.rpc.v1.volume_pb2 import PersistentVolume, StandbyStatus


def add_standbys(view: View, volumes: Iterable[PersistentVolume], now_ms: int) -> None:
    statuses = {id: status for status in list_standby_statuses(view, now_ms) for id in status.group.ids}
    for volume in volumes:
        if volume.revision and (status := statuses.get(volume.id)):
            message = StandbyStatus(
                state=status.state.value,
                node_id=status.node_id,
                captured_at_ms=status.captured_at_ms or None,
                lag_s=status.lag_s,
                message=status.message,
                group=status.group.names,
            )
            volume.standby.CopyFrom(message)
