"""Read the metadata of a pushed image or folder from a node that stores it."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from cloudless.client.transport.rpc_catalog import INSPECT_ARTIFACT
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.docker_save_archive import read_saved_image
from cloudless.core.artifacts.file_index import Index
from cloudless.core.artifacts.index_encoding import Blob, decode_index, list_blobs
from cloudless.errors import ImageMissing, NotFound, Unavailable
from cloudless.rpc.v1.artifact_pb2 import InspectArtifactRequest

_TIMEOUT_S = 60.0


def read_index(client: Client, namespace: str, digest: str) -> Index:
    return decode_index(b"".join(_inspect(client, InspectArtifactRequest(namespace=namespace, digest=digest))))


def read_heads(
    client: Client, namespace: str, digest: str, positions: Sequence[int], size_bytes: int = 0
) -> list[bytes]:
    """Return the first bytes of the blobs at `positions`."""
    request = InspectArtifactRequest(namespace=namespace, digest=digest, heads=positions, head_bytes=size_bytes)
    return _inspect(client, request) if positions else []


def read_architecture(client: Client, namespace: str, digest: str) -> str:
    """Return the architecture of a pushed image, or "" if its configuration cannot be read."""

    def read_blob(blob: Blob) -> bytes:
        return b"".join(read_heads(client, namespace, digest, [list_blobs(index).index(blob)], blob.size_bytes))

    with suppress(ImageMissing, NotFound, Unavailable):
        index = read_index(client, namespace, digest)
        return read_saved_image(index, read_blob).architecture
    return ""


def _inspect(client: Client, request: InspectArtifactRequest) -> list[bytes]:
    return [part.data for part in client.stream(INSPECT_ARTIFACT, request, timeout_s=_TIMEOUT_S)]
