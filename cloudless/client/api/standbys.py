"""The public description of a protected volume's standby."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from cloudless.client.api.timestamps import to_datetime
from cloudless.rpc.v1.objects_pb2 import FAILOVER_MODE_AUTO
from cloudless.rpc.v1.volume_pb2 import PersistentVolume


@dataclass(frozen=True, slots=True, kw_only=True)
class Standby:
    """The copy of a volume on another node.

    Attributes:
        state: `PREPARING`, `READY`, `LAGGING`, `BROKEN`, `PRIMARY_DOWN` or `FAILING_OVER`.
        message: The reason for a state other than `READY`.
        failover: `manual` or `auto`.
        node_id: The node that stores the standby, or `None` until a node has been chosen.
        captured_at: The time of the standby's data, or `None` until the first copy is complete.
        lag: The seconds from that data to the volume's last possible write.
    """

    state: str
    message: str
    failover: str
    node_id: str | None
    captured_at: datetime | None
    lag: float | None


def to_standby(volume: PersistentVolume) -> Standby:
    standby = volume.standby
    return Standby(
        state=standby.state,
        message=standby.message,
        failover="auto" if volume.protection.failover == FAILOVER_MODE_AUTO else "manual",
        node_id=standby.node_id or None,
        captured_at=to_datetime(standby.captured_at_ms) if standby.captured_at_ms else None,
        lag=standby.lag_s if standby.HasField("lag_s") else None,
    )
