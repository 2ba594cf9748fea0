"""List and delete the images and folders that are stored in the cluster.

Pruning has two steps, so that only the images that the user has confirmed are deleted. Each deletion is conditional on
the store revision at which the image was listed. A push, and a workload that starts to use the image, both change that
revision.
"""

from __future__ import annotations

from typing import Literal

from cloudless.client.transport import cancellation
from cloudless.client.transport.rpc_catalog import (
    DELETE_ARTIFACT,
    LIMIT_KEPT_RELEASES,
    LIST_ARTIFACTS,
    LIST_UNREFERENCED_IMAGES,
)
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.names import parse_artifact_name
from cloudless.core.model import ArtifactKind
from cloudless.errors import Conflict, NotFound, Unavailable
from cloudless.rpc.v1.artifact_pb2 import (
    Artifact,
    DeleteArtifactRequest,
    LimitKeptReleasesRequest,
    LimitKeptReleasesResponse,
    ListArtifactsRequest,
    ListUnreferencedImagesRequest,
)
from cloudless.rpc.v1.common_pb2 import ReadOptions, WriteOptions
from cloudless.rpc.v1.objects_pb2 import ARTIFACT_KIND_FOLDER, ARTIFACT_KIND_IMAGE

KindName = Literal["image", "folder"]
AGE_MAX_S = 2**32 - 1
"""The largest age that a request can contain, which is more than a century."""
EXPIRY_POLL_PERIOD_S = 0.5
EXPIRY_POLLS_MAX = 60
_KINDS = {"image": ARTIFACT_KIND_IMAGE, "folder": ARTIFACT_KIND_FOLDER}


def list_artifacts(
    client: Client, kind: KindName, namespace: str = "", *, read: ReadOptions | None = None
) -> list[Artifact]:
    """Return the images or folders of a namespace, or of all namespaces if `namespace` is empty."""
    request = ListArtifactsRequest(read=read, namespace=namespace, kind=_KINDS[kind])
    return list(client.call(LIST_ARTIFACTS, request).artifacts)


def list_dependent_backups(client: Client, namespace: str, name: str) -> list[str]:
    """Describe the backups that would lose their image. An image that a workload uses cannot be deleted."""
    tag = parse_artifact_name(ArtifactKind.IMAGE, namespace, name)
    deletable = (image for image in list_artifacts(client, "image", namespace) if not image.used_by)
    return [backup for image in deletable if image.name == tag for backup in image.needed_by_backups]


def delete_artifact(client: Client, kind: KindName, namespace: str, name: str) -> None:
    """Delete all versions of an image or folder. The request is rejected while a workload uses the artifact."""
    client.call(DELETE_ARTIFACT, DeleteArtifactRequest(namespace=namespace, kind=_KINDS[kind], name=name))


def list_unreferenced_images(
    client: Client, namespace: str, older_than_s: int, *, read: ReadOptions | None = None
) -> list[Artifact]:
    """Return the images that nothing references and that were pushed at least `older_than_s` seconds ago."""
    request = ListUnreferencedImagesRequest(read=read, namespace=namespace, older_than_s=min(older_than_s, AGE_MAX_S))
    return list(client.call(LIST_UNREFERENCED_IMAGES, request).artifacts)


def preview_release_limit(
    client: Client, namespace: str, count: int, older_than_s: int = AGE_MAX_S
) -> LimitKeptReleasesResponse:
    """Return what a prune deletes if `count` releases keep their images."""
    request = LimitKeptReleasesRequest(
        namespace=namespace, count=count, dry_run=True, older_than_s=min(older_than_s, AGE_MAX_S)
    )
    return client.call(LIMIT_KEPT_RELEASES, request)


def limit_kept_releases(client: Client, namespace: str, count: int) -> None:
    """Store how many releases keep their images, and wait until the leader has deleted the other images."""
    client.call(LIMIT_KEPT_RELEASES, LimitKeptReleasesRequest(namespace=namespace, count=count))
    for _ in range(EXPIRY_POLLS_MAX):
        if not preview_release_limit(client, namespace, count).expired:
            return
        cancellation.sleep(EXPIRY_POLL_PERIOD_S)
    raise Unavailable(
        "the limit was stored, but the leader has not deleted the older images yet",
        hint="run `cloudless status` to check the leader",
    )


def prune_image(client: Client, image: Artifact) -> bool:
    """Delete an image that `list_unreferenced_images` returned. Return False if the image no longer exists.

    Raises Conflict if the image has changed since it was listed.
    """
    request = DeleteArtifactRequest(
        options=WriteOptions(if_revision=image.revision), namespace=image.namespace, kind=image.kind, name=image.name
    )
    try:
        client.call(DELETE_ARTIFACT, request)
    except NotFound:
        return False
    except Conflict as error:
        raise Conflict(
            f"image {image.name} in namespace {image.namespace} was not deleted, because it was pushed, deployed or "
            "copied to another node after it was listed",
            hint="run `cloudless image prune` again",
        ) from error
    return True
