"""List and watch cluster events. A watch continues after a coordinator fails, without gaps or duplicates."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from cloudless.client.identity.allowed_namespaces import list_bound_namespaces
from cloudless.client.transport import cancellation
from cloudless.client.transport.rpc_catalog import LIST_AUDIT_EVENTS, LIST_EVENTS
from cloudless.core.text.event_subjects import namespace_of_subject
from cloudless.errors import HistoryUnavailable, NotFound
from cloudless.rpc.v1.event_pb2 import ListAuditEventsRequest, ListEventsRequest, ListEventsResponse

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client
    from cloudless.rpc.v1.common_pb2 import ReadOptions
    from cloudless.rpc.v1.objects_pb2 import EventRecord

NAMESPACED_KINDS = ("workload", "volume", "secret", "config", "folder")
"""The kinds of objects whose event subject has the form `KIND/NAMESPACE/NAME` instead of `KIND/NAME`."""
UNNAMED_SUBJECTS = ("cluster",)
"""The event subjects that consist only of a kind."""
_LIMIT_MAX = 1000
_POLL_PERIOD_S = 1.0


def list_audit_events(client: Client, since_ms: int, *, subject: str = "", namespace: str = "") -> list[EventRecord]:
    """Return the audit trail from `since_ms` on, newest last."""
    request = ListAuditEventsRequest(since_ms=since_ms, subject=subject, namespace="" if subject else namespace)
    events: list[EventRecord] = []
    while True:
        page = client.call(LIST_AUDIT_EVENTS, request)
        events += page.events
        if not page.next_token:
            return events
        request.page_token = page.next_token


class EventFeed:
    """The latest events, and a watch that continues after them.

    `past` contains up to `limit` events, newest last. `subject` selects the events of one object. Without a subject,
    `namespace` selects the events of the objects in one namespace.
    """

    def __init__(
        self,
        client: Client,
        *,
        subject: str = "",
        namespace: str = "",
        limit: int = 50,
        read: ReadOptions | None = None,
    ) -> None:
        self._client, self._subject, self._read = client, subject, read
        self._namespace = namespace = "" if subject else namespace
        self._listed = self._list(max(limit, _LIMIT_MAX) if namespace else limit)
        self._filter = _NamespaceFilter(client, namespace, read) if namespace else None
        matches = [event for event in self._listed.events if self._filter is None or self._filter.matches(event)]
        self.past = matches[-limit:] if limit else []
        self.has_events = bool(matches)
        """Whether any matching event exists, regardless of the limit."""

    def watch(self, before_poll: Callable[[], None] = lambda: None) -> Iterator[EventRecord]:
        """Yield the events that follow `past` as they occur.

        A user who is restricted to namespaces may not watch the cluster, so the events are polled for such a user.
        `before_poll` can raise an exception to end the polling.
        """
        events = self._poll(before_poll) if list_bound_namespaces(self._client) else self._stream()
        return filter(self._filter.matches_new, events) if self._filter else events

    def _list(self, limit: int) -> ListEventsResponse:
        request = ListEventsRequest(read=self._read, subject=self._subject, namespace=self._namespace, limit=limit)
        return self._client.call(LIST_EVENTS, request)

    def _stream(self) -> Iterator[EventRecord]:
        """Watch the store. If its history was compacted, list the events again and continue from that revision."""
        from cloudless.client.transport.watch import follow

        listed = self._listed
        oldest_id = min((event.id for event in listed.events), default="")
        while True:
            seen = {event.id for event in listed.events}
            try:
                for response in follow(self._client, listed.header.revision + 1, ("event",)):
                    for change in response.changes:
                        event = change.record.event
                        if change.deleted or (self._subject and event.subject != self._subject):
                            continue
                        seen.add(event.id)
                        if len(seen) > 2 * _LIMIT_MAX:  # a watch can run for months
                            newest_forgotten_id, *kept_ids = sorted(seen)[-_LIMIT_MAX - 1 :]
                            oldest_id, seen = max(oldest_id, newest_forgotten_id), set(kept_ids)
                        yield event
            except HistoryUnavailable:
                listed = self._list(_LIMIT_MAX)
                yield from (event for event in listed.events if event.id not in seen and event.id > oldest_id)

    def _poll(self, before_poll: Callable[[], None]) -> Iterator[EventRecord]:
        seen = {event.id for event in self._listed.events}
        oldest_id = min(seen, default="")
        while True:
            cancellation.sleep(_POLL_PERIOD_S)
            before_poll()
            events = self._list(_LIMIT_MAX).events
            yield from (event for event in events if event.id not in seen and event.id > oldest_id)
            seen = {event.id for event in events}


class _NamespaceFilter:
    """Match the events of one namespace. Events have no namespace field, so the namespace is derived from the subject.

    Events of tasks that are no longer stored cannot be matched.
    """

    def __init__(self, client: Client, namespace: str, read: ReadOptions | None) -> None:
        from cloudless.client.operations.tasks.queries import list_tasks

        self._client = client
        self._namespace = namespace
        self._task_ids = {task.desired.id for task in list_tasks(client, namespace, include_terminated=True, read=read)}

    def matches(self, event: EventRecord) -> bool:
        """Return whether a past event belongs to this filter's namespace. The event must have occurred before the
        filter was created.
        """
        kind, _, name = event.subject.partition("/")
        if kind == "task":
            return name in self._task_ids
        return namespace_of_subject(event.subject) == self._namespace

    def matches_new(self, event: EventRecord) -> bool:
        """Return whether a newly received event belongs to this filter's namespace.

        Tasks that were created after this filter are looked up in the cluster.
        """
        from cloudless.client.operations.tasks.queries import get_task

        kind, _, task_id = event.subject.partition("/")
        if kind != "task" or task_id in self._task_ids:
            return self.matches(event)
        try:
            task = get_task(self._client, task_id)
        except NotFound:
            return False
        return task.desired.namespace == self._namespace
