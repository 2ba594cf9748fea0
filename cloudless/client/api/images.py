"""The public API for images that are stored in the cluster."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from cloudless.client.api.session import SessionBound
from cloudless.client.progress import report_step
from cloudless.core.confirmation import build_unconfirmed_error
from cloudless.rpc.v1 import artifact_pb2

if TYPE_CHECKING:  # The artifact operations load the model, which would double the time of `connect`.
    from cloudless.client.operations.artifacts.artifact_push import PushedArtifact


@dataclass(frozen=True, slots=True, kw_only=True)
class Image:
    """The latest version of an image that was pushed to the cluster.

    Attributes:
        namespace: The namespace of the image.
        name: The name of the image, including its tag.
        digest: The checksum that identifies this version in the cluster.
        size_bytes: The size of the image.
        used_by: The names of the workloads that use any version of the image.
    """

    namespace: str
    name: str
    digest: str
    size_bytes: int
    used_by: tuple[str, ...]


class Images(SessionBound):
    """The images that are stored in the cluster. Image names can contain slashes, so they have no namespace prefix."""

    def list(self, *, namespace: str | None = None) -> tuple[Image, ...]:
        """Return the pushed images."""
        from cloudless.client.operations.artifacts import stored_artifacts

        with self._session.operation() as client:
            images = stored_artifacts.list_artifacts(client, "image", self._session.select_namespace(namespace))
        return tuple(map(_to_image, images))

    def push(self, image: str, *, namespace: str | None = None) -> Image:
        """Push an image from the local Docker daemon to the cluster. The next `Workloads.apply` rolls out the image.

        Raises:
            NotFound: The local Docker daemon does not have the image.
        """
        from cloudless.client.operations.artifacts import artifact_push, image_push

        with self._session.operation() as client:
            namespace = self._session.select_object_namespace(namespace)
            with report_step(f"pushing image {image}"):
                pushed = image_push.push_image(client, namespace, image)
            artifact_push.report_push_warnings(pushed)
        return _to_image(pushed)

    def delete(self, image: str, *, namespace: str | None = None, force: bool = False) -> None:
        """Delete all versions of an image from the cluster.

        Args:
            force: Delete the image even if a database's backups may not be restorable without it.

        Raises:
            NotFound: The image does not exist.
            Conflict: A workload uses the image, or a backup needs it and `force` is not set.
        """
        from cloudless.client.operations.artifacts import stored_artifacts

        with self._session.operation() as client:
            namespace = self._session.select_object_namespace(namespace)
            if not force and (backups := stored_artifacts.list_dependent_backups(client, namespace, image)):
                problem = f"image {image} was not deleted, because these backups need it: {', '.join(backups)}"
                raise build_unconfirmed_error(problem, "pass force=True")
            stored_artifacts.delete_artifact(client, "image", namespace, image)


def _to_image(image: artifact_pb2.Artifact | PushedArtifact) -> Image:
    return Image(
        namespace=image.namespace,
        name=image.name,
        digest=image.digest,
        size_bytes=image.size_bytes,
        used_by=tuple(image.used_by),
    )
