"""Build and upload the resources of a release.

From feature level 0.14, the uploads stay pending until the apply selects them (`core.compose.releases.uploads`). Below
that level, they become the newest versions immediately, and are repeated if another deployment replaces them.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any, TypeVar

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
from cloudless.client.operations.artifacts.artifact_push import PushedArtifact, list_pushed
from cloudless.client.operations.artifacts.docker_socket import reuse_inspections
from cloudless.client.transport.rpc_catalog import SET_CONFIG, SET_SECRET
from cloudless.core import feature_gates
from cloudless.core.artifacts.names import normalize_image
from cloudless.core.compose.convert.inputs_and_outputs import Folder
from cloudless.core.keys import Kind
from cloudless.core.model import ArtifactKind
from cloudless.errors import Conflict, NotFound
from cloudless.rpc.v1.common_pb2 import Upload
from cloudless.rpc.v1.secret_pb2 import SetConfigRequest, SetConfigResponse, SetSecretRequest, SetSecretResponse

_RETRIES_MAX = 3
_Result = TypeVar("_Result")


def upload_resources(
    deployment: Deployment,
    values: Values,
    later: Collection[str] = (),
    list_task_nodes: Callable[[str], Iterable[str]] = lambda image: (),
    before_push: Callable[[], object] = lambda: None,
    *,
    is_release: bool = False,
) -> None:
    """Build the project's images, and upload its images, mounted directories, secrets and configs to the cluster.

    The folders listed in `later` are skipped. The ports that newly built images expose may change the manifests.
    `before_push` runs after the builds, and again before existing secrets and configs are replaced. With
    `is_release`, the uploads stay pending, and the caller must select them in an apply.
    """
    client, namespace = deployment.client, deployment.namespace
    pending = is_release and deployment.supports(feature_gates.PENDING_UPLOADS)
    # No workload uses the new values yet, so store them first. If the cluster rejects them, the error is reported
    # before the build, which may also fail.
    new = {key: value for key, value in values.items() if not deployment.inventory.has_value(*key)}
    store_values(client, namespace, new, deployment.inventory)
    images = _build_and_push_images(deployment, list_task_nodes, before_push, pending=pending)
    folders = [folder for name, folder in deployment.conversion.prerequisites.folders.items() if name not in later]
    with deployment.stopwatch.measure("push"):
        report_shadowed_images(deployment.conversion, deployment.inventory, images)
        warn_about_unavailable_images(deployment.conversion, deployment.inventory, images)
        deployment.uploads += push_folders(client, namespace, folders, deployment.inventory, pending=pending)
    create_bound_directories(deployment.conversion)
    existing = {key: value for key, value in values.items() if key not in new}
    if existing and not pending:
        before_push()
        store_values(client, namespace, existing, deployment.inventory)


def upload_folders(deployment: Deployment, folders: Iterable[Folder]) -> None:
    client, namespace = deployment.client, deployment.namespace
    pending = deployment.supports(feature_gates.PENDING_UPLOADS)
    with deployment.stopwatch.measure("push"):
        deployment.uploads += push_folders(client, namespace, folders, deployment.inventory, pending=pending)


def upload_values(deployment: Deployment, values: Values) -> list[Upload]:
    """Store the changed secrets and configs as pending versions. Below feature level 0.14, they are already stored."""
    uploads = []
    for (kind, name), value in values.items() if deployment.supports(feature_gates.PENDING_UPLOADS) else ():
        fields: dict[str, Any] = {"namespace": deployment.namespace, "name": name, "value": value}
        fields |= {"no_rollout": True, "pending": True}
        response: SetSecretResponse | SetConfigResponse
        if kind is Kind.SECRET:
            response = deployment.client.call(SET_SECRET, SetSecretRequest(**fields, from_compose=True))
        else:
            response = deployment.client.call(SET_CONFIG, SetConfigRequest(**fields))
        if response.pending:
            uploads.append(Upload(kind=kind.value, name=name, version=str(response.version)))
    return uploads


def list_uploads(deployment: Deployment) -> list[Upload]:
    """Return the images and folders that a request must select, because they may be pending."""
    pushed = deployment.uploads if deployment.supports(feature_gates.PENDING_UPLOADS) else ()
    return [Upload(kind=artifact.kind.value, name=artifact.name, version=artifact.digest) for artifact in pushed]


def submit_with_retries(deployment: Deployment, submit: Callable[[], _Result]) -> _Result:
    """Submit the release again if another deployment was first and the user accepts that, or if an upload is gone."""
    is_pending = deployment.supports(feature_gates.PENDING_UPLOADS)
    for _ in range(_RETRIES_MAX):
        try:
            return submit()
        except NotFound:  # A pending upload can expire during a long migration or an unanswered question.
            if not is_pending:
                raise
            _push_again(deployment, list(deployment.uploads))
        except Conflict:
            has_new_release = review_concurrent_releases(deployment)
            replaced = [] if is_pending else _list_replaced(deployment)
            if not (has_new_release or replaced):
                raise
            _push_again(deployment, replaced)
    return submit()


def _list_replaced(deployment: Deployment) -> list[PushedArtifact]:
    """Return the uploads that another deployment or a rollback has replaced."""
    newest = {artifact.digest for artifact in list_pushed(deployment.client, deployment.namespace)}
    return [upload for upload in deployment.uploads if upload.digest not in newest]


def _push_again(deployment: Deployment, uploads: Sequence[PushedArtifact]) -> None:
    deployment.uploads = [upload for upload in deployment.uploads if upload not in uploads]
    names = (upload.name for upload in uploads if upload.kind is ArtifactKind.FOLDER)
    upload_folders(deployment, [deployment.conversion.prerequisites.folders[name] for name in names])
    if images := [upload.name for upload in uploads if upload.kind is ArtifactKind.IMAGE]:
        pending = deployment.supports(feature_gates.PENDING_UPLOADS)
        built = {normalize_image(build.image) for build in deployment.builds}
        with (
            deployment.hooks.clean_up_before_termination(),
            deployment.read_platforms().create_pusher(deployment.client) as pusher,
        ):
            deployment.uploads += push_images(pusher, images, built, pending=pending)


def _build_and_push_images(
    deployment: Deployment,
    list_task_nodes: Callable[[str], Iterable[str]],
    before_push: Callable[[], object],
    *,
    pending: bool,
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
            deployment.uploads += push_images(pusher, images, built, pending=pending)
    return images
