"""Upload and download files through TaskService.CopyTaskFiles.

Data is sent only after the agent has responded, so the client can try another coordinator until then.
"""

from __future__ import annotations

import errno
import os
import posixpath
import queue
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing, contextmanager
from typing import cast

from cloudless.client.operations.file_copy.extraction import extract_archive
from cloudless.client.operations.file_copy.packing import CHUNK_BYTES, END_MARKER, pack_path
from cloudless.client.operations.file_copy.target_name import CopyPath, choose_target_name
from cloudless.client.progress import warn
from cloudless.client.transport.rpc_catalog import COPY_TASK_FILES
from cloudless.client.transport.sync_client import Client
from cloudless.errors import CloudlessError, Conflict, Denied, NotFound, Unavailable
from cloudless.rpc.v1.exec_pb2 import CopyExtract, CopyStart, CopyStarted, CopyTaskFilesRequest, CopyTaskFilesResponse

_DESTINATION_ERRORS = ("Could not find the file", "is marked read-only")
"""Docker's messages for a destination that it rejects before it writes any file."""


def upload_path(
    client: Client, task_id: str, source: str, destination: str, *, follow_symlink: bool, as_task_user: bool
) -> None:
    """Copy a local file or directory into a container."""
    with _translate_file_errors("read"):
        path = os.path.realpath(source) if follow_symlink else source
        os.lstat(path)
        local = CopyPath(source, exists=True, is_directory=os.path.isdir(path) and not os.path.islink(path))
        _upload(
            client,
            task_id,
            destination,
            lambda remote: pack_path(path, choose_target_name(local, remote)),
            as_task_user,
        )


def upload_archive(
    client: Client, task_id: str, chunks: Iterable[bytes], directory: str, *, as_task_user: bool
) -> None:
    """Extract a tar archive into an existing directory of a container."""

    def require_directory(remote: CopyPath) -> Iterable[bytes]:
        if not remote.is_directory:
            raise NotFound(f"cannot extract the archive because {remote.path} is not a directory in task {task_id}")
        return chunks

    with _translate_file_errors("read"):
        _upload(client, task_id, directory, require_directory, as_task_user)


def download_path(client: Client, task_id: str, source: str, destination: str, *, follow_symlink: bool) -> None:
    """Copy a file or directory of a container to this machine."""
    path = os.path.realpath(destination)
    local = CopyPath(path + "/" * destination.endswith(("/", "/.")), os.path.exists(path), os.path.isdir(path))
    if local.exists and not local.is_directory and not os.path.isfile(path):
        raise Conflict(
            f"cannot copy to {destination} because it is neither a directory nor a regular file",
            hint="to write a tar archive to standard output, use `-` as the destination",
        )
    with _open_copy(client, task_id, source, follow_symlink=follow_symlink) as copy, _translate_file_errors("write"):
        name = choose_target_name(CopyPath(source, exists=True, is_directory=copy.remote.is_directory), local)
        extract_archive(copy.read_archive(), path if local.is_directory else os.path.dirname(path), name)


def download_archive(client: Client, task_id: str, source: str, *, follow_symlink: bool) -> Iterator[bytes]:
    """Yield a tar archive of a file or directory of a container."""
    with _open_copy(client, task_id, source, follow_symlink=follow_symlink) as copy:
        yield from copy.read_archive()


def _upload(
    client: Client, task_id: str, path: str, build_archive: Callable[[CopyPath], Iterable[bytes]], as_task_user: bool
) -> None:
    with _open_copy(client, task_id, path, upload=True) as copy:
        archive = build_archive(CopyPath(copy.remote.path, copy.remote.exists, copy.remote.is_directory))
        copy.requests.send(_build_upload_requests(archive, as_task_user))
        try:
            for _ in copy.read_data():
                pass
        except (CloudlessError, KeyboardInterrupt) as error:
            # Docker overwrites each file in place while it receives the archive.
            if not any(text in str(error) for text in _DESTINATION_ERRORS):
                warn(
                    f"{path} in task {task_id} may now contain an incomplete file; repeat the copy to replace that file"
                )
            if copy.requests.error is not None:
                raise copy.requests.error from None
            raise


def _build_upload_requests(archive: Iterable[bytes], as_task_user: bool) -> Iterator[CopyTaskFilesRequest]:
    yield CopyTaskFilesRequest(extract=CopyExtract(as_task_user=as_task_user))
    pending = b""  # Combine the small chunks of small files, because every message is relayed separately.
    for chunk in archive:
        pending += chunk
        while len(pending) >= CHUNK_BYTES:
            yield CopyTaskFilesRequest(data=pending[:CHUNK_BYTES])
            pending = pending[CHUNK_BYTES:]
    yield CopyTaskFilesRequest(data=pending)
    yield CopyTaskFilesRequest(end_of_data=True)


class _RequestStream:
    """The requests to one coordinator. A gRPC thread iterates over them, so a read error is stored in `error`."""

    def __init__(self, start: CopyStart) -> None:
        self._start = start
        self._followups: queue.SimpleQueue[Iterable[CopyTaskFilesRequest]] = queue.SimpleQueue()
        self.error: OSError | None = None

    def __iter__(self) -> Iterator[CopyTaskFilesRequest]:
        yield CopyTaskFilesRequest(start=self._start)
        try:
            yield from self._followups.get()
        except OSError as error:
            self.error = error

    def send(self, requests: Iterable[CopyTaskFilesRequest]) -> None:
        """Send the remaining requests and end the stream. Only the first call has an effect."""
        self._followups.put(requests)


class _Copy:
    def __init__(self, requests: _RequestStream, remote: CopyStarted, responses: Iterator[CopyTaskFilesResponse]):
        self.requests = requests
        self.remote = remote
        self._responses = responses

    def read_data(self) -> Iterator[bytes]:
        for response in self._responses:
            if response.finished:
                return
            yield response.data
        raise Unavailable("the connection was lost during the copy", hint="try the copy again")

    def read_archive(self) -> Iterator[bytes]:
        """Yield a downloaded archive. If Docker fails to read a file, it ends the archive early without an error."""
        tail = b""
        for data in self.read_data():
            tail = (tail + data[-len(END_MARKER) :])[-len(END_MARKER) :]
            yield data
        if tail != END_MARKER:
            raise Conflict(
                f"cannot copy {self.remote.path} because the archive is incomplete",
                hint="a file may have been truncated during the copy; try the copy again",
            )


@contextmanager
def _open_copy(
    client: Client, task_id: str, path: str, *, upload: bool = False, follow_symlink: bool = False
) -> Iterator[_Copy]:
    """Start a copy. As in Docker, a relative path is relative to the container's root directory."""
    start = CopyStart(task_id=task_id, path=posixpath.join("/", path), upload=upload, follow_symlink=follow_symlink)
    streams: list[_RequestStream] = []

    def open_requests() -> Iterator[CopyTaskFilesRequest]:
        streams.append(_RequestStream(start))
        return iter(streams[-1])

    with closing(cast("Generator[CopyTaskFilesResponse]", client.duplex(COPY_TASK_FILES, open_requests))) as responses:
        try:
            first = next(responses, CopyTaskFilesResponse())
            if not first.HasField("started"):
                raise Unavailable("the connection was lost before the copy started", hint="try the copy again")
            yield _Copy(streams[-1], first.started, responses)
        finally:
            for stream in streams:
                stream.send(())


@contextmanager
def _translate_file_errors(verb: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise
        kind = {FileNotFoundError: NotFound, PermissionError: Denied}.get(type(error), Conflict)
        raise kind(f"cannot {verb} {error.filename or 'the archive'} on this machine: {error.strerror}") from error
