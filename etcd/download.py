"""Download a file over HTTP, with support for proxies, redirects and resuming. A `file://` URL is copied.

- If the server does not respond in time, the download fails with Unreachable and is not retried.
- If the connection breaks or stalls, the download resumes. It is retried up to three times without progress.
- If the server rejects the request (for example with 404 or 403), the download fails with DownloadFailed.

A partial download stays in the target file so that the next call can resume it. The caller must verify the content.
"""

from __future__ import annotations

import math
import time
from collections.abc import Generator, Iterator
from contextlib import closing
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import unquote, unquote_to_bytes, urlsplit, urlunsplit

from cloudless.etcd.progress import ProgressReporter
from cloudless.etcd.web_requests import describe_failure, find_proxy, send_get

if TYPE_CHECKING:
    from requests import Response

RESPONSE_TIMEOUT_S = 30.0
"""The default time to wait for a response, or for more data, when no alternative source exists.

It is long because a proxy may buffer the whole file before forwarding it.
"""
_CONNECT_TIMEOUT_S = 4.0
"""Short, so that the server's next address is tried soon. Many home networks have broken IPv6 connectivity."""
_ATTEMPTS_MAX = 4
_RETRY_DELAY_S = 1.0
_SIZE_MAX_BYTES = 256 * 1024**2
_CHUNK_BYTES = 256 * 1024
_MB = 1_000_000
_RETRYABLE_STATUSES = {408, 425, 429, 500, 502, 503, 504}
"""HTTP status codes that indicate a temporary failure."""

_ProgressUpdates = Generator[tuple[str, str], None, None]
"""The current step and its progress, as the arguments of a ProgressReporter."""


class DownloadFailed(Exception):
    """The file could not be downloaded.

    The message includes the server and the reason.
    """


class Unreachable(DownloadFailed):
    """The server did not respond."""


class _TransferInterrupted(Exception):
    """The transfer was interrupted and can be resumed."""


def download(
    url: str,
    target: Path,
    report: ProgressReporter,
    step: str,
    response_timeout_s: float = RESPONSE_TIMEOUT_S,
    timeout_s: float = math.inf,
) -> None:
    """Download `url` to `target`, resuming if `target` contains a partial download.

    `timeout_s` limits all attempts together. It is checked whenever data arrives or an attempt fails. Raises
    DownloadFailed or OSError.
    """
    deadline_s = time.monotonic() + timeout_s
    report(step)
    with closing(_download(url, target, step, response_timeout_s)) as updates:
        for current_step, amount in updates:
            if time.monotonic() >= deadline_s:
                raise DownloadFailed(f"{_describe_server(url)}: the download took longer than {timeout_s:g} s")
            report(current_step, amount)


def _download(url: str, target: Path, step: str, response_timeout_s: float) -> _ProgressUpdates:
    failures, initial_size = 0, _size_of(target)
    while True:
        size_before = _size_of(target)
        try:
            yield from _transfer(url, target, step, response_timeout_s)
            return
        except _TransferInterrupted as error:
            failures = 1 if _size_of(target) > size_before else failures + 1
            if failures >= _ATTEMPTS_MAX:
                raise DownloadFailed(f"{_describe_server(url)}: {error}") from error
        except Unreachable:
            failures += 1
            has_responded = size_before != initial_size
            if not has_responded or failures >= _ATTEMPTS_MAX:
                raise
        yield f"{step} (retrying after a connection failure)", ""
        time.sleep(_RETRY_DELAY_S)


def _transfer(url: str, target: Path, step: str, response_timeout_s: float) -> _ProgressUpdates:
    if urlsplit(url).scheme == "file":
        yield from _save(_read_file(url), url, target, step)
        return
    offset = _size_of(target)
    with _open(url, offset, response_timeout_s) as response:
        kept_bytes = offset if response.status_code == HTTPStatus.PARTIAL_CONTENT else 0
        length = response.raw.length_remaining
        yield from _save(_read_body(response), url, target, step, kept_bytes, kept_bytes + length if length else 0)


def _save(
    chunks: Iterator[bytes], url: str, target: Path, step: str, kept_bytes: int = 0, total_bytes: int = 0
) -> _ProgressUpdates:
    of_total = f" of {total_bytes / _MB:.0f}" if total_bytes else ""
    with target.open("ab") as file:
        file.truncate(kept_bytes)
        size_bytes = kept_bytes
        for chunk in chunks:
            size_bytes += file.write(chunk)
            if size_bytes > _SIZE_MAX_BYTES:
                raise DownloadFailed(f"{_describe_server(url)}: the file is larger than {_SIZE_MAX_BYTES // _MB} MB")
            yield step, f"{size_bytes / _MB:.0f}{of_total} MB"


def _read_file(url: str) -> Iterator[bytes]:
    path = Path(unquote(urlsplit(url).path))
    try:
        with path.open("rb") as file:
            while chunk := file.read(_CHUNK_BYTES):
                yield chunk
    except OSError as error:
        raise DownloadFailed(f"{path} cannot be read: {error.strerror}") from error


def _read_body(response: Response) -> Iterator[bytes]:
    from urllib3.exceptions import HTTPError

    try:
        # `iter_content` would block until a slow server fills the chunk.
        while chunk := response.raw.read1(_CHUNK_BYTES):
            yield chunk
    except HTTPError as error:
        raise _TransferInterrupted(f"the connection was lost: {describe_failure(error)}") from error


def _open(url: str, offset: int, response_timeout_s: float) -> Response:
    """Request the content of `url` from the given byte offset and return the response.

    Credentials in the URL are not sent to another server after a redirect.
    """
    from requests import ReadTimeout

    headers = {"Range": f"bytes={offset}-"} if offset else {}
    parts = urlsplit(url)
    login = (unquote_to_bytes(parts.username), unquote_to_bytes(parts.password or "")) if parts.username else None
    timeouts_s = (_CONNECT_TIMEOUT_S, response_timeout_s)
    try:
        response = send_get(_strip_credentials(url), find_proxy(url), headers=headers, auth=login, timeout=timeouts_s)
    except (OSError, ValueError) as error:
        is_silent = isinstance(error, ReadTimeout)
        reason = f"no response within {response_timeout_s:g} s" if is_silent else describe_failure(error)
        raise Unreachable(f"{_describe_server(url)} cannot be reached: {reason}") from error
    if response.ok:
        return response
    response.close()
    if response.status_code == HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE and offset:
        return _open(url, 0, response_timeout_s)  # the remote file differs from the partial download
    status_message = f"responded with {response.status_code} {response.reason}"
    if response.status_code in _RETRYABLE_STATUSES:
        raise _TransferInterrupted(status_message)
    raise DownloadFailed(f"{_describe_server(url)} {status_message} for {_strip_credentials(url)}")


def _strip_credentials(url: str) -> str:
    """Return the URL without its username and password."""
    parts = urlsplit(url)
    return urlunsplit(parts._replace(netloc=parts.netloc.rpartition("@")[2]))


def _describe_server(url: str) -> str:
    """Describe the server, and the proxy if one is used, for an error message."""
    parts = urlsplit(url)
    name = parts.netloc.rpartition("@")[2] or parts.path
    proxy = find_proxy(url).rpartition("@")[2].rpartition("//")[2].rstrip("/")
    return f"{name} (through the proxy {proxy})" if proxy else name


def _size_of(path: Path) -> int:
    return path.stat().st_size if path.exists() else 0
