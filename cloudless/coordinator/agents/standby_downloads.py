"""Keep each agent's list of standby downloads up to date. The list is sent with the agent's assignments."""

from __future__ import annotations

from collections.abc import Iterable

from cloudless.coordinator.agents.agent_session import AgentSession
from cloudless.core.keys import Kind
from cloudless.core.model import VolumeStandby
from cloudless.core.standbys.downloads import list_standby_downloads, map_takeovers
from cloudless.core.state import Applied, View


def mark_downloads_due(view: View, applied: Applied, sessions: Iterable[AgentSession]) -> None:
    """Wake the sessions whose downloads may have changed."""
    affects_standbys = view.entries_of(VolumeStandby) and applied.kinds & {Kind.WORKLOAD, Kind.VOLUME}
    if not affects_standbys and Kind.VOLUME_STANDBY not in applied.kinds:
        return
    takeovers = map_takeovers(view)
    for session in sessions:
        if session.downloads or session.node_id in takeovers:
            session.downloads_due = True
            session.wake.set()


def refresh_downloads(view: View, session: AgentSession) -> None:
    """Update a session's downloads. If they have changed, the registry logins and the assignments become due."""
    if not (session.primary and session.downloads_due):
        return
    session.downloads_due = False
    if not (session.downloads or view.entries_of(VolumeStandby)):
        return
    if (downloads := list_standby_downloads(view, session.node_id)) != session.downloads:
        session.downloads = downloads
        session.logins_due = session.volumes_due = True
