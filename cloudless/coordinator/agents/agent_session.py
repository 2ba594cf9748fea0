"""Track the messages that are waiting to be sent to a connected agent.

Updates are coalesced, so a slow agent receives only the latest state of each task.
"""

from __future__ import annotations

import asyncio

from cloudless.coordinator.agents.service_map.agent_updates import MapFeed
from cloudless.core.cluster.heartbeat_period import periods_between_heartbeats
from cloudless.core.model import NodeInfo
from cloudless.core.model.storage.standby_download import StandbyDownload
from cloudless.rpc.v1 import agent_pb2 as pb


class AgentSession:
    """The state of an agent's stream, including the coalesced updates that have not been sent yet."""

    def __init__(self, info: NodeInfo, incarnation: int) -> None:
        self.node_id = info.id
        self.agent_id = info.agent_id
        self.node_incarnation = info.incarnation
        self.incarnation = incarnation
        self.primary = False
        self.sequence = 0
        self.complete_due = False
        self.changed: dict[str, None] = {}
        self.acks: dict[str, int] = {}
        self.heartbeat_due = 0
        self.last_contact_s = self.sent_period_s = 0.0
        self.status_due = False
        self.addresses_due = False
        self.enrolled_due = False
        self.usage_due = False
        self.secrets_due: list[pb.SecretRef] = []
        self.volumes_due = False
        self.downloads: tuple[StandbyDownload, ...] = ()
        self.is_standby_downloading = False
        self.downloads_due = True
        self.logins_due = False
        self.sent_logins: dict[tuple[str, str], str] | None = None
        self.feed: MapFeed | None = None
        self.shed_reason = ""
        self.connect_error: str | None = None
        self.closed = False
        self.wake = asyncio.Event()

    def record_contact(self, now_s: float) -> int:
        """Record that a message was received from the agent. Return the number of heartbeats that were missed since the
        previous message.
        """
        elapsed_s = now_s - (self.last_contact_s or now_s)
        self.last_contact_s = now_s
        interval_s = self.sent_period_s * periods_between_heartbeats(self.sent_period_s, primary=self.primary)
        return max(0, round(elapsed_s / interval_s) - 1) if interval_s else 0

    def acknowledge(self, task_id: str, sequence: int) -> None:
        self.acks[task_id] = sequence
        self.wake.set()

    def set_role(self, role: int) -> None:
        """Change the session's role, for example to primary, at the agent's request.

        A primary session starts by sending the complete set of assignments.
        """
        self.primary = role == pb.SESSION_ROLE_PRIMARY
        self.complete_due = self.primary
        self.sent_logins = None
        self.sequence = 0
        self.changed.clear()
        self.wake.set()

    def end(self, reason: str) -> None:
        self.shed_reason = self.shed_reason or reason
        self.wake.set()
