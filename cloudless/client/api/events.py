"""The public API for cluster events."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime

from cloudless.client.api.session import SessionBound
from cloudless.client.api.stream import Stream
from cloudless.client.api.timestamps import to_datetime
from cloudless.client.operations.monitoring.events import NAMESPACED_KINDS, UNNAMED_SUBJECTS, EventFeed
from cloudless.client.transport.sync_client import Client
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.v1 import objects_pb2

_SEVERITIES = {objects_pb2.SEVERITY_WARNING: "WARNING", objects_pb2.SEVERITY_ERROR: "ERROR"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Event:
    """An entry in the cluster's event log.

    Attributes:
        id: The unique ID of the event.
        time: The time at which the event occurred.
        kind: The kind of the event, such as `WorkloadApplied`.
        subject: The affected object, such as `workload/default/web` or `node/node-1`.
        severity: `INFO`, `WARNING` or `ERROR`.
        message: Text for humans, which may change between releases.
    """

    id: str
    time: datetime
    kind: str
    subject: str
    severity: str
    message: str


class Events(SessionBound):
    """The event log of a cluster. Selecting a namespace omits the events of nodes and coordinators."""

    def list(self, *, subject: str | None = None, namespace: str | None = None, limit: int = 100) -> tuple[Event, ...]:
        """Return the most recent events, oldest first.

        Args:
            subject: Return only the events of this object, such as `workload/web`, `workload/shop/web` or `node/n1`.
            limit: The maximum number of events, up to 1000.
        """
        with self._session.operation() as client:
            subject = self._qualify_subject(subject, namespace)
            namespace = self._session.select_namespace(namespace)
            feed = EventFeed(client, subject=subject, namespace=namespace, limit=limit)
        return tuple(map(_to_event, feed.past))

    def watch(self, *, subject: str | None = None, namespace: str | None = None) -> Stream[Event]:
        """Return an endless stream of the events that occur after this call.

        If a coordinator fails, the stream continues on another coordinator without gaps or duplicates.

        Raises:
            Unavailable: The stream could not reconnect to any coordinator.
        """

        def open_events(client: Client) -> Iterator[Event]:
            qualified = self._qualify_subject(subject, namespace)
            feed = EventFeed(client, subject=qualified, namespace=self._session.select_namespace(namespace))
            return (_to_event(event) for event in feed.watch())

        return self._session.stream(open_events)

    def _qualify_subject(self, subject: str | None, namespace: str | None) -> str:
        """Return the subject in its stored form, which includes the namespace of a namespaced object."""
        if not subject:
            return ""
        kind, _, name = subject.partition("/")
        if name and kind in NAMESPACED_KINDS:
            return "/".join((kind, *self._session.split_name(name, namespace)))
        if not (kind and name) and subject not in UNNAMED_SUBJECTS:
            problem = FieldViolation("subject", f"must have the form KIND/NAME, but is {subject!r}")
            raise InvalidSpec([problem], hint="pass a subject such as `workload/web` or `node/node-1`")
        return subject


def _to_event(event: objects_pb2.EventRecord) -> Event:
    return Event(
        id=event.id,
        time=to_datetime(event.at_ms),
        kind=event.kind,
        subject=event.subject,
        severity=_SEVERITIES.get(event.severity, "INFO"),
        message=event.message,
    )
