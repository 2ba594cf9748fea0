"""Maintain the coordinator's in-memory copy of the cluster state. The state is loaded from etcd and then updated
through an etcd watch.

The replica reads the key range page by page at a fixed revision and then watches for later revisions. It handles these
failures:

- If the watch stream breaks, the watch is resumed.
- If the start revision was compacted, the state is reloaded and compared with the old copy, including deletions.
- If the cluster ID changes or the revision decreases, the store was restored, and all cached state is discarded.
- If the watch hangs, the freshness check restarts it. The check fails when the revision returned by a linearizable read
  does not arrive in time.

`fresh_at_s` is the most recent time at which the replica is known to have contained every acknowledged write.
"""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum

from loguru import logger

from cloudless.core import keys
from cloudless.core.backoff import compute_backoff
from cloudless.core.state import (
    Applied,
    Candidate,
    MalformedEntry,
    Removed,
    StateEvent,
    StateMachine,
    StoredEntry,
    fingerprint,
)
from cloudless.errors import CloudlessError, Compacted, NotLeader, Stale, Unavailable
from cloudless.ports import Clock, Event, KeyValue, Page, Store, WatchStream
from cloudless.rpc import codec

_DECODE_CHUNK_SIZE = 500

STALE_S = 3.0
"""Staleness above which the replica must not be used to identify the leader or to serve reads of the current state."""
QUORUM_LOST_S = 12.0
"""Staleness above which the quorum counts as lost. The election of a new etcd leader takes less time."""


@dataclass(frozen=True, slots=True)
class ReplicaSettings:
    """Timeouts and size limits for the state replica.

    `check_period_s` is the interval between freshness checks. `catch_up_timeout_s` is how long the revision of a
    linearizable read may take to arrive before the watch is considered hung. `digests_kept` is the number of revisions
    whose digest is retained. `history_length_max` is the number of changes retained for watchers that resume.
    `progress_pause_s` is how long to wait for a revision before requesting a progress notification; this delay doubles
    each time, up to `progress_pause_max_s`.
    """

    page_size: int = 5000
    check_period_s: float = 1.0
    catch_up_timeout_s: float = 3.0
    read_timeout_s: float = 0.5
    read_retry_pause_s: float = 0.05
    progress_pause_s: float = 0.05
    progress_pause_max_s: float = 0.4
    retry_pause_s: float = 0.2
    digests_kept: int = 4096
    history_length_max: int = 20_000


class WatchReset(Enum):
    """The reason why the etcd watch was restarted. The value is also used as a metric label.

    - BROKEN: the stream ended.
    - HUNG: the stream did not deliver a revision that is known to be committed.
    - COMPACTED: the revision to resume from was compacted.
    - RESTORED: the store was restored to an older state or replaced.
    """

    BROKEN = "broken"
    HUNG = "hung"
    COMPACTED = "compacted"
    RESTORED = "restored"


def _ignore_catch_up(took_s: float) -> None:
    return None


class Replica:
    """A coordinator's in-memory copy of the cluster state, with its listeners and revision waiters.

    Start `run` before using the replica. `on_catch_up` is called with the duration in seconds of each freshness check,
    which consists of a linearizable read and the wait until its revision is applied.
    """

    def __init__(
        self,
        store: Store,
        clock: Clock,
        settings: ReplicaSettings | None = None,
        *,
        on_catch_up: Callable[[float], None] = _ignore_catch_up,
    ) -> None:
        self._store = store
        self._clock = clock
        self._on_catch_up = on_catch_up
        self._settings = settings or ReplicaSettings()
        self.machine = StateMachine()
        self.loaded = asyncio.Event()
        self.fresh_at_s = float("-inf")
        self._quorum_since_s = 0.0
        self.resets_total = 0
        self.listener_failures: dict[str, str] = {}
        self.watch_resets: Counter[WatchReset] = Counter()
        self._hung = False
        self._store_cluster_id = 0
        self._stream: WatchStream | None = None
        self._watching: asyncio.Task[None] | None = None
        self._listeners: list[Callable[[Applied], None]] = []
        self._waiters: dict[int, _Waiters] = {}
        self._digests: deque[tuple[int, int]] = deque(maxlen=self._settings.digests_kept)
        self._history: deque[Applied] = deque()
        self._history_length = 0
        self._history_from = 0
        self._linearizable = _CoalescedRead(store, self._settings.read_timeout_s)

    # --- reading the state ---

    @property
    def staleness_s(self) -> float:
        """Seconds since the replica was last known to be up to date. Infinite until the state is loaded."""
        return max(0.0, self._clock.monotonic_s() - self.fresh_at_s)

    @property
    def quorum_age_s(self) -> float:
        """Seconds for which this process has been in contact with a quorum of etcd members, ignoring short gaps."""
        return 0.0 if self.staleness_s > QUORUM_LOST_S else self._clock.monotonic_s() - self._quorum_since_s

    def wall_ms(self) -> int:
        return self._clock.wall_ms()

    def find_leader(self) -> Candidate | None:
        """Return the current leader, or None if there is no leader or the replica is too stale."""
        queue = self.machine.candidates()
        return queue[0] if queue and self.staleness_s <= STALE_S else None

    def listen(self, listener: Callable[[Applied], None]) -> Callable[[], None]:
        """Register a listener for changes to the cluster state. The listener is called synchronously for every change,
        in order. Return a function that unsubscribes it.
        """
        self._listeners.append(listener)
        return lambda: self._listeners.remove(listener)

    @property
    def listener_count(self) -> int:
        return len(self._listeners)

    async def wait_for(self, revision: int, *, timeout_s: float) -> None:
        """Wait until the replica has applied `revision`. Raises Stale after `timeout_s`."""
        if self.machine.revision >= revision and self.loaded.is_set():
            return
        waiters = self._waiters.setdefault(revision, _Waiters())
        waiters.count += 1
        try:
            async with asyncio.timeout(timeout_s):
                attempt, first_s, max_s = 1, self._settings.progress_pause_s, self._settings.progress_pause_max_s
                while not await _wait_for_event(waiters.arrived, compute_backoff(attempt, first_s, max_s)):
                    # The revision may belong to a write outside the watched prefix, so that only a progress
                    # notification delivers it. Repeat the request, because etcd ignores it while the member is behind,
                    # and it cannot be sent while the watch is still being opened.
                    await self.request_progress()
                    attempt += 1
        except TimeoutError as error:
            raise Stale(
                f"this coordinator is at revision {self.machine.revision} and has not reached the requested revision "
                f"{revision}",
                hint="query another coordinator, or use --consistency stale",
            ) from error
        finally:
            waiters.count -= 1
            if not waiters.count and self._waiters.get(revision) is waiters:
                del self._waiters[revision]

    async def require_latest_term(self, term: int, timeout_s: float = 3.0) -> None:
        """Confirm with etcd that no leader of a later term exists. Raises CloudlessError."""
        await self.linearize(timeout_s=timeout_s)
        if any(leader.term > term for leader in self.machine.candidates()[:1]):
            raise NotLeader(f"term {term} has ended")

    async def linearize(self, *, timeout_s: float) -> int:
        """Wait until the replica includes every write that was acknowledged before this call. Return that revision.

        Raises Unavailable if there is no quorum. Raises Stale if the replica does not catch up in time, or if the store
        has been restored to an older state.
        """
        started_s, local_revision = self._clock.monotonic_s(), self.machine.revision
        revision = await self._read_revision(started_s + timeout_s)
        if revision < local_revision:
            raise Stale(
                f"the cluster store was restored: it is at revision {revision}, but this coordinator had "
                f"already reached revision {local_revision}"
            )
        await self.wait_for(revision, timeout_s=max(0.01, timeout_s - (self._clock.monotonic_s() - started_s)))
        self._mark_fresh(started_s)
        return revision

    def _mark_fresh(self, at_s: float) -> None:
        if self.staleness_s > QUORUM_LOST_S:
            self._quorum_since_s = self._clock.monotonic_s()
        self.fresh_at_s = max(self.fresh_at_s, at_s)

    async def _read_revision(self, deadline_s: float) -> int:
        """Read the current store revision, retrying until the deadline.

        Retries are needed because an etcd member without a leader rejects reads immediately.
        """
        while True:
            try:
                return await self._linearizable.read(max(0.01, deadline_s - self._clock.monotonic_s()))
            except Unavailable:
                if self._clock.monotonic_s() + self._settings.read_retry_pause_s >= deadline_s:
                    raise
                await self._clock.sleep(self._settings.read_retry_pause_s)

    async def request_progress(self) -> None:
        if self._stream is not None:
            await self._stream.request_progress()

    def find_digest(self, revision: int) -> int | None:
        """Return the hash of the cluster state at `revision`. Returns None if the revision is too old or has not been
        applied yet.
        """
        if revision > self.machine.revision:
            return None
        for digest_revision, digest in reversed(self._digests):
            if digest_revision <= revision:
                return digest
        return None

    def find_history(self, from_revision: int) -> list[Applied] | None:
        """Return the buffered history of state changes, starting at `from_revision`.

        Return None if `from_revision` is older than the retained history or is in the future.
        """
        if not self._history_from <= from_revision <= self.machine.revision + 1:
            return None
        return [applied for applied in self._history if applied.revision >= from_revision]

    # --- synchronizing with etcd ---

    async def run(self) -> None:
        """Load the state, watch for changes and run freshness checks until canceled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._follow(), name="replica-follow")
            group.create_task(self._check_freshness(), name="replica-check")

    async def _follow(self) -> None:
        must_load = True
        while True:
            try:
                if must_load:
                    await self._load()
                    must_load = False
                await self._watch_until_ended()
                self._count_watch_reset(WatchReset.BROKEN)
            except Compacted:
                self._count_watch_reset(WatchReset.COMPACTED)
                logger.info(
                    "the etcd watch cannot resume from revision {revision} because of compaction; reloading the "
                    "cluster state",
                    revision=self.machine.revision,
                )
                must_load = True
            except CloudlessError as error:
                self._count_watch_reset(WatchReset.BROKEN)
                logger.debug("watch interrupted: {}", error)
            await self._clock.sleep(self._settings.retry_pause_s)
            if not must_load:
                must_load = await self._store_was_restored()
                if must_load:
                    self.watch_resets[WatchReset.RESTORED] += 1

    def _count_watch_reset(self, cause: WatchReset) -> None:
        """Count a restart of the etcd watch, labeled with its cause. A reset that was already counted as a hung watch
        is skipped.
        """
        if not self._hung:
            self.watch_resets[cause] += 1
        self._hung = False

    async def _store_was_restored(self) -> bool:
        """Return whether the store was restored or replaced since the state was loaded.

        Retry until etcd responds, because the watch must not resume before the store's identity is confirmed.
        """
        while True:
            try:
                page = await self._store.read_page(keys.CLUSTER, limit=1, timeout_s=self._settings.read_timeout_s)
                break
            except CloudlessError as error:
                logger.debug("cannot read the etcd cluster ID: {}", error)
                await self._clock.sleep(self._settings.retry_pause_s)
        restored = page.cluster_id != self._store_cluster_id or page.revision < self.machine.revision
        if restored:
            logger.warning("the cluster store was restored or replaced; discarding all cached state")
        return restored

    async def _load(self) -> None:
        started_s = self._clock.monotonic_s()
        first, entries = await self._read_all()
        applied = self.machine.reset(first.revision, entries)
        self._store_cluster_id = first.cluster_id
        self._history.clear()
        self._history_length = 0
        self._history_from = first.revision + 1
        self._digests.clear()
        self.resets_total += 1
        self.loaded.set()
        self._mark_fresh(started_s)
        self._publish(applied, keep=False)
        count = self.machine.entry_count
        logger.info("loaded {} entries of the cluster state at revision {revision}", count, revision=first.revision)

    async def _read_all(self) -> tuple[Page, list[StoredEntry | MalformedEntry]]:
        """Read the whole cluster state from etcd at a single revision. Return the first page and all decoded entries.

        The next page is fetched while the current page is decoded.
        """
        first = page = await self._store.read_page(keys.PREFIX, limit=self._settings.page_size)
        entries: list[StoredEntry | MalformedEntry] = []
        prefetch: asyncio.Task[Page] | None = None
        try:
            while page.more:
                prefetch = asyncio.create_task(self._read_after(page, first.revision), name="replica-page")
                await _decode_into(entries, page.kvs)
                page = await prefetch
            await _decode_into(entries, page.kvs)
        finally:
            if prefetch is not None:
                prefetch.cancel()
        return first, entries

    async def _read_after(self, page: Page, revision: int) -> Page:
        return await self._store.read_page(
            keys.PREFIX, start_after=page.kvs[-1].key, revision=revision, limit=self._settings.page_size
        )

    async def _watch_until_ended(self) -> None:
        """Watch etcd for changes until the watch fails or is canceled. The watch runs in a separate task so that the
        freshness check can cancel it at any point.

        Raises the error that ended the watch.
        """
        self._watching = watching = asyncio.create_task(self._watch(), name="replica-watch")
        try:
            await asyncio.wait([watching])
        finally:
            watching.cancel()
            await asyncio.wait([watching])
        if not watching.cancelled():
            watching.result()

    async def _watch(self) -> None:
        # Start at the current revision, not the next one. etcd before 3.4.34 and 3.5.15 allows a watch to start at
        # exactly the compacted revision, but omits that revision's deletions. Duplicate events are ignored.
        self._stream = self._store.watch(keys.PREFIX, start_revision=self.machine.revision)
        try:
            async for batch in self._stream:
                for revision, events in itertools.groupby(batch.events, key=lambda event: event.kv.mod_revision):
                    decoded = [_decode_event(event) for event in events]
                    self._publish(self.machine.apply(revision, decoded), keep=True)
                if not batch.events:
                    self._publish(self.machine.apply(batch.revision, ()), keep=False)
        finally:
            stream = self._stream
            self._stream = None
            await stream.close()

    def _publish(self, applied: Applied, *, keep: bool) -> None:
        self._digests.append((applied.revision, self.machine.digest))
        if keep and applied.transitions:
            self._append_history(applied)
        for revision in [revision for revision in self._waiters if revision <= applied.revision]:
            self._waiters.pop(revision).arrived.set()
        for listener in tuple(self._listeners):
            try:
                listener(applied)
            except Exception as error:  # a failing listener must not affect other listeners or the replica
                listener_name = getattr(listener, "__qualname__", type(listener).__name__)
                self.listener_failures[listener_name] = f"{error!r} at revision {applied.revision}"
                logger.opt(exception=error).error(
                    "the state change listener {} raised an error at store revision {revision}",
                    listener_name,
                    revision=applied.revision,
                )

    def _append_history(self, applied: Applied) -> None:
        self._history.append(applied)
        self._history_length += len(applied.transitions)
        while self._history_length > self._settings.history_length_max:
            dropped = self._history.popleft()
            self._history_length -= len(dropped.transitions)
            self._history_from = dropped.revision + 1

    async def _check_freshness(self) -> None:
        """Check periodically that the state replica is up to date. Restart the etcd watch if it has missed committed
        writes.
        """
        await self.loaded.wait()
        while True:
            started_s = self._clock.monotonic_s()
            try:
                await self.linearize(timeout_s=self._settings.catch_up_timeout_s)
                self._on_catch_up(self._clock.monotonic_s() - started_s)
            except Stale:
                revision = self.machine.revision
                logger.warning(
                    "the etcd watch is lagging or stuck at revision {revision}; restarting the watch", revision=revision
                )
                self._end_hung_watch()
            except CloudlessError as error:
                logger.debug("freshness check failed: {}", error)
            await self._clock.sleep(self._settings.check_period_s)

    def _end_hung_watch(self) -> None:
        if self._watching is not None and not self._watching.done():
            if not self._hung:  # count it now, because the hung watch may take a long time to exit
                self.watch_resets[WatchReset.HUNG] += 1
            self._hung = True
            self._watching.cancel()


class _Waiters:
    """The tasks that are waiting for one revision. All changes in a group commit share a revision."""

    def __init__(self) -> None:
        self.arrived = asyncio.Event()
        self.count = 0


async def _wait_for_event(event: asyncio.Event, within_s: float) -> bool:
    try:
        async with asyncio.timeout(within_s):
            await event.wait()
    except TimeoutError:
        return False
    return True


class _CoalescedRead:
    """Coalesces concurrent linearizable reads into one etcd request.

    The shared request is sent only after all the reads that use it have started.
    """

    def __init__(self, store: Store, timeout_s: float) -> None:
        self._store = store
        self._timeout_s = timeout_s
        self._next: asyncio.Task[int] | None = None
        self._in_flight: asyncio.Task[int] | None = None

    async def read(self, timeout_s: float) -> int:
        if self._next is None:
            self._next = asyncio.create_task(self._read_next(), name="linearizable-read")
            self._next.add_done_callback(_consume_error)
        try:
            async with asyncio.timeout(timeout_s):
                return await asyncio.shield(self._next)
        except TimeoutError as error:
            raise Unavailable("the cluster store did not respond to a linearizable read in time") from error

    async def _read_next(self) -> int:
        # A local variable for the previous task would stay in the traceback, and keep all failed reads in memory.
        if self._in_flight is not None and not self._in_flight.done():
            await asyncio.wait([self._in_flight])
        self._in_flight, self._next = self._next, None  # later callers wait for the next request
        return await self._store.current_revision(timeout_s=self._timeout_s)


def _consume_error(task: asyncio.Task[int]) -> None:
    if not task.cancelled():
        task.exception()


# --- decoding ---


def _decode_event(event: Event) -> StateEvent:
    if event.deleted:
        return Removed(event.kv.key, event.kv.mod_revision)
    return _decode(event.kv)


async def _decode_into(entries: list[StoredEntry | MalformedEntry], kvs: Sequence[KeyValue]) -> None:
    """Decode etcd key-value pairs and append the results to `entries`. The pairs are decoded in chunks. The event loop
    runs between chunks, so that lease renewals and the next page read can proceed.
    """
    for start in range(0, len(kvs), _DECODE_CHUNK_SIZE):
        await asyncio.sleep(0)
        entries.extend(map(_decode, kvs[start : start + _DECODE_CHUNK_SIZE]))


def _decode(kv: KeyValue) -> StoredEntry | MalformedEntry:
    mark = fingerprint(kv.key, kv.value, kv.create_revision, kv.mod_revision)
    parsed = keys.parse(kv.key)
    if parsed is None:
        return MalformedEntry(
            kv.key,
            "this version of cloudless does not recognize the format of the etcd key",
            kv.create_revision,
            kv.mod_revision,
            mark,
        )
    try:
        record = codec.decode_record(parsed, kv.value)
    except codec.Malformed as error:
        return MalformedEntry(kv.key, str(error), kv.create_revision, kv.mod_revision, mark)
    return StoredEntry(kv.key, parsed, record, kv.create_revision, kv.mod_revision, mark)
