"""Build and upload the images, folders, secrets and configs of a project.

The uploads of `up` stay pending until its apply selects them (`core.compose.releases.uploads`), so an abandoned command
has no effect. The uploads of `compose run` become the newest versions immediately.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial

from cloudless.client.compose.deployed_project import list_workloads
from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.identity.project_metadata import read_record
from cloudless.client.compose.image_builds import build_images
from cloudless.client.compose.project_resources import (
    Values,
    has_local_copy,
    list_images_to_push,
    push_folders,
    push_images,
    report_lost_images,
    report_shadowed_images,
    send_values,
    store_values,
    warn_about_unavailable_images,
)
from cloudless.client.compose.releases.history import list_releases
from cloudless.client.compose.safeguards.database_changes import check_databases
from cloudless.client.operations.artifacts.artifact_push import PushedArtifact, list_pushed
from cloudless.client.operations.artifacts.docker_socket import reuse_inspections
from cloudless.client.operations.artifacts.image_push import ImagePusher
from cloudless.client.transport.read_cache import forget_reads, prefetch
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.names import normalize_image
from cloudless.core.compose.convert.inputs_and_outputs import Folder
from cloudless.core.model import ArtifactKind
from cloudless.rpc.v1.common_pb2 import Upload


@dataclass(frozen=True, slots=True, kw_only=True)
class BuiltProject:
    """A project whose images are ready for the upload. `prepared` includes the ports that the new images expose.

    `images` has all images to push, of which `built` were built by this command.
    """

    prepared: PreparedProject
    images: Sequence[str]
    built: Sequence[str]
    pusher: ImagePusher

    def list_reads(self) -> list[Callable[[], object]]:
        """Return the reads with which the upload starts."""
        inventory = self.prepared.cluster.inventory
        changed = [image for image in self.images if not has_local_copy(image, inventory)]
        reads: list[Callable[[], object]] = [partial(self.pusher.find_layers, image) for image in changed[:1]]
        if self.images or self.prepared.conversion.prerequisites.folders:
            reads.append(partial(list_pushed, self.pusher.client, self.prepared.namespace))
        return reads


def store_new_values(client: Client, cluster: ClusterFacts, values: Values) -> None:
    """Store the secrets and configs that do not exist yet, and that no workload can therefore use."""
    new = {key: value for key, value in values.items() if not cluster.inventory.has_value(*key)}
    store_values(client, cluster.namespace, new, cluster.inventory)


@contextmanager
def build_project(
    invocation: Invocation,
    prepared: PreparedProject,
    list_task_nodes: Callable[[str], Iterable[str]] = lambda image: (),
) -> Iterator[BuiltProject]:
    """Build the images, and export the finished ones during the next build.

    The `with` block uploads them. It runs only after all builds and platform checks have succeeded. Otherwise, a later
    `up` without `--build` would deploy a mix of old and new images.
    """
    client, inventory = invocation.client, prepared.cluster.inventory
    report_lost_images(prepared.builds, inventory)
    platforms = prepared.read_platforms()
    builds = platforms.add_to_builds(prepared.builds)
    with (
        reuse_inspections(),
        invocation.hooks.clean_up_before_termination(),
        platforms.create_pusher(client, list_task_nodes) as pusher,
    ):
        with invocation.stopwatch.measure("build"):
            built = build_images(
                builds,
                prepared.project.variables,
                invocation.hooks,
                (),
                pusher.start_export,
                concurrently=platforms.builds_concurrently,
            )
        if built:
            prepared = prepared.with_built_images()
        with invocation.stopwatch.measure("push"):
            pusher.wait_for_exports()
            images = (*built, *list_images_to_push(prepared.conversion, inventory, built))
            platforms.check_pushed(client, prepared.conversion.manifests, replaced=images)
            platforms.check_local(pusher, images)
        yield BuiltProject(prepared=prepared, images=images, built=built, pusher=pusher)


def refresh_reads(client: Client, built: BuiltProject, *other_reads: Callable[[], object]) -> None:
    """The project may have changed during the questions and the builds."""
    prepared = built.prepared
    forget_reads()
    prefetch(
        *(partial(read, client, prepared.namespace) for read in (list_releases, list_workloads, read_record)),
        *(() if prepared.preview else (partial(check_databases, client, prepared, is_built=True),)),
        *built.list_reads(),
        *other_reads,
    )


def upload_images(invocation: Invocation, project: BuiltProject, *, pending: bool) -> list[PushedArtifact]:
    conversion, inventory = project.prepared.conversion, project.prepared.cluster.inventory
    with invocation.stopwatch.measure("push"):
        uploads = push_images(project.pusher, project.images, project.built, pending=pending)
        report_shadowed_images(conversion, inventory, project.images)
        warn_about_unavailable_images(conversion, inventory, project.images)
    return uploads


def upload_folders(
    invocation: Invocation, cluster: ClusterFacts, folders: Iterable[Folder], *, pending: bool
) -> list[PushedArtifact]:
    with invocation.stopwatch.measure("push"):
        return push_folders(invocation.client, invocation.namespace, folders, cluster.inventory, pending=pending)


def upload_values(client: Client, namespace: str, values: Values) -> list[Upload]:
    """Store the changed secrets and configs as pending versions."""
    responses = send_values(client, namespace, values, pending=True)
    return [
        Upload(kind=kind.value, name=name, version=str(response.version))
        for (kind, name), response in responses.items()
        if response.pending
    ]


def upload_again(
    invocation: Invocation, prepared: PreparedProject, uploads: Sequence[PushedArtifact]
) -> list[PushedArtifact]:
    """Repeat the uploads, because one of them has expired."""
    folders = prepared.conversion.prerequisites.folders
    names = [upload.name for upload in uploads if upload.kind is ArtifactKind.FOLDER]
    repeated = upload_folders(invocation, prepared.cluster, [folders[name] for name in names], pending=True)
    if images := [upload.name for upload in uploads if upload.kind is ArtifactKind.IMAGE]:
        built = {normalize_image(build.image) for build in prepared.builds}
        with (
            invocation.hooks.clean_up_before_termination(),
            prepared.read_platforms().create_pusher(invocation.client) as pusher,
        ):
            repeated += push_images(pusher, images, built, pending=True)
    return repeated


def to_messages(uploads: Iterable[PushedArtifact]) -> list[Upload]:
    """Return the messages with which a request selects pending images and folders."""
    return [Upload(kind=upload.kind.value, name=upload.name, version=upload.digest) for upload in uploads]
