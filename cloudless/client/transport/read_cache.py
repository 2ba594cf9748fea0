"""Let the steps of one operation share their reads, and send those reads concurrently.

Inside `reuse_reads`, a client sends each read once, and repeats its response or error for identical requests. A change
or a `cancellation.sleep` clears the cache, so an operation reads its own writes, and polling works as usual. Call
`forget_reads` after any other slow step.

`prefetch` runs the functions that will read, at the same time. The steps themselves stay sequential, so their checks,
messages and errors keep their order. A missing prefetch costs a round trip, and never changes a result.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import AbstractContextManager, contextmanager, suppress
from contextvars import ContextVar
from copy import deepcopy
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from cloudless.client.progress import reporting_to
from cloudless.client.transport.concurrency import map_concurrently, start_in_thread
from cloudless.errors import CloudlessError

if TYPE_CHECKING:
    from cloudless.client.transport.rpc_method import Method

A = TypeVar("A")

_WHO_AM_I = "IdentityService/WhoAmI"
"""The caller does not change during an operation, so this response is never forgotten."""
_READS_WITHOUT_OPTIONS = frozenset({"GetStatus", "WhoAmI", "CheckDatabases", "SearchVolumes", "PlanRestorePoint"})


class _Read(NamedTuple):
    client: object
    method: str
    request: bytes


class _ReadCache:
    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.responses: dict[_Read, Future[Any]] = {}


_cache: ContextVar[_ReadCache | None] = ContextVar("read_cache", default=None)


def reuse_reads() -> AbstractContextManager[None]:
    """Cache the reads of the `with` block. A nested block uses the cache of the outer one."""
    return _use_cache(_cache.get() or _ReadCache())


@contextmanager
def bypass_cache() -> Iterator[None]:
    """Send every read of the `with` block, and clear the cache afterward."""
    try:
        with _use_cache(None):
            yield
    finally:
        forget_reads()


def prefetch(*functions: Callable[[], object]) -> None:
    """Run functions that only read. Their results, errors and messages are discarded."""
    if _cache.get() is not None:
        with reporting_to(None):
            map_concurrently(_call_quietly, functions)


@contextmanager
def prefetch_meanwhile(*functions: Callable[[], object]) -> Iterator[None]:
    """Prefetch during the `with` block. If the block fails, its error does not wait for the functions."""
    pending = start_in_thread(prefetch, *functions)
    yield
    pending.result()


def forget_reads(before_revision: int | None = None) -> None:
    """Clear the cache. With `before_revision`, keep the responses that are at least as new as that store revision."""
    cache = _cache.get()
    if cache is None:
        return
    with cache.lock:
        for read, response in list(cache.responses.items()):
            is_outdated = before_revision is None or _get_revision(response) < before_revision
            if is_outdated and read.method != _WHO_AM_I:
                del cache.responses[read]


def send_once(client: object, method: Method[Any, Any], request: Any, send: Callable[[], A]) -> A:
    """Return the result of `send`, which makes a unary call, or a copy of the cached result."""
    cache = _cache.get()
    if cache is None:
        return send()
    if not is_read(method, request):
        try:
            return send()
        finally:
            forget_reads()
    read = _Read(client, method.name, request.SerializeToString(deterministic=True))
    created: Future[A] = Future()
    with cache.lock:
        response: Future[A] = cache.responses.setdefault(read, created)
    if response is created:
        try:
            with _use_cache(None):  # The sleep before a retry must not clear the cache.
                response.set_result(send())
        except BaseException as error:
            response.set_exception(error)
    return deepcopy(response.result())


def is_read(method: Method[Any, Any], request: Any) -> bool:
    if getattr(request, "dry_run", False) or method.name.partition("/")[2] in _READS_WITHOUT_OPTIONS:
        return True
    return "read" in request.DESCRIPTOR.fields_by_name and not method.has_side_effects


@contextmanager
def _use_cache(cache: _ReadCache | None) -> Iterator[None]:
    token = _cache.set(cache)
    try:
        yield
    finally:
        _cache.reset(token)


def _call_quietly(function: Callable[[], object]) -> None:
    with suppress(CloudlessError):
        function()


def _get_revision(response: Future[Any]) -> int:
    if not response.done() or response.exception() is not None:
        return 0
    header = getattr(response.result(), "header", None)
    return header.revision if header else 0
