"""Decide whether a starting task is migrating data, from samples of its writes and its database connections.

::

    writes ───────► `WriteFilter` ─────────┐
    connections ──► `ConnectionTracker` ───┴─► evidence ─► `ProgressTracker` ─► `TaskProgress`

Evidence keeps a task working for a quiet period, which grows with the time for which the task has worked. A long
migration may therefore pause, but the few writes and queries of an ordinary start delay a failure only by seconds.
All times are seconds on the agent's monotonic clock.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from cloudless.core.model import TaskProgress

QUIET_MIN_S = {TaskProgress.VOLUME: 15.0, TaskProgress.DATABASE: 5.0}
QUIET_MAX_S = 600.0
QUIET_FACTOR = 3
"""Each second of work adds this many seconds to the quiet period."""
PHASE_GAP_S = 60.0
"""Evidence within this time continues the earlier work, even if the quiet period has ended."""
MEASURING_MIN_S = 3.0
MEASURING_MAX_S = 120.0
"""A task that was already running, as after a restart of the agent, may be in a quiet period."""

SMALL_FILE_BYTES = 4096
SMALL_FILES_IGNORED = 3
"""An ordinary start creates a few small files, such as a PID file."""
SMALL_FILES_MAX = 256
_NOT_DATA = re.compile(
    r"/(logs?|sessions?|\.?cache)/|/sess_[^/]*$|[/._-](heartbeat|healthcheck|alive)[^/]*$|(\.(pid|lock|out|err)|-shm)$"
    r"|[/._-](sys|error|access|debug)?logs?([._-][\d._-]*(txt|jsonl?|gz)?)?$",
    re.IGNORECASE,
)
_WRITE_AHEAD_LOG = re.compile(r"/0\d+\.log$")
"""LevelDB, RocksDB and Kafka keep data in numbered files that are named like logs."""

_MONGODB_PORT = 27017
DATABASE_PORTS = frozenset({1433, 1521, 3306, 5432, 6432, 8123, 9042, 26257, _MONGODB_PORT})
"""Redis and message brokers are omitted, because their idle clients wait for a response."""
_DATABASE_URL = re.compile(
    r"\b(?:postgres|mysql|mariadb|mongodb|mssql|sqlserver)[\w+]*://(?:\S*@)?[^\s/@]*:(\d{1,5})\b"
)
_PORT_VARIABLE = re.compile(
    r"(?:^|_)(?:DB|DATABASE|PG|POSTGRES\w*|MYSQL|MARIADB)_*(?:CONNECTION_+)?PORT$", re.IGNORECASE
)
PENDING_MIN_S = 0.5
MONGODB_PENDING_MIN_S = 12.0
"""The monitor of a MongoDB driver waits 10 seconds for each response."""
DELAYED_ACK_S = (0.02, 0.5)
TRAFFIC_GAP_S = 6.0
"""Traffic is sustained if a connection is used again within this time."""
PING_BYTES_MAX = 24
"""A pool tests its connections with messages of at most this size, such as `SELECT 1`."""
LOGIN_SEGMENTS_MAX = 7
CHECK_MARGIN_S = 0.1
"""An application may finish its transaction just after it has answered a health check."""
CHECK_QUERY_S = 0.5
"""A health check that times out is assumed to have sent its query within this time."""


class Write(NamedTuple):
    """The latest change of a file. `path` is the path inside the task."""

    path: str
    size_bytes: int
    at_s: float


class TcpCounters(NamedTuple):
    """The totals of a connection, and the times of its latest events. Only segments with data are counted.

    `has_replied` is the kernel's interactive mode, which starts when the task answers data quickly, and ends when it
    does not.
    """

    sent_segments: int
    received_segments: int
    sent_bytes: int
    sent_at_s: float
    received_at_s: float
    acknowledged_at_s: float
    has_replied: bool


class Connection(NamedTuple):
    """An established connection to a database. `counters` is None if the agent may not read them."""

    inode: int
    port: int
    counters: TcpCounters | None


class Check(NamedTuple):
    """A health check. One that is still running is treated as having timed out."""

    started_s: float
    ended_s: float
    has_timed_out: bool


class Sample(NamedTuple):
    """The activity of a task since the previous sample."""

    at_s: float
    writes: Sequence[Write] = ()
    connections: Sequence[Connection] = ()
    is_listening: bool = False


def list_database_ports(env: Mapping[str, str]) -> frozenset[int]:
    """Return the usual ports of databases, and the ports that a task's variables name for one."""
    ports = [port for value in env.values() for port in _DATABASE_URL.findall(value)]
    ports += [value for name, value in env.items() if _PORT_VARIABLE.search(name) and re.fullmatch(r"\d{1,5}", value)]
    return DATABASE_PORTS.union(map(int, ports))


def is_data_file(path: str) -> bool:
    return _WRITE_AHEAD_LOG.search(path) is not None or _NOT_DATA.search(path) is None


class WriteFilter:
    """Distinguishes writes of data from logs, and from small files that are only rewritten."""

    def __init__(self) -> None:
        self._small_files: dict[str, tuple[int, bool]] = {}

    def is_work(self, write: Write) -> bool:
        if not is_data_file(write.path):
            return False
        if write.size_bytes >= SMALL_FILE_BYTES:
            return True
        if write.path not in self._small_files:
            self._small_files[write.path] = write.size_bytes, False
            if len(self._small_files) > SMALL_FILES_MAX:
                del self._small_files[next(iter(self._small_files))]
            return len(self._small_files) > SMALL_FILES_IGNORED
        largest_bytes, had_grown = self._small_files[write.path]
        has_grown = write.size_bytes > largest_bytes
        self._small_files[write.path] = max(largest_bytes, write.size_bytes), has_grown
        return has_grown and had_grown  # A counter also grows, but not with every write.


class _ConnectionState(NamedTuple):
    counters: TcpCounters | None
    is_pending: bool = False
    used_at_s: float = -math.inf


class ConnectionTracker:
    """Detects statements that are pending, and sustained traffic. It never reads the data of a connection."""

    def __init__(self) -> None:
        self._states: dict[int, _ConnectionState] = {}
        self.is_working = False
        self.is_connected = False
        """Whether a connection has outlasted a sample or a login, which the attempts of a reconnect loop do not."""

    def update(self, connections: Iterable[Connection], checks: Sequence[Check], now_s: float) -> None:
        previous, self._states = self._states, {}
        self.is_working = self.is_connected = False
        for connection in connections:
            before = previous.get(connection.inode)
            self.is_connected |= before is not None
            self._states[connection.inode] = self._update_connection(connection, before, checks, now_s)

    def _update_connection(
        self, connection: Connection, before: _ConnectionState | None, checks: Sequence[Check], now_s: float
    ) -> _ConnectionState:
        if (counters := connection.counters) is None:
            return _ConnectionState(None)
        self.is_connected |= counters.sent_segments > LOGIN_SEGMENTS_MAX
        is_pending = _is_pending(counters, before)
        pending_min_s = MONGODB_PENDING_MIN_S if connection.port == _MONGODB_PORT else PENDING_MIN_S
        if is_pending and now_s - counters.sent_at_s >= pending_min_s:
            # A check that has been answered does not wait for a statement.
            self.is_working |= not _is_caused_by(counters.sent_at_s, (c for c in checks if c.has_timed_out))
        if before is None or before.counters is None:
            return _ConnectionState(counters, is_pending)
        if not _has_traffic(counters, before.counters) or _is_caused_by(counters.sent_at_s, checks):
            return _ConnectionState(counters, is_pending, before.used_at_s)
        self.is_working |= counters.sent_at_s - before.used_at_s <= TRAFFIC_GAP_S
        return _ConnectionState(counters, is_pending, counters.sent_at_s)


def _is_pending(counters: TcpCounters, before: _ConnectionState | None) -> bool:
    """Return whether the last message on a connection is a request.

    A request often follows the previous response within one tick of the kernel's clock, and so does a quick response.
    """
    if not counters.received_segments:  # `received_at_s` is the time of the handshake.
        return counters.sent_segments > 0
    if counters.sent_at_s != counters.received_at_s:
        return counters.sent_at_s > counters.received_at_s
    if DELAYED_ACK_S[0] <= counters.acknowledged_at_s - counters.sent_at_s <= DELAYED_ACK_S[1]:
        return True  # The server had no response with which to acknowledge the request.
    if not counters.has_replied:
        return False
    # A response of several segments leaves `has_replied` set.
    if before is None or before.counters is None:
        return counters.received_segments <= counters.sent_segments
    requests = counters.sent_segments - before.counters.sent_segments
    responses = counters.received_segments - before.counters.received_segments
    return responses <= requests if requests or responses else before.is_pending


def _has_traffic(counters: TcpCounters, before: TcpCounters) -> bool:
    requests = counters.sent_segments - before.sent_segments
    return requests > 0 and counters.sent_bytes - before.sent_bytes > requests * PING_BYTES_MAX


def _is_caused_by(at_s: float, checks: Iterable[Check]) -> bool:
    for check in checks:
        end_s = check.started_s + CHECK_QUERY_S if check.has_timed_out else check.ended_s + CHECK_MARGIN_S
        if check.started_s <= at_s <= end_s:
            return True
    return False


class ProgressTracker:
    """The progress of one attempt, which started at `started_s` and has been observed since `now_s`.

    `is_server` is false for a task that is not expected to listen, whose idle connections are therefore no evidence.
    """

    def __init__(self, started_s: float, now_s: float, *, is_server: bool) -> None:
        self._is_server = is_server
        self._writes = WriteFilter()
        self._connections = ConnectionTracker()
        self._measured_at_s = now_s + min(MEASURING_MAX_S, max(MEASURING_MIN_S, now_s - started_s))
        # Work that is found in an adopted task may have lasted since the task started.
        self._unobserved_s = now_s - started_s if now_s - started_s > QUIET_MIN_S[TaskProgress.VOLUME] else 0.0
        self._worked_s = 0.0
        self._worked_at_s = self._quiet_until_s = -math.inf
        self._kind = TaskProgress.NONE

    def update(self, sample: Sample, checks: Sequence[Check], granted_until_s: float) -> TaskProgress:
        now_s = sample.at_s
        checks = checks if sample.is_listening else ()  # A check cannot reach a task that does not listen.
        for kind in self._list_evidence(sample, checks):
            self._record_work(kind, now_s)
        if self._connections.is_connected and self._is_server and not sample.is_listening:
            # An ordinary start also connects before it listens, so this does not extend the quiet period.
            self._extend(TaskProgress.DATABASE, now_s, QUIET_MIN_S[TaskProgress.DATABASE])
        if now_s < self._quiet_until_s:
            return self._kind
        if now_s < self._measured_at_s:
            return TaskProgress.MEASURING
        return TaskProgress.GRANTED if now_s < granted_until_s else TaskProgress.NONE

    def _list_evidence(self, sample: Sample, checks: Sequence[Check]) -> Iterator[TaskProgress]:
        self._connections.update(sample.connections, checks, sample.at_s)
        if self._connections.is_working:
            yield TaskProgress.DATABASE
        writes = [write for write in sample.writes if self._writes.is_work(write)]
        if any(not _is_caused_by(write.at_s, checks) for write in writes):
            yield TaskProgress.VOLUME

    def _record_work(self, kind: TaskProgress, now_s: float) -> None:
        gap_s = now_s - self._worked_at_s
        if gap_s <= max(PHASE_GAP_S, QUIET_FACTOR * self._worked_s):
            self._worked_s += gap_s
        else:
            self._worked_s = self._unobserved_s if now_s < self._measured_at_s else 0.0
        self._worked_at_s = now_s
        self._extend(kind, now_s, min(QUIET_MAX_S, QUIET_MIN_S[kind] + QUIET_FACTOR * self._worked_s))

    def _extend(self, kind: TaskProgress, now_s: float, quiet_s: float) -> None:
        if now_s >= self._quiet_until_s:  # Each change of the kind would cause a write to the store.
            self._kind = kind
        self._quiet_until_s = max(self._quiet_until_s, now_s + quiet_s)
