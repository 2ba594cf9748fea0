"""Queue the events that discard or displace data. Unlike problems, they are kept until they have been delivered."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from dataclasses import replace

from cloudless.core.identity.identity_uri import describe_actor
from cloudless.core.model import EventRecord, NotificationStatus
from cloudless.core.model.event import NOTIFIED_EVENTS
from cloudless.core.monitoring.notifications.messages import format_time, shorten
from cloudless.core.text.event_subjects import namespace_of_subject
from cloudless.core.text.folder_names import describe_volume_name, replace_folder_names

PENDING_EVENTS_MAX = 500


def build_initial_status(events: Iterable[EventRecord]) -> NotificationStatus:
    """Return the state of a new destination, which skips the existing events. Their times may be from a wrong clock."""
    return NotificationStatus(event_ids=tuple(sorted(event.id for event in events if event.kind in NOTIFIED_EVENTS)))


def queue_events(
    status: NotificationStatus, events: Iterable[EventRecord], previews: Collection[str] = ()
) -> NotificationStatus:
    """Add the new events to the queue. Events that do not fit are added by a later call.

    The events in the namespaces `previews` are only marked as handled.
    """
    relevant = {event.id: event for event in events if event.kind in NOTIFIED_EVENTS}
    capacity = max(0, PENDING_EVENTS_MAX - len(status.pending_events))
    new_ids = sorted(relevant.keys() - status.event_ids)[:capacity]
    queued = (relevant[id] for id in new_ids if namespace_of_subject(relevant[id].subject) not in previews)
    return replace(
        status,
        pending_events=(*status.pending_events, *map(_describe, queued)),
        event_ids=(*(event_id for event_id in status.event_ids if event_id in relevant), *new_ids),
    )


def _describe(event: EventRecord) -> str:
    actor = f" by {describe_actor(event.actor)}" if event.actor else ""
    action = re.sub(r"(?<=[a-z])(?=[A-Z])", " ", event.kind).lower()
    if event.kind == "VolumeDeleted":
        action = "copy or volume deleted"
    subject, message = describe_volume_name(event.subject), replace_folder_names(event.message)
    return shorten(f"{action}: {subject}{actor} at {format_time(event.at_ms)}: {message}")
