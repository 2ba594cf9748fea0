"""Make a claim's volume of a tar archive: whole or not at all, and only if there is none."""

from __future__ import annotations

import hashlib
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator

from cloudless.adapters.host.archive_counter import ArchiveCounter
from cloudless.cli.client.methods import IMPORT_VOLUME
from cloudless.cli.client.sync_client import Client
from cloudless.core.amounts import size
from cloudless.core.text.quantities import format_mb
from cloudless.errors import Unavailable
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.volume_pb2 import ImportVolumeRequest

CHUNK_BYTES = 1 << 20
SAY_EVERY_S = 5.0


def import_volume(
    client: Client,
    namespace: str,
    claim: str,
    archive: Iterable[bytes],
    node_id: str = "",
    say: Callable[[str], None] = lambda words: None,
    request_id: str = "",
) -> str:
    """Return the node that has the volume now. The paths in `archive` are relative to the volume's top.

    Without a `node_id` that is the node of the namespace's other claims, else one with Docker and most room. `archive`
    is read, in another thread, only once the cluster has agreed. Raises AlreadyExists, and what `archive` raises.
    """
    options = WriteOptions(request_id=request_id or uuid.uuid4().hex)
    sender = _Sender(
        ImportVolumeRequest(options=options, namespace=namespace, name=claim, node_id=node_id), archive, say
    )
    try:
        for answer in client.duplex(IMPORT_VOLUME, sender.open):
            if answer.done:
                if sender.contents is not None:  # a repeated request does not read the archive
                    _report_contents(claim, sender.contents, say)
                return answer.node_id
            say(f"volume {claim} goes to node {answer.node_id}")
            sender.go_on()
        raise Unavailable(f"nobody has said that volume {claim} is there", hint="see cloudless volume list")
    except Exception:
        if sender.failure is not None:
            raise sender.failure from None
        raise
    finally:
        sender.give_up()


def _report_contents(claim: str, contents: ArchiveCounter, say: Callable[[str], None]) -> None:
    noun = "file" if contents.files == 1 else "files"
    say(f"volume {claim}: imported {contents.files} {noun}, {size(contents.size_bytes)}")
    if not contents.files:
        say(f"warning: volume {claim} has no files. If you expected data, delete the volume and check the source.")


class _Sender:
    """The requests of an import. The archive can be read only once, so only for the coordinator that has agreed."""

    def __init__(self, first: ImportVolumeRequest, archive: Iterable[bytes], say: Callable[[str], None]) -> None:
        self._first = first
        self._archive = archive
        self._say = say
        self._decided = threading.Event()
        self._agreed: threading.Event | None = None
        self.failure: Exception | None = None
        self.contents: ArchiveCounter | None = None

    def open(self) -> Iterator[ImportVolumeRequest]:
        self.give_up()
        self._decided = threading.Event()
        return self._send(self._decided)

    def go_on(self) -> None:
        self._agreed = self._decided
        self._decided.set()

    def give_up(self) -> None:
        self._decided.set()

    def _send(self, decided: threading.Event) -> Iterator[ImportVolumeRequest]:
        yield self._first
        decided.wait()
        if self._agreed is not decided:
            return
        checksum, sent, said_s = hashlib.sha256(), 0, time.monotonic()
        self.contents = ArchiveCounter()
        try:
            for chunk in _in_parts(self._archive):
                checksum.update(chunk)
                self.contents.feed(chunk)
                sent += len(chunk)
                yield ImportVolumeRequest(data=chunk)
                if time.monotonic() - said_s > SAY_EVERY_S:
                    said_s = time.monotonic()
                    self._say(f"volume {self._first.name}: {format_mb(sent >> 20)} are sent")
        except Exception as error:  # for the caller's thread; without a checksum the import fails
            self.failure = error
            return
        yield ImportVolumeRequest(sha256=checksum.digest())


def _in_parts(archive: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the same bytes in parts that fit into a message."""
    for chunk in archive:
        yield from (chunk[start : start + CHUNK_BYTES] for start in range(0, len(chunk), CHUNK_BYTES))
