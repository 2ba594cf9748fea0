"""Download a file over HTTP, with support for proxies, redirects and resuming.

- If the server does not respond in time, the download fails with Unreachable and is not retried.
- If the connection breaks or stalls for 30 s, the download resumes. It is retried up to three times without progress.
- If the server rejects the request (for example with 404 or 403), the download fails with DownloadFailed.

A partial download stays in the target file so that the next call can resume it. The caller must verify the content.
"""

from __future__ import annotations

import base64
import http.client
import math
import queue
import ssl
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Generator
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit, urlunsplit

from cloudless.etcd.progress import ProgressReporter
from cloudless.etcd.proxies import ProxyUnusable, find_proxy

RESPONSE_TIMEOUT_S = 30.0
"""The default time to wait for a response when no alternative source exists.

It is long because a proxy may buffer the whole file before forwarding it.
"""
_CONNECT_TIMEOUT_S = 4.0
_READ_TIMEOUT_S = 30.0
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
    try:
        with closing(_download(url, target, step, response_timeout_s)) as updates:
            for current_step, amount in updates:
                if time.monotonic() >= deadline_s:
                    raise DownloadFailed(f"{_describe_server(url)}: the download took longer than {timeout_s:g} s")
                report(current_step, amount)
    except ProxyUnusable as error:
        raise DownloadFailed(str(error)) from error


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
    offset = _size_of(target)
    with _open(url, offset, response_timeout_s) as response:
        resumed = getattr(response, "status", None) == http.client.PARTIAL_CONTENT
        downloaded_bytes = offset if resumed else 0
        length = response.headers.get("Content-Length")
        total = downloaded_bytes + int(length) if length else 0
        with target.open("ab" if resumed else "wb") as file:
            while chunk := _read(response):
                file.write(chunk)
                downloaded_bytes += len(chunk)
                if downloaded_bytes > _SIZE_MAX_BYTES:
                    raise DownloadFailed(
                        f"{_describe_server(url)}: the file is larger than {_SIZE_MAX_BYTES // _MB} MB"
                    )
                of_total = f" of {total / _MB:.0f}" if total else ""
                yield step, f"{downloaded_bytes / _MB:.0f}{of_total} MB"
        if downloaded_bytes < total:
            raise _TransferInterrupted(
                f"the connection was lost after {downloaded_bytes / _MB:.0f} of {total / _MB:.0f} MB"
            )


def _read(response: Any) -> bytes:
    try:
        chunk: bytes = response.read1(_CHUNK_BYTES)  # `read` would block until a slow server fills the chunk.
    except TimeoutError as error:
        raise _TransferInterrupted(f"no data was received for {_READ_TIMEOUT_S:g} s") from error
    except (OSError, http.client.HTTPException) as error:
        raise _TransferInterrupted(f"the connection was lost: {error}") from error
    return chunk


def _open(url: str, offset: int, response_timeout_s: float) -> Any:
    """Request the content of `url` from the given byte offset and return the response."""
    try:
        return _send_request(url, offset, response_timeout_s)
    except urllib.error.HTTPError as error:
        error.close()
        if error.code == http.client.REQUESTED_RANGE_NOT_SATISFIABLE and offset:
            return _open(url, 0, response_timeout_s)  # the remote file differs from the partial download
        status_message = f"responded with {error.code} {error.reason}"
        if error.code in _RETRYABLE_STATUSES:
            raise _TransferInterrupted(status_message) from error
        raise DownloadFailed(f"{_describe_server(url)} {status_message} for {_strip_credentials(url)}") from error
    except (OSError, http.client.HTTPException) as error:
        reason = error.reason if isinstance(error, urllib.error.URLError) else error
        if isinstance(reason, ssl.SSLCertVerificationError):
            certificate_error = f"the server's certificate is not trusted: {reason.verify_message}"
            reason = f"{certificate_error} (check the system clock and that ca-certificates is installed)"
        raise Unreachable(
            f"{_describe_server(url)} cannot be reached: {getattr(reason, 'strerror', None) or reason}"
        ) from error


class _Connection(http.client.HTTPSConnection):
    """An HTTPS connection with a short connect timeout, so that it quickly tries the server's next address.

    Many home networks have broken IPv6 connectivity.
    """

    def connect(self) -> None:
        self.timeout, read_timeout = _CONNECT_TIMEOUT_S, self.timeout
        super().connect()
        self.timeout = read_timeout
        self.sock.settimeout(read_timeout)


class _Handler(urllib.request.HTTPSHandler):
    def https_open(self, request: urllib.request.Request) -> Any:
        return self.do_open(_Connection, request)


def _send_request(url: str, offset: int, response_timeout_s: float) -> Any:
    """Send the request in a separate thread and wait a limited time for the response.

    A socket timeout is not enough, because it does not cover a DNS server that fails to respond.
    """
    request = _build_request(url, offset)
    proxy_handler = urllib.request.ProxyHandler({}) if find_proxy(url) == "" else urllib.request.ProxyHandler()
    opener = urllib.request.build_opener(proxy_handler, _Handler)
    responses: queue.SimpleQueue[Any] = queue.SimpleQueue()

    def ask() -> None:
        try:
            responses.put(opener.open(request, timeout=_READ_TIMEOUT_S))
        except Exception as error:  # re-raised below in the waiting thread
            responses.put(error)

    threading.Thread(target=ask, name="etcd-download", daemon=True).start()
    try:
        response = responses.get(timeout=response_timeout_s)
    except queue.Empty:
        raise TimeoutError(f"no response within {response_timeout_s:g} s") from None
    if isinstance(response, Exception):
        raise response
    return response


def _build_request(url: str, offset: int) -> urllib.request.Request:
    """Build the HTTP request for `url`.

    Credentials in the URL are sent only to that server, and not to redirect targets.
    """
    parts = urlsplit(url)
    request = urllib.request.Request(_strip_credentials(url), headers={"User-Agent": "cloudless"})
    if offset:
        request.add_header("Range", f"bytes={offset}-")
    if parts.username:
        credentials = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
        request.add_unredirected_header("Authorization", "Basic " + base64.b64encode(credentials.encode()).decode())
    return request


def _strip_credentials(url: str) -> str:
    """Return the URL without its username and password."""
    parts = urlsplit(url)
    return urlunsplit(parts._replace(netloc=parts.netloc.rpartition("@")[2]))


def _describe_server(url: str) -> str:
    """Describe the server, and the proxy if one is used, for an error message."""
    parts = urlsplit(url)
    name = parts.netloc.rpartition("@")[2] or parts.path
    proxy = find_proxy(url)
    return f"{name} (through the proxy {urlsplit(proxy).netloc.rpartition('@')[2]})" if proxy else name


def _size_of(path: Path) -> int:
    return path.stat().st_size if path.exists() else 0
