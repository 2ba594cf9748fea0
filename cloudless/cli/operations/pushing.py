"""Push images and folders to the cluster. A push alone rolls nothing out: the next apply pins the newest.

Only what the cluster lacks is sent. When a coordinator or a node fails, another is tried, and goes on from there.
"""

from __future__ import annotations

import queue
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

from cloudless.cli.client.failover import NobodyAnswers
from cloudless.cli.client.methods import LIST_ARTIFACTS, LIST_NODES, PUSH_ARTIFACT
from cloudless.cli.client.paging import pages
from cloudless.cli.client.sync_client import Client
from cloudless.cli.operations.trees import Tree, choose_image, find_image_id, read_folder, read_image
from cloudless.core.artifacts.architectures import ARCH_LABEL
from cloudless.core.artifacts.chunks import rechunk
from cloudless.core.artifacts.encoding import Blob, check_index, digest_of, encode_index, list_blobs, require_few
from cloudless.core.artifacts.names import read_name
from cloudless.core.model import ArtifactKind, ExecutorKind
from cloudless.errors import CloudlessError, CommitUncertain, Unavailable
from cloudless.rpc.v1 import artifact_pb2 as pb
from cloudless.rpc.v1.node_pb2 import ListNodesRequest
from cloudless.rpc.v1.objects_pb2 import ARTIFACT_KIND_FOLDER, ARTIFACT_KIND_IMAGE

TRIES_MAX = 6
PAUSE_S = 0.5

Say = Callable[[str], None]
"""Told what is being done, at each tenth of what is sent; also from another thread."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pushed:
    """The newest version of an image or a folder.

    After a push: `changed` says whether the content is new, and `sent_bytes` how much of it had to be sent. For the
    caller to show are `warning`, as why only one node has it, and `left_out`, a line for each socket, pipe or device.
    """

    kind: ArtifactKind
    namespace: str
    name: str
    digest: str
    size_bytes: int = 0
    node_ids: tuple[str, ...] = ()
    used_by: tuple[str, ...] = ()
    image_id: str = ""
    changed: bool = False
    sent_bytes: int = 0
    warning: str = ""
    left_out: tuple[str, ...] = ()


def push_image(client: Client, namespace: str, image: str, say: Say = lambda words: None) -> Pushed:
    """Push an image of this machine's Docker under its own name. Raises NotFound if there is none, and typed errors."""
    name = read_name(ArtifactKind.IMAGE, namespace, image)
    image_id = find_image_id(name)
    listed = client.call(LIST_ARTIFACTS, pb.ListArtifactsRequest(namespace=namespace, kind=ARTIFACT_KIND_IMAGE))
    for one in listed.artifacts:
        if (one.name, one.image_id) == (name, image_id) and one.replicated:
            return _to_pushed(one)
    say("reading it from Docker")
    with tempfile.TemporaryDirectory(prefix="cloudless-push-") as spool:
        begin = pb.PushArtifactRequest.Begin(
            namespace=namespace, kind=ARTIFACT_KIND_IMAGE, name=name, image_id=image_id
        )
        tree, warning = choose_image(read_image(image_id, Path(spool)), Path(spool), _list_machines(client))
        pushed = push_tree(client, begin, tree, say)
    return replace(pushed, warning="; ".join(filter(None, (warning, pushed.warning))))


def push_folder(client: Client, namespace: str, name: str, path: Path | None, say: Say = lambda words: None) -> Pushed:
    """Push a directory; of a file a folder that holds only it; of None an empty one, root's. Raises typed errors."""
    name = read_name(ArtifactKind.FOLDER, namespace, name)
    begin = pb.PushArtifactRequest.Begin(namespace=namespace, kind=ARTIFACT_KIND_FOLDER, name=name)
    tree = read_folder(path)
    return replace(push_tree(client, begin, tree, say), left_out=tree.left_out)


def list_pushed(client: Client, namespace: str) -> tuple[Pushed, ...]:
    """Return the images and folders of a namespace; images are named with their tag (`web:latest`)."""
    listed = client.call(LIST_ARTIFACTS, pb.ListArtifactsRequest(namespace=namespace))
    return tuple(map(_to_pushed, listed.artifacts))


def push_tree(client: Client, begin: pb.PushArtifactRequest.Begin, tree: Tree, say: Say) -> Pushed:
    """Push a tree as what `begin` names."""
    check_index(tree.index)
    push = _Push(begin, tree, say)
    for tries_left in reversed(range(TRIES_MAX)):
        try:
            if (pushed := push.attempt(client)) is not None:
                return pushed
        except (Unavailable, CommitUncertain) as error:
            if not tries_left or isinstance(error, NobodyAnswers):
                raise
            say(f"trying again: {error.message}")
            time.sleep(PAUSE_S)
        if push.faults and not push.has_others:
            break
    raise Unavailable(f"no node takes {begin.name}: {'; '.join(push.faults)}", hint="mend that, and push again")


class _Push:
    """The tries of one push."""

    def __init__(self, begin: pb.PushArtifactRequest.Begin, tree: Tree, say: Say) -> None:
        self._encoded = encode_index(tree.index)
        require_few(len(tree.index), len(self._encoded))
        begin.digest, begin.index_bytes = digest_of(self._encoded), len(self._encoded)
        self._begin = begin
        self._tree = tree
        self._say = say
        self._previous_digest: str | None = None
        self._node_id = ""
        self._sent_bytes = 0
        self._unreadable: CloudlessError | None = None
        self.has_others = True
        self.faults: list[str] = []

    def attempt(self, client: Client) -> Pushed | None:
        """Try once; return None if the node has failed."""
        wanted: list[queue.SimpleQueue[list[int]]] = []

        def open_requests() -> Iterator[pb.PushArtifactRequest]:
            wanted.append(queue.SimpleQueue())
            return self._write(wanted[-1])

        try:
            with closing(client.duplex(PUSH_ARTIFACT, open_requests)) as answers:  # type: ignore[type-var]
                return self._follow(answers, lambda positions: wanted[-1].put(positions))
        finally:
            for one in wanted:
                one.put([])  # lets gRPC's thread go
            if self._unreadable is not None:
                raise self._unreadable

    def _follow(self, answers: Iterable[pb.PushArtifactResponse], send: Callable[[list[int]], None]) -> Pushed | None:
        for answer in answers:
            match answer.WhichOneof("body"):
                case "accepted":
                    self._node_id, self.has_others = answer.accepted.node_id, answer.accepted.has_others
                    if self._previous_digest is None:  # a later try may find this very push on record
                        self._previous_digest = answer.accepted.previous_digest
                case "missing":
                    send(list(answer.missing.positions))
                case "copying_to":
                    self._say(f"copying to node {answer.copying_to}")
                case "fault":
                    self.faults.append(f"node {self._node_id}: {answer.fault}")
                    self._begin.avoided_node_ids.append(self._node_id)
                    return None
                case "pushed":
                    changed = self._previous_digest != self._begin.digest
                    return _to_pushed(answer.pushed.artifact, changed, self._sent_bytes, answer.pushed.warning)
        raise Unavailable("the coordinator has ended the push without an answer")

    def _write(self, wanted: queue.SimpleQueue[list[int]]) -> Iterator[pb.PushArtifactRequest]:
        """Yield the requests, in a thread of gRPC's, which would log an error and tell nobody."""
        yield pb.PushArtifactRequest(begin=self._begin)
        for chunk in rechunk([self._encoded]):
            yield pb.PushArtifactRequest(data=chunk)
        blobs = list_blobs(self._tree.index)
        try:
            for chunk in self._read([blobs[position] for position in wanted.get()]):
                yield pb.PushArtifactRequest(data=chunk)
        except CloudlessError as error:
            self._unreadable = error

    def _read(self, blobs: list[Blob]) -> Iterator[bytes]:
        total_bytes, done_bytes, tenths = sum(blob.size_bytes for blob in blobs), 0, -1
        for chunk in rechunk(piece for blob in blobs for piece in self._tree.read(blob)):
            if done_bytes * 10 // total_bytes > tenths:
                tenths = done_bytes * 10 // total_bytes
                self._say(f"sending to node {self._node_id}: {done_bytes / 1e6:.1f} of {total_bytes / 1e6:.1f} MB")
            yield chunk
            done_bytes += len(chunk)
            self._sent_bytes += len(chunk)


def _list_machines(client: Client) -> dict[str, str]:
    """Return the architectures of the nodes that run containers."""
    nodes = (one for page in pages(client, LIST_NODES, ListNodesRequest()) for one in page.nodes)
    labels = {one.id: one.info.labels for one in nodes if ExecutorKind.DOCKER.value in one.info.executors}
    return {node: own[ARCH_LABEL] for node, own in labels.items() if ARCH_LABEL in own}


def _to_pushed(one: pb.Artifact, changed: bool = False, sent_bytes: int = 0, warning: str = "") -> Pushed:
    return Pushed(
        kind=ArtifactKind.IMAGE if one.kind == ARTIFACT_KIND_IMAGE else ArtifactKind.FOLDER,
        namespace=one.namespace,
        name=one.name,
        digest=one.digest,
        size_bytes=one.size_bytes,
        node_ids=tuple(one.node_ids),
        used_by=tuple(one.used_by),
        image_id=one.image_id,
        changed=changed,
        sent_bytes=sent_bytes,
        warning=warning,
    )
