"""Upload the files of a folder or an exported image to the cluster.

A push does not start a rollout; the next apply pins the newest version. Only content that the cluster does not have is
sent. If a coordinator or node fails, the push resumes on another one.
"""

from __future__ import annotations

import queue
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

from cloudless.client.operations.artifacts.artifact_index import (
    Tree,
    read_folder,
)
from cloudless.client.progress import TransferMeter, get_handler, report_detail, warn
from cloudless.client.transport import cancellation
from cloudless.client.transport.failover import NoCoordinatorReachable
from cloudless.client.transport.rpc_catalog import LIST_ARTIFACTS, PUSH_ARTIFACT, STAGE_IMAGE
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.index_encoding import (
    Blob,
    check_index,
    check_index_limits,
    digest_of,
    encode_index,
    list_blobs,
    rechunk,
)
from cloudless.core.artifacts.names import parse_artifact_name
from cloudless.core.model import ArtifactKind
from cloudless.errors import CloudlessError, CommitUncertain, Unavailable
from cloudless.rpc.v1 import artifact_pb2 as pb
from cloudless.rpc.v1.objects_pb2 import ARTIFACT_KIND_FOLDER, ARTIFACT_KIND_IMAGE

ATTEMPTS_MAX = 6
RETRY_DELAY_S = 0.5


class BlobNotExported(Exception):
    """A node has requested a blob that was left out of the export because the cluster had it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PushedArtifact:
    """The newest version of an image or folder.

    After a push, `changed` is true if the content is new, and `sent_bytes` is the amount of data uploaded. The caller
    should report `warning` (for example, why only one node has a copy) and `left_out`, which has one line for each
    skipped socket, pipe or device.
    """

    kind: ArtifactKind
    namespace: str
    name: str
    digest: str
    size_bytes: int = 0
    node_ids: tuple[str, ...] = ()
    lost: bool = False
    used_by: tuple[str, ...] = ()
    image_id: str = ""
    changed: bool = False
    sent_bytes: int = 0
    warning: str = ""
    left_out: tuple[str, ...] = ()


def push_folder(client: Client, namespace: str, name: str, path: Path | None) -> PushedArtifact:
    """Upload a local directory to the cluster, so that tasks can mount it.

    If `path` is a file, the folder contains only that file. If `path` is None, the folder is empty and owned by root.
    Raises CloudlessError.
    """
    return push_folder_tree(client, namespace, name, read_folder(path))


def push_folder_tree(client: Client, namespace: str, name: str, tree: Tree, *, pending: bool = False) -> PushedArtifact:
    name = parse_artifact_name(ArtifactKind.FOLDER, namespace, name)
    begin = pb.PushArtifactRequest.Begin(namespace=namespace, kind=ARTIFACT_KIND_FOLDER, name=name, pending=pending)
    return replace(push_tree(client, begin, tree), left_out=tree.left_out)


def find_unchanged_folder(client: Client, namespace: str, name: str, tree: Tree) -> PushedArtifact | None:
    """Return the folder's newest version if it has the content of `tree` and all of its copies."""
    name = parse_artifact_name(ArtifactKind.FOLDER, namespace, name)
    wanted = (ARTIFACT_KIND_FOLDER, name, digest_of(encode_index(tree.index)))
    listed = client.call(LIST_ARTIFACTS, pb.ListArtifactsRequest(namespace=namespace)).artifacts
    matches = (item for item in listed if item.replicated and (item.kind, item.name, item.digest) == wanted)
    return next((replace(to_pushed(item), left_out=tree.left_out) for item in matches), None)


def report_push_warnings(pushed: PushedArtifact) -> None:
    """Report the skipped files and the warning of a finished push."""
    for warning in filter(None, (*pushed.left_out, pushed.warning)):
        warn(warning)


def list_pushed(client: Client, namespace: str) -> tuple[PushedArtifact, ...]:
    """List the images and folders that were pushed to a namespace. Image names include the tag (`web:latest`)."""
    listed = client.call(LIST_ARTIFACTS, pb.ListArtifactsRequest(namespace=namespace))
    return tuple(map(to_pushed, listed.artifacts))


def push_tree(client: Client, begin: pb.PushArtifactRequest.Begin, tree: Tree, stage: str = "") -> PushedArtifact:
    """Upload the files of an image or a folder to the cluster, with retries.

    The `begin` message describes the artifact. Raises BlobNotExported if a node needs a blob that `tree` has no file
    for. With `stage`, which names the layers in progress messages, the image is only staged.
    """
    check_index(tree.index)
    push = _Push(begin, tree, stage)
    for tries_left in reversed(range(ATTEMPTS_MAX)):
        try:
            if (pushed := push.attempt(client)) is not None:
                return pushed
        except (Unavailable, CommitUncertain) as error:
            if not tries_left or isinstance(error, NoCoordinatorReachable):
                raise
            report_detail(f"trying again: {error.message}")
            cancellation.sleep(RETRY_DELAY_S)
        if push.faults and not push.has_others:
            break
    raise Unavailable(f"no node accepted {begin.name}: {'; '.join(push.faults)}", hint="fix the problem and push again")


class _Push:
    """The state of one push, shared between its attempts."""

    def __init__(self, begin: pb.PushArtifactRequest.Begin, tree: Tree, stage: str) -> None:
        self._method = STAGE_IMAGE if stage else PUSH_ARTIFACT
        self._action = f"sending {stage}".rstrip()
        self._encoded = encode_index(tree.index)
        check_index_limits(len(tree.index), len(self._encoded))
        begin.digest, begin.index_bytes = digest_of(self._encoded), len(self._encoded)
        self._begin = begin
        self._tree = tree
        self._handler = get_handler()
        self._previous_digest: str | None = None
        self._node_id = ""
        self._sent_bytes = 0
        self._read_error: CloudlessError | BlobNotExported | None = None
        self.has_others = True
        self.faults: list[str] = []

    def attempt(self, client: Client) -> PushedArtifact | None:
        """Try once to upload the image or folder. Return None if the receiving node failed."""
        position_queues: list[queue.SimpleQueue[list[int]]] = []

        def open_requests() -> Iterator[pb.PushArtifactRequest]:
            position_queues.append(queue.SimpleQueue())
            return self._generate_requests(position_queues[-1])

        try:
            with closing(client.duplex(self._method, open_requests)) as responses:  # type: ignore[type-var]
                return self._handle_responses(responses, lambda positions: position_queues[-1].put(positions))
        finally:
            for position_queue in position_queues:
                position_queue.put([])  # unblocks the gRPC request thread
            if self._read_error is not None:
                raise self._read_error

    def _handle_responses(
        self, responses: Iterable[pb.PushArtifactResponse], send: Callable[[list[int]], None]
    ) -> PushedArtifact | None:
        for response in responses:
            match response.WhichOneof("body"):
                case "accepted":
                    self._node_id, self.has_others = response.accepted.node_id, response.accepted.has_others
                    if self._previous_digest is None:  # a retry may see this push as the previous version
                        self._previous_digest = response.accepted.previous_digest
                case "missing":
                    send(list(response.missing.positions))
                case "copying_to":
                    report_detail(f"copying to node {response.copying_to}")
                case "fault" if self._read_error is None:  # After a read error, the node is not at fault.
                    self.faults.append(f"node {self._node_id}: {response.fault}")
                    self._begin.avoided_node_ids.append(self._node_id)
                    return None
                case "pushed":
                    changed = self._previous_digest != self._begin.digest
                    return to_pushed(response.pushed.artifact, changed, self._sent_bytes, response.pushed.warning)
        raise Unavailable("the coordinator closed the connection without confirming the upload")

    def _generate_requests(self, missing_positions: queue.SimpleQueue[list[int]]) -> Iterator[pb.PushArtifactRequest]:
        """Yield the gRPC request messages that upload the artifact.

        This runs in a gRPC thread, where an exception would only be logged, so read errors are stored for the caller.
        """
        yield pb.PushArtifactRequest(begin=self._begin)
        for chunk in rechunk([self._encoded]):
            yield pb.PushArtifactRequest(data=chunk)
        blobs = list_blobs(self._tree.index)
        try:
            for chunk in self._read([blobs[position] for position in missing_positions.get()]):
                yield pb.PushArtifactRequest(data=chunk)
        except (CloudlessError, BlobNotExported) as error:
            self._read_error = error

    def _read(self, blobs: list[Blob]) -> Iterator[bytes]:
        if any(blob.sha256 not in self._tree.paths for blob in blobs):
            raise BlobNotExported
        meter = TransferMeter(
            f"{self._action} to node {self._node_id}", sum(blob.size_bytes for blob in blobs), self._handler
        )
        for chunk in rechunk(piece for blob in blobs for piece in self._tree.read(blob)):
            meter.report()
            yield chunk
            meter.done_bytes += len(chunk)
            self._sent_bytes += len(chunk)


def to_pushed(artifact: pb.Artifact, changed: bool = False, sent_bytes: int = 0, warning: str = "") -> PushedArtifact:
    return PushedArtifact(
        kind=ArtifactKind.IMAGE if artifact.kind == ARTIFACT_KIND_IMAGE else ArtifactKind.FOLDER,
        namespace=artifact.namespace,
        name=artifact.name,
        digest=artifact.digest,
        size_bytes=artifact.size_bytes,
        node_ids=tuple(artifact.node_ids),
        lost=artifact.lost,
        used_by=tuple(artifact.used_by),
        image_id=artifact.image_id,
        changed=changed,
        sent_bytes=sent_bytes,
        warning=warning,
    )
