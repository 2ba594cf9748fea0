"""Keep each agent's list of downloads up to date. The list is sent with the agent's assignments."""

from __future__ import annotations

from collections.abc import Collection

from cloudless.coordinator.agents.agent_session import AgentSession
from cloudless.core.keys import Kind
from cloudless.core.model import NodeInfo, TaskDesired
from cloudless.core.state import Applied, View
from cloudless.core.volumes.downloads import is_standby_downloading, list_standby_downloads, map_takeovers

_TAKEOVER_KINDS = frozenset({Kind.VOLUME, Kind.VOLUME_STANDBY, Kind.WORKLOAD})


def mark_downloads_due(view: View, applied: Applied, sessions: Collection[AgentSession]) -> None:
    """Wake the sessions whose downloads may have changed."""
    node_ids = _list_next_nodes(applied)
    if applied.kinds & _TAKEOVER_KINDS or _has_new_writer(applied) or _has_new_report(applied):
        for target_id, volumes in map_takeovers(view).items():
            node_ids |= {target_id, *(volume.node_id for volume in volumes)}
        node_ids |= {session.node_id for session in sessions if session.downloads or session.is_standby_downloading}
    for session in sessions if node_ids else ():
        if session.node_id in node_ids:
            session.downloads_due = True
            session.wake.set()


def refresh_downloads(view: View, session: AgentSession) -> None:
    """Update a session's downloads. If they have changed, the registry logins and the assignments become due."""
    if not (session.primary and session.downloads_due):
        return
    session.downloads_due = False
    if (downloads := list_standby_downloads(view, session.node_id)) != session.downloads:
        session.downloads = downloads
        session.logins_due = session.volumes_due = True
    if (is_downloading := is_standby_downloading(view, session.node_id)) != session.is_standby_downloading:
        session.is_standby_downloading = is_downloading
        session.volumes_due = True


def _list_next_nodes(applied: Applied) -> set[str]:
    records = (record for change in applied.transitions for record in (change.before, change.after))
    return {record.next_node_id for record in records if isinstance(record, TaskDesired) and record.next_node_id}


def _has_new_writer(applied: Applied) -> bool:
    """A new task may use an earlier template, whose image a move then also waits for."""
    created = (change.after for change in applied.transitions if change.before is None)
    return any(isinstance(record, TaskDesired) and record.volume_ids for record in created)


def _has_new_report(applied: Applied) -> bool:
    return any(
        isinstance(change.before, NodeInfo)
        and isinstance(change.after, NodeInfo)
        and change.before.downloads != change.after.downloads
        for change in applied.transitions
    )
