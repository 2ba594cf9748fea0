"""Create warning events for deleted volumes that a node purged before their retention period ended.

The events are written in the same transaction as the node's report. Each purge is therefore recorded exactly once,
even if the report arrives while the cluster has no leader, as it often does after an outage.
"""

from __future__ import annotations

from cloudless.core import keys
from cloudless.core.model import EventRecord, NodeInfo, Severity
from cloudless.core.plan import PutRecord
from cloudless.ports import Clock


class PurgeEvents:
    """Builds the `VolumePurged` events that the coordinator `own_id` writes."""

    def __init__(self, own_id: str, clock: Clock) -> None:
        self._own_id = own_id
        self._clock = clock

    def build(self, stored: NodeInfo | None, info: NodeInfo) -> list[PutRecord]:
        """Return an event record for each deleted volume that a node has newly purged from its trash. A purge is new if
        `info` lists it and `stored` does not.
        """
        recorded = {entry.volume.id for entry in stored.trash if entry.purge_reason} if stored is not None else set()
        purged = [entry for entry in info.trash if entry.purge_reason and entry.volume.id not in recorded]
        at_ms = self._clock.wall_ms()
        events = (
            EventRecord(
                id=f"{at_ms:013d}-{entry.volume.id}",
                at_ms=at_ms,
                kind="VolumePurged",
                subject=f"volume/{entry.volume.namespace}/{entry.volume.name}",
                message=f"node {info.id} purged the deleted volume before its retention period ended, because "
                f"{entry.purge_reason}",
                severity=Severity.WARNING,
                source=self._own_id,
            )
            for entry in purged
        )
        return [PutRecord(keys.event(event.id), event) for event in events]
