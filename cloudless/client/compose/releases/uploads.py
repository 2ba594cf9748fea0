"""Build and upload the resources of a release, and upload them again if another deployment replaces them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from typing import TypeVar

from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.placement.bound_directories import create_bound_directories
from cloudless.client.compose.project_resources import (
    Values,
    build_images,
    list_images_to_push,
    push_folders,
    push_images,
    report_lost_images,
    report_shadowed_images,
    store_values,
    warn_about_unavailable_images,
)
from cloudless.client.compose.safeguards.checkout_changes import review_concurrent_releases
from cloudless.client.operations.artifacts.artifact_push import list_pushed
from cloudless.client.operations.artifacts.docker_socket import reuse_inspections
from cloudless.core.compose.convert.inputs_and_outputs import Folder
from cloudless.core.model import ArtifactKind
from cloudless.errors import Conflict

_RETRIES_MAX = 3
_Result = TypeVar("_Result")


def upload_resources(
    deployment: Deployment,
    values: Values,
    later: Collection[str] = (),
    list_task_nodes: Callable[[str], Iterable[str]] = lambda image: (),
    before_push: Callable[[], object] = lambda: None,
) -> None:
    """Build the project's images, and upload its images, mounted directories, secrets and configs to the cluster.

    The folders listed in `later` are skipped. The ports that newly built images expose may change the manifests.
    `before_push` runs after the builds, and again before existing secrets and configs are replaced.
    """
    client, namespace = deployment.client, deployment.namespace
    # No workload uses the new values yet, so store them first. If the cluster rejects them, the error is reported
    # before the build, which may also fail.
    new = {key: value for key, value in values.items() if not deployment.inventory.has_value(*key)}
    store_values(client, namespace, new, deployment.inventory)
    images = _build_and_push_images(deployment, list_task_nodes, before_push)
    folders = [folder for name, folder in deployment.conversion.prerequisites.folders.items() if name not in later]
    with deployment.stopwatch.measure("push"):
        report_shadowed_images(deployment.conversion, deployment.inventory, images)
        warn_about_unavailable_images(deployment.conversion, deployment.inventory, images)
        deployment.uploads += push_folders(client, namespace, folders, deployment.inventory)
    create_bound_directories(deployment.conversion)
    existing = {key: value for key, value in values.items() if key not in new}
    if existing:
        before_push()
    store_values(client, namespace, existing, deployment.inventory)


def upload_folders(deployment: Deployment, folders: Iterable[Folder]) -> None:
    with deployment.stopwatch.measure("push"):
        deployment.uploads += push_folders(deployment.client, deployment.namespace, folders, deployment.inventory)


def submit_with_retries(deployment: Deployment, submit: Callable[[], _Result]) -> _Result:
    """Submit the release again if another deployment was first and the user accepts that, or has replaced an upload."""
    for _ in range(_RETRIES_MAX):
        try:
            return submit()
        except Conflict:
            has_new_release = review_concurrent_releases(deployment)
            has_pushed_again = _restore_uploads(deployment)
            if not (has_new_release or has_pushed_again):
                raise
    return submit()


def _restore_uploads(deployment: Deployment) -> bool:
    """Push again what another deployment or a rollback has replaced, and return whether there was anything."""
    client, namespace = deployment.client, deployment.namespace
    newest = {artifact.digest for artifact in list_pushed(client, namespace)}
    replaced = [upload for upload in deployment.uploads if upload.digest not in newest]
    deployment.uploads = [upload for upload in deployment.uploads if upload.digest in newest]
    names = (upload.name for upload in replaced if upload.kind is ArtifactKind.FOLDER)
    folders = [deployment.conversion.prerequisites.folders[name] for name in names]
    deployment.uploads += push_folders(client, namespace, folders, deployment.inventory)
    if images := [upload.name for upload in replaced if upload.kind is ArtifactKind.IMAGE]:
        with (
            deployment.hooks.clean_up_before_termination(),
            deployment.read_platforms().create_pusher(client) as pusher,
        ):
            deployment.uploads += push_images(pusher, images)
    return bool(replaced)


def _build_and_push_images(
    deployment: Deployment, list_task_nodes: Callable[[str], Iterable[str]], before_push: Callable[[], object]
) -> Sequence[str]:
    """Export each image during the next build, push all images, and return their names.

    The uploads start only after all builds and platform checks have succeeded. Otherwise, a later `up` without
    `--build` would deploy a mix of old and new images.
    """
    report_lost_images(deployment.builds, deployment.inventory)
    platforms = deployment.read_platforms()
    builds = platforms.add_to_builds(deployment.builds)
    with (
        reuse_inspections(),
        deployment.hooks.clean_up_before_termination(),
        platforms.create_pusher(deployment.client, list_task_nodes) as pusher,
    ):
        with deployment.stopwatch.measure("build"):
            built = build_images(builds, deployment.project.variables, deployment.hooks, (), pusher.start_export)
        if built:
            deployment.convert_with_images(unbuilt=())
        with deployment.stopwatch.measure("push"):
            pusher.wait_for_exports()
            images = (*built, *list_images_to_push(deployment.conversion, deployment.inventory, built))
            platforms.check_pushed(deployment.client, deployment.conversion.manifests, replaced=images)
            platforms.check_local(pusher, images)
            before_push()
            deployment.uploads += push_images(pusher, images, built)
    return images
