"""Import a tar archive into a new persistent volume. The import is atomic and fails if the volume already exists."""

from __future__ import annotations

import hashlib
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator

from cloudless.client.operations.volumes.tar_file_counter import ArchiveCounter
from cloudless.client.progress import bind_handler, report, warn
from cloudless.client.transport.rpc_catalog import IMPORT_VOLUME
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.quantities import format_size
from cloudless.core.unit_formatting import size
from cloudless.errors import Unavailable
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.volume_pb2 import ImportVolumeRequest

CHUNK_BYTES = 1 << 20
PROGRESS_INTERVAL_S = 5.0


def import_volume(
    client: Client,
    namespace: str,
    claim: str,
    archive: Iterable[bytes],
    node_id: str = "",
    report_progress: Callable[[str], None] = report,
    request_id: str = "",
    *,
    warn_if_empty: bool = False,
) -> str:
    """Import a tar archive as a new volume and return the ID of the node that stores it.

    Paths in `archive` are relative to the volume's root. Without `node_id`, the volume goes to the node that has the
    namespace's other claims, or else to the Docker node with the most free space. `archive` is read in another thread,
    and only after the cluster has accepted the import. Raises AlreadyExists, and any error raised by `archive`.
    """
    options = WriteOptions(request_id=request_id or uuid.uuid4().hex)
    first = ImportVolumeRequest(options=options, namespace=namespace, name=claim, node_id=node_id)
    sender = _Sender(first, archive, bind_handler(report_progress))
    try:
        for response in client.duplex(IMPORT_VOLUME, sender.open):
            if response.done:
                if sender.contents is not None:  # a repeated request does not read the archive
                    _report_contents(claim, sender.contents, report_progress)
                    if warn_if_empty and not sender.contents.files:
                        warn(
                            f"volume {claim} has no files. If you expected data, delete the volume and check the "
                            "source."
                        )
                return response.node_id
            report_progress(f"importing volume {claim} to node {response.node_id}")
            sender.proceed()
        raise Unavailable(
            f"the coordinator did not confirm the import of volume {claim}",
            hint="run `cloudless volume list` to check whether the volume exists",
        )
    except Exception:
        if sender.failure is not None:
            raise sender.failure from None
        raise
    finally:
        sender.cancel()


def _report_contents(claim: str, contents: ArchiveCounter, report_progress: Callable[[str], None]) -> None:
    noun = "file" if contents.files == 1 else "files"
    report_progress(
        f"import into volume {claim} finished: {contents.files} {noun}, {size(contents.size_bytes)} in total"
    )


class _Sender:
    """Generates the request stream of a volume import.

    The archive can be read only once, so it is sent only to the coordinator that has accepted the import.
    """

    def __init__(
        self, first: ImportVolumeRequest, archive: Iterable[bytes], report_progress: Callable[[str], None]
    ) -> None:
        self._first = first
        self._archive = archive
        self._report_progress = report_progress
        self._decided = threading.Event()
        self._accepted: threading.Event | None = None
        self.failure: Exception | None = None
        self.contents: ArchiveCounter | None = None

    def open(self) -> Iterator[ImportVolumeRequest]:
        self.cancel()
        self._decided = threading.Event()
        return self._send(self._decided)

    def proceed(self) -> None:
        self._accepted = self._decided
        self._decided.set()

    def cancel(self) -> None:
        self._decided.set()

    def _send(self, decided: threading.Event) -> Iterator[ImportVolumeRequest]:
        yield self._first
        decided.wait()
        if self._accepted is not decided:
            return
        checksum, sent, reported_s = hashlib.sha256(), 0, time.monotonic()
        self.contents = ArchiveCounter()
        try:
            for chunk in _split_chunks(self._archive):
                checksum.update(chunk)
                self.contents.feed(chunk)
                sent += len(chunk)
                yield ImportVolumeRequest(data=chunk)
                if time.monotonic() - reported_s > PROGRESS_INTERVAL_S:
                    reported_s = time.monotonic()
                    self._report_progress(f"volume {self._first.name}: {format_size(sent)} sent")
        except Exception as error:  # raised in the caller's thread; the import fails without a checksum
            self.failure = error
            return
        yield ImportVolumeRequest(sha256=checksum.digest())


def _split_chunks(archive: Iterable[bytes]) -> Iterator[bytes]:
    """Split the archive data into chunks that fit into a gRPC message."""
    for chunk in archive:
        yield from (chunk[start : start + CHUNK_BYTES] for start in range(0, len(chunk), CHUNK_BYTES))
