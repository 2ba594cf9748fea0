"""The destinations of notifications, and what each destination has received."""

from __future__ import annotations

from dataclasses import dataclass, field

from cloudless.core.model.unknown_fields import Evolving, Record


@dataclass(frozen=True, slots=True, kw_only=True)
class NotificationDestination(Record):
    """A URL that receives notifications, or periodic requests if `heartbeat` is true.

    The URL is encrypted with the cluster key `sealed_with`, and the encryption label is the record's etcd key. `uid`
    stays the same when the URL is replaced.
    """

    name: str
    uid: str = ""
    service: str = ""
    heartbeat: bool = False
    image_updates: bool = False
    sealed_url: bytes = field(default=b"", repr=False)
    sealed_with: str = ""
    created_at_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class NotifiedProblem(Evolving):
    """A problem for which a destination has received a notification, but no all-clear yet.

    `severity` is the highest severity that was sent. For an offline node, `namespaces` lists the affected namespaces,
    and `included` lists the keys of the problems that were sent as part of the outage. `residual` marks a failed
    attempt that was only listed in the all-clear of an outage, and therefore gets no all-clear of its own.
    `sites` lists the sites that were reported as down. `down_ms` is the duration of the outages that have ended, and
    `down_since_ms` is the start of the current one. `failed_over` means that a failover has discarded writes.
    `slow_since_ms` is the start of the slowdown, for a `route-slow` problem.
    """

    key: str
    summary: str = ""
    severity: str = ""
    notified_at_ms: int = 0
    namespaces: tuple[str, ...] = ()
    included: tuple[str, ...] = ()
    residual: bool = False
    sites: tuple[str, ...] = ()
    down_ms: int = 0
    down_since_ms: int = 0
    failed_over: bool = False
    slow_since_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class NotifiedImage(Evolving):
    """The last digest that was announced for a deployed tag, and the number of consecutive failed checks."""

    namespace: str
    image: str
    digest: str = ""
    failures: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class NotificationStatus(Record):
    """The delivery state of one destination.

    `pending_events` contains the text of undelivered events, because the events themselves expire. `event_ids` lists
    the unexpired events that are pending, delivered or older than the destination.
    """

    problems: tuple[NotifiedProblem, ...] = ()
    pending_events: tuple[str, ...] = ()
    event_ids: tuple[str, ...] = ()
    last_sent_at_ms: int = 0
    failing_since_ms: int = 0
    last_error: str = ""
    images_checked_at_ms: int = 0
    images: tuple[NotifiedImage, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Silence(Evolving):
    """Suppresses the notifications about a fault and its consequences, up to `severity`.

    `fault` is the fault key of the problem `problem_id`. `outages` lists the fault keys of the critical problems that
    existed when the silence was created. No other outage is silenced.
    """

    problem_id: str
    fault: str = ""
    namespace: str = ""
    severity: str = ""
    outages: tuple[str, ...] = ()
    until_ms: int = 0
    reason: str = ""
    created_by: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class SilenceList(Record):
    """All silences of the cluster. Each write removes those that have expired."""

    silences: tuple[Silence, ...] = ()
