"""An etcd3gw client for the membership, status and maintenance APIs of an etcd member.

This client is not on the hot path. Each call is one JSON request to the gateway of the member at `endpoint`. It runs in
the client's own thread pool, with a connect timeout and a read timeout. Responses are converted to small frozen
dataclasses. IDs are ints here, although the JSON encodes them as strings and omits zeros. etcd errors are mapped to
typed errors by the messages of etcd's public API (api/v3rpc/rpctypes), because the gateway offers no other way to
distinguish them.

A change raises CommitUncertain if its response was lost, and Unavailable if it was never sent. etcd does not respond to
a membership change that it drops, for example during a leadership transfer. Such a change times out with
CommitUncertain, so callers must be able to repeat it.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any, TypeVar, cast
from urllib.parse import urlsplit

import requests
from etcd3gw import Etcd3Client
from etcd3gw.exceptions import ConnectionFailedError, ConnectionTimeoutError, Etcd3Exception

from cloudless.errors import (
    AlreadyExists,
    CloudlessError,
    CommitUncertain,
    Conflict,
    CorruptStore,
    Denied,
    NoQuorum,
    NoSpace,
    NotFound,
    StoreTimeout,
    TooLarge,
    Unavailable,
)
from cloudless.etcd.flags import TlsFiles

T = TypeVar("T")

_CONNECT_TIMEOUT_S = 1.0
_READ_TIMEOUT_S = 5.0
# Short, so that a membership change that etcd has dropped can be retried within the caller's deadline.
_MEMBER_CHANGE_TIMEOUT_S = 2.0
_METRICS_TIMEOUT_S = 2.0
_THREADS_MAX = 2
# Defragmenting and hashing walk the whole database.
_LONG_READ_TIMEOUT_S = 120.0


class MemberNotFound(NotFound):
    code = "member-not-found"


class MemberNotLearner(Conflict):
    """The member to promote is already a voter."""

    code = "member-not-learner"


class PeerUrlTaken(AlreadyExists):
    """The peer URL is already in use, either by another member or by the same member from an earlier attempt."""

    code = "peer-url-taken"


class LearnerNotReady(Unavailable):
    """The learner has not caught up with the etcd leader yet. A later promotion may succeed."""

    code = "learner-not-ready"


class TooManyLearners(Unavailable):
    """The cluster already has a learner, and etcd allows only one by default. Promote or remove that learner first."""

    code = "too-many-learners"


class ReconfigurationUnsafe(Unavailable):
    """The membership change would endanger the quorum, because too few members are running or have been connected long
    enough.
    """

    code = "reconfiguration-unsafe"


class MemberRecentlyConnected(ReconfigurationUnsafe):
    """A member has been connected for less than `MIN_CONNECTED_S`. A retry after a short delay may succeed."""

    code = "connected-too-shortly"


class NotRaftLeader(Unavailable):
    """The operation must be sent to the member that is the Raft leader."""

    code = "not-raft-leader"


MIN_CONNECTED_S = 5.0
"""How long all members must have been connected before etcd allows adding or removing a member (its HealthInterval)."""

# Matches an alarm in etcd's text format: "memberID:10501334649042878790 alarm:NOSPACE ".
_ALARM = re.compile(r"memberID:(\d+) +alarm:(\w+)")

# Each entry has etcd's message (without "etcdserver: "), the error type and a hint.
_KNOWN_ERRORS: tuple[tuple[str, type[CloudlessError], str], ...] = (
    ("can only promote a learner member which is in sync", LearnerNotReady, "wait until the learner has caught up"),
    ("can only promote a learner member", MemberNotLearner, ""),
    ("member not found", MemberNotFound, ""),
    ("member ID already exist", AlreadyExists, ""),
    ("Peer URLs already exists", PeerUrlTaken, "check whether another etcd member uses this peer URL"),
    ("too many learner members", TooManyLearners, "promote or remove the other learner first"),
    ("re-configuration failed due to not enough started", ReconfigurationUnsafe, "start the stopped members first"),
    (
        "unhealthy cluster",
        MemberRecentlyConnected,
        f"wait until all etcd members have been connected for at least {MIN_CONNECTED_S:g} s",
    ),
    ("not leader", NotRaftLeader, "send the request to the etcd leader"),
    (
        "no leader",
        NoQuorum,
        "make sure that a majority of the etcd members are running, and wait for etcd to elect a leader",
    ),
    ("leader changed", Unavailable, ""),
    ("too many requests", Unavailable, ""),
    ("raft proposal dropped", Unavailable, "an etcd leader change is in progress; try again"),
    ("bad leader transferee", Conflict, "transfer the leadership to a healthy voting member"),
    ("database space exceeded", NoSpace, "run `cloudless cluster doctor` to see how to fix this"),
    ("corrupt cluster", CorruptStore, "run `cloudless cluster doctor` to see how to fix this"),
    ("request is too large", TooLarge, ""),
    (
        "rpc not supported for learner",
        Unavailable,
        "send the request to a voting etcd member, or promote this learner to a voter",
    ),
    ("permission denied", Denied, ""),
)


@dataclass(frozen=True, slots=True)
class Member:
    """An entry in etcd's member list. `name` and `client_urls` are empty until the member has started for the first
    time.
    """

    id: int
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...]
    is_learner: bool


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """The status that an etcd member reports about itself.

    `leader_id` is 0 if the member has no leader. `errors` contains etcd's error messages, including alarms.
    """

    member_id: int
    cluster_id: int
    version: str
    db_size_bytes: int
    db_in_use_bytes: int
    leader_id: int
    raft_term: int
    raft_index: int
    raft_applied_index: int
    revision: int
    is_learner: bool
    errors: tuple[str, ...]

    @property
    def alarms(self) -> tuple[Alarm, ...]:
        """Parse the active etcd alarms from the `errors` field of the status response. Unlike `EtcdAdmin.alarms`, this
        does not append an entry to the Raft log.
        """
        return tuple(Alarm(int(match[1]), match[2]) for text in self.errors for match in _ALARM.finditer(text))


@dataclass(frozen=True, slots=True)
class Alarm:
    """An alarm raised by a member: NOSPACE or CORRUPT."""

    member_id: int
    kind: str


class EtcdAdmin:
    """An administration client for a single etcd member.

    `endpoint` is the URL of the member's HTTP gateway. `tls` contains the client's certificate files.
    """

    def __init__(
        self,
        endpoint: str,
        tls: TlsFiles | None = None,
        *,
        read_timeout_s: float = _READ_TIMEOUT_S,
        member_change_timeout_s: float = _MEMBER_CHANGE_TIMEOUT_S,
    ) -> None:
        self.endpoint = endpoint
        self._read_timeout_s = read_timeout_s
        self._member_change_timeout_s = member_change_timeout_s
        self._tls = tls
        # Use a dedicated pool. All threads of the default pool may be blocked on disk I/O, and leader election depends
        # on these calls.
        self._threads = ThreadPoolExecutor(_THREADS_MAX, thread_name_prefix="etcd-admin")
        # A requests session is not thread-safe, and the thread of a canceled call may still be using its session.
        self._thread_local = threading.local()

    async def members(self, *, linearizable: bool = True) -> tuple[Member, ...]:
        """Return the etcd members, sorted by ID.

        A linearizable request needs a quorum. Otherwise the member returns its local list, which may be stale. A
        learner supports neither mode, so query a voter. Before etcd 3.5, the response is always the local list.
        """
        response = await self._call("cluster/member/list", {"linearizable": linearizable})
        return _parse_members(response)

    async def add_learner(self, peer_urls: Iterable[str]) -> Member:
        """Add a learner (a non-voting member) to the etcd cluster. Raises PeerUrlTaken, TooManyLearners or
        ReconfigurationUnsafe.
        """
        body = {"peerURLs": list(peer_urls), "isLearner": True}
        return _parse_member((await self._change_members("add", body))["member"])

    async def promote(self, member_id: int) -> None:
        """Promote an etcd learner to a voting member. Raises LearnerNotReady, MemberNotLearner or MemberNotFound."""
        await self._change_members("promote", {"ID": str(member_id)})

    async def remove(self, member_id: int) -> None:
        """Remove a member from the etcd cluster.

        Raises MemberNotFound, ReconfigurationUnsafe if the remaining members would have no quorum, or its subclass
        MemberRecentlyConnected.
        """
        response = await self._change_members("remove", {"ID": str(member_id)})
        voter_ids = [member.id for member in _parse_members(response) if not member.is_learner]
        if voter_ids == [_int(response.get("header", {}), "member_id")]:  # the local member is the last voter
            await self.persist_commit_index()

    async def persist_commit_index(self) -> None:
        """Make the etcd members write their commit index to disk. Failures are ignored.

        etcd writes the commit index only together with the next log entry. If the last member is killed between a
        removal and that entry, it restarts with the old member list and waits forever for the removed member's vote.
        Listing the alarms appends an entry that changes nothing, and works even if the store is full.
        """
        with contextlib.suppress(CloudlessError):
            await self._call("maintenance/alarm", {"action": "GET"}, read_timeout_s=self._member_change_timeout_s)

    async def update_peer_urls(self, member_id: int, peer_urls: Iterable[str]) -> None:
        """Update the peer URLs of a member. Call this before the member is restarted with the new URLs."""
        body = {"ID": str(member_id), "peerURLs": list(peer_urls)}
        await self._change_members("update", body)

    async def status(self) -> MemberStatus:
        """Return the status of this etcd member. This also works on learners and without a quorum."""
        return parse_status(await self._call("maintenance/status", {}))

    async def move_leader(self, target_id: int) -> None:
        """Transfer Raft leadership to `target_id`. Raises NotRaftLeader if this member is not the leader."""
        await self._call("maintenance/transfer-leadership", {"targetID": str(target_id)}, changes=True)

    async def alarms(self) -> tuple[Alarm, ...]:
        response = await self._call("maintenance/alarm", {"action": "GET"})
        return _parse_alarms(response)

    async def disarm(self, alarm: Alarm) -> None:
        """Clear an etcd alarm. Call this method only after the cause of the alarm has been fixed. etcd does not clear
        NOSPACE automatically.
        """
        body = {"action": "DEACTIVATE", "memberID": str(alarm.member_id), "alarm": alarm.kind}
        await self._call("maintenance/alarm", body, changes=True)

    async def defragment(self) -> None:
        """Defragment the member's database to return free pages to the file system.

        The member serves no other requests in the meantime, so defragment the etcd leader last.
        """
        await self._call("maintenance/defragment", {}, read_timeout_s=_LONG_READ_TIMEOUT_S)

    async def metrics(self, bytes_max: int) -> str:
        """Return the member's metrics in the Prometheus text format. Raises Unavailable."""
        try:
            return await self._run_in_thread(_METRICS_TIMEOUT_S, self._get_metrics, bytes_max)
        except (requests.RequestException, ValueError) as error:
            raise Unavailable(f"cannot fetch metrics from etcd at {self.endpoint}: {error!r}") from error

    def close(self) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)

    async def _run_in_thread(self, response_timeout_s: float, call: Callable[..., T], *arguments: object) -> T:
        """Run `call` in a worker thread with an overall deadline, and return its result.

        Raises requests.Timeout. The deadline is needed because the timeouts of requests restart with every received
        byte.
        """
        try:
            async with asyncio.timeout(_CONNECT_TIMEOUT_S + 2 * response_timeout_s):
                return await asyncio.get_running_loop().run_in_executor(self._threads, call, *arguments)
        except TimeoutError as error:
            raise requests.Timeout("timed out waiting for the complete response") from error

    def _session(self) -> requests.Session:
        """Return the HTTP session of the current thread."""
        session: requests.Session | None = getattr(self._thread_local, "session", None)
        if session is None:
            session = self._thread_local.session = _build_session(self._tls)
        return session

    async def _change_members(self, action: str, body: dict[str, Any]) -> dict[str, Any]:
        timeout_s = self._member_change_timeout_s
        return await self._call(f"cluster/member/{action}", body, changes=True, read_timeout_s=timeout_s)

    async def _call(
        self, path: str, body: dict[str, Any], *, changes: bool = False, read_timeout_s: float | None = None
    ) -> dict[str, Any]:
        timeout_s = (_CONNECT_TIMEOUT_S, read_timeout_s or self._read_timeout_s)
        try:
            return await self._run_in_thread(timeout_s[1], self._post, path, body, timeout_s)
        except Etcd3Exception as error:
            raise _to_typed_error(error, path, self.endpoint, changes) from error
        except (requests.RequestException, ValueError) as error:  # the response was truncated or missing
            error_type = CommitUncertain if changes else Unavailable
            raise error_type(
                f"the etcd member at {self.endpoint} did not send a valid response to the request {path}: {error!r}"
            ) from error

    def _post(self, path: str, body: dict[str, Any], timeout_s: tuple[float, float]) -> dict[str, Any]:
        client = _build_client(self.endpoint, self._session(), timeout_s)
        return cast(dict[str, Any], client.post(client.get_url(path), json=body))

    def _get_metrics(self, bytes_max: int) -> str:
        timeout_s = (_CONNECT_TIMEOUT_S, _METRICS_TIMEOUT_S)
        with self._session().get(f"{self.endpoint}/metrics", timeout=timeout_s, stream=True) as response:
            response.raise_for_status()
            text: bytes = response.raw.read(bytes_max + 1, decode_content=True)
        if len(text) > bytes_max:
            raise ValueError(f"the response is larger than {bytes_max} bytes")
        return text.decode()


def _build_session(tls: TlsFiles | None) -> requests.Session:
    session = requests.Session()
    # Ignore proxy variables and .netrc. They are meant for internet access, not for the local etcd member.
    session.trust_env = False
    if tls:
        session.verify = tls.ca_file
        session.cert = (tls.cert_file, tls.key_file)
    return session


def _build_client(endpoint: str, session: requests.Session, timeout_s: tuple[float, float]) -> Etcd3Client:
    parts = urlsplit(endpoint)
    return Etcd3Client(
        host=parts.hostname or "",
        port=parts.port or 2379,
        protocol=parts.scheme,
        # requests accepts a (connect, read) pair, and the client passes it through unchanged.
        timeout=cast(float, timeout_s),
        # Set explicitly, because the client's API discovery cannot parse pre-release versions.
        api_path="/v3/",
        session=session,
    )


def _parse_members(response: dict[str, Any]) -> tuple[Member, ...]:
    return tuple(sorted((_parse_member(entry) for entry in response.get("members", [])), key=lambda member: member.id))


def _parse_member(entry: dict[str, Any]) -> Member:
    return Member(
        id=_int(entry, "ID"),
        name=entry.get("name", ""),
        peer_urls=tuple(entry.get("peerURLs", ())),
        client_urls=tuple(entry.get("clientURLs", ())),
        is_learner=bool(entry.get("isLearner", False)),
    )


def parse_status(response: dict[str, Any]) -> MemberStatus:
    header = response.get("header", {})
    return MemberStatus(
        member_id=_int(header, "member_id"),
        cluster_id=_int(header, "cluster_id"),
        version=response.get("version", ""),
        db_size_bytes=_int(response, "dbSize"),
        db_in_use_bytes=_int(response, "dbSizeInUse"),
        leader_id=_int(response, "leader"),
        raft_term=_int(response, "raftTerm"),
        raft_index=_int(response, "raftIndex"),
        raft_applied_index=_int(response, "raftAppliedIndex"),
        revision=_int(header, "revision"),
        is_learner=bool(response.get("isLearner", False)),
        errors=tuple(response.get("errors", ())),
    )


def _parse_alarms(response: dict[str, Any]) -> tuple[Alarm, ...]:
    return tuple(Alarm(_int(entry, "memberID"), entry.get("alarm", "NONE")) for entry in response.get("alarms", []))


def _int(entry: dict[str, Any], field: str) -> int:
    return int(entry.get(field, 0))


def _to_typed_error(error: Etcd3Exception, path: str, endpoint: str, changes: bool) -> CloudlessError:
    """Convert an etcd3gw exception to a cloudless exception.

    etcd returns the errors in `_KNOWN_ERRORS` before it changes anything. After any other failure, the outcome of a
    change is unknown. That includes "server stopped", which etcd also returns for a change that it has already
    proposed.
    """
    server_message = _server_message(error)
    for message, error_type, hint in _KNOWN_ERRORS:
        if message in server_message:
            return error_type(f"{path}: {server_message}", hint=hint)
    if _never_sent(error):
        return Unavailable(f"the etcd member at {endpoint} cannot be reached", hint="check that etcd is running")
    if changes:
        return CommitUncertain(
            f"cannot determine whether the etcd member at {endpoint} applied the request {path}: "
            f"{server_message or 'timed out'}"
        )
    if isinstance(error, ConnectionTimeoutError) or "timed out" in server_message:
        return StoreTimeout(f"{path}: {server_message or 'timed out'} ({endpoint})")
    return Unavailable(f"{path}: {server_message} ({endpoint})")


def _server_message(error: Etcd3Exception) -> str:
    """Extract the error message from a JSON response of etcd's HTTP gateway. The field is `message`, or `error` in etcd
    3.4.
    """
    text = error.detail_text or ""
    try:
        document = json.loads(text)
        return str(document.get("message") or document.get("error") or text)
    except (ValueError, AttributeError):
        return text.strip()


def _never_sent(error: Etcd3Exception) -> bool:
    """Return whether a request failed before a connection was established. Such a request had no effect."""
    if not isinstance(error, ConnectionFailedError | ConnectionTimeoutError):
        return False
    cause = error.__context__
    if isinstance(cause, requests.exceptions.ConnectTimeout):
        return True
    reason = getattr(cause.args[0], "reason", None) if cause and cause.args else None
    return type(reason).__name__ == "NewConnectionError"
