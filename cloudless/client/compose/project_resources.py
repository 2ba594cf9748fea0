"""Upload the images, folders, secrets and configs that a project's manifests refer to.

Nothing in this module starts a rollout. The cluster compares each value with the stored value, so no digest of a secret
is written anywhere.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from cloudless.client.compose import docker_cli
from cloudless.client.compose.deployed_project import DeployedProject, read_deployed_project
from cloudless.client.compose.folder_versions import read_version
from cloudless.client.compose.local_images import ImageOrigin, detect_origin
from cloudless.client.compose.writable_folders.unreadable_files import (
    build_unavailable_error,
    list_kept_paths,
    list_unreadable_paths,
)
from cloudless.client.operations.artifacts.artifact_index import Tree
from cloudless.client.operations.artifacts.artifact_push import (
    BlobNotExported,
    PushedArtifact,
    find_unchanged_folder,
    list_pushed,
    push_folder_tree,
    report_push_warnings,
)
from cloudless.client.operations.artifacts.image_push import ImagePusher
from cloudless.client.progress import report, report_step, warn
from cloudless.client.transport.concurrent_changes import change_concurrently
from cloudless.client.transport.read_cache import forget_reads
from cloudless.client.transport.rpc_catalog import LIST_CONFIGS, LIST_SECRETS, SET_CONFIG, SET_SECRET
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.names import normalize_image
from cloudless.core.compose.convert.inputs_and_outputs import Build, Conversion, Folder, Prerequisites, SecretOrConfig
from cloudless.core.compose.plan.inventory import Inventory, list_contents
from cloudless.core.compose.plan.manifests import list_values
from cloudless.core.compose.project_record import RECORD_CONFIG
from cloudless.core.keys import Kind
from cloudless.core.model import ArtifactKind
from cloudless.core.secret_size_limits import LIMITS
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.v1.secret_pb2 import (
    ListConfigsRequest,
    ListSecretsRequest,
    SetConfigRequest,
    SetConfigResponse,
    SetSecretRequest,
    SetSecretResponse,
)

Values = Mapping[tuple[Kind, str], bytes]


def read_inventory(client: Client, namespace: str, deployed: DeployedProject | None = None) -> Inventory:
    """Read the contents of a namespace. Pass `deployed` if the project has already been read."""
    specs = [
        service.record.spec for service in (deployed or read_deployed_project(client, namespace)).services.values()
    ]
    used_images = [spec.image for spec in specs] + [step.image for spec in specs for step in spec.pre_deploy]
    mounts = [mount for spec in specs for mount in spec.volumes if mount.folder_digest]
    pushed = list_pushed(client, namespace)
    folders = [artifact for artifact in pushed if artifact.kind is ArtifactKind.FOLDER]
    images = [artifact for artifact in pushed if artifact.kind is ArtifactKind.IMAGE]
    return Inventory(
        images=frozenset(image.name for image in images),
        lost_images=frozenset(image.name for image in images if image.lost),
        unavailable_images=frozenset(image.name for image in images if not image.node_ids),
        image_ids={image.name: image.image_id for image in images if image.image_id},
        image_digests={image.name: image.digest for image in images},
        deployed_images=frozenset(map(normalize_image, filter(None, used_images))),
        folders=frozenset(folder.name for folder in folders),
        folder_digests={
            folder.name: (*(mount.folder_digest for mount in mounts if mount.folder == folder.name), folder.digest)
            for folder in folders
        },
        secrets=frozenset(secret.name for secret in list_stored(client, namespace, Kind.SECRET)),
        configs=frozenset(config.name for config in list_stored(client, namespace, Kind.CONFIG)),
    )


def read_values(needs: Prerequisites) -> Values:
    """Read the values of the project's secrets and configs from local files or from the loaded Compose project. Raises
    InvalidSpec if a value cannot be read or stored.
    """
    values: dict[tuple[Kind, str], bytes] = {}
    problems = []
    for kind, content in list_contents(needs):
        try:
            if not content.external:
                values[kind, content.name] = _read_value(content, LIMITS[kind].value_bytes_max)
        except (OSError, ValueError) as error:
            problems.append(FieldViolation(f"{content.place}: {kind.value} {content.name}", str(error)))
    if problems:
        raise InvalidSpec(problems)
    return values


def send_values(
    client: Client, namespace: str, values: Values, *, pending: bool = False
) -> dict[tuple[Kind, str], SetSecretResponse | SetConfigResponse]:
    def send(key: tuple[Kind, str]) -> SetSecretResponse | SetConfigResponse:
        kind, name = key
        fields: dict[str, Any] = {"namespace": namespace, "name": name, "value": values[key]}
        fields |= {"no_rollout": True, "pending": pending}
        if kind is Kind.SECRET:
            return client.call(SET_SECRET, SetSecretRequest(**fields, from_compose=True))
        return client.call(SET_CONFIG, SetConfigRequest(**fields))

    return dict(zip(values, change_concurrently(send, values), strict=True))


def store_values(client: Client, namespace: str, values: Values, inventory: Inventory) -> None:
    for (kind, name), response in send_values(client, namespace, values).items():
        if response.created:
            result = f"replaced (version {response.version})" if inventory.has_value(kind, name) else "stored"
            report(f"{kind.value} {name} {result}")


def list_outdated(client: Client, namespace: str, values: Values) -> set[str]:
    """Return the names of the workloads that use an outdated version of any of the given secrets or configs."""
    kinds = {kind for kind, _ in values}
    stored = (entry for kind in kinds for entry in list_stored(client, namespace, kind) if (kind, entry.name) in values)
    return {user.workload for entry in stored for user in entry.used_by if user.version != entry.version}


def push_folders(
    client: Client, namespace: str, folders: Iterable[Folder], inventory: Inventory, *, pending: bool = False
) -> list[PushedArtifact]:
    uploads = []
    for folder in folders:
        if kept := sorted(list_kept_paths(client, namespace, folder)):
            others = f" and {len(kept) - 1} more" if len(kept) > 1 else ""
            warn(
                f"you do not have permission to read {Path(folder.path, kept[0])}{others}; unreadable files are not "
                "pushed, and stay unchanged in the volume"
            )
        if (tree := read_version(client, namespace, folder, inventory)) is not None:
            unchanged = find_unchanged_folder(client, namespace, folder.name, tree) if pending else None
            pushed = unchanged or _push_folder(client, namespace, folder, tree, pending=pending)
            report_push_warnings(pushed)
            uploads.append(pushed)
    if uploads:
        forget_reads()  # Reading a large folder takes a while.
    return uploads


def _push_folder(client: Client, namespace: str, folder: Folder, tree: Tree, *, pending: bool) -> PushedArtifact:
    with report_step(f"push {folder.path}"):
        try:
            return push_folder_tree(client, namespace, folder.name, tree, pending=pending)
        except BlobNotExported as error:
            raise build_unavailable_error(folder) from error


def has_unreadable_files(folder: Folder) -> bool:
    """Return whether the current user cannot read some of the files or subdirectories that would be pushed."""
    return bool(list_unreadable_paths(folder))


def list_local_images(conversion: Conversion, inventory: Inventory) -> list[str]:
    """Return the local-only Docker images that the project uses but does not build."""
    return [image for image, origin in _detect_origins(conversion, inventory).items() if origin is ImageOrigin.LOCAL]


def _detect_origins(conversion: Conversion, inventory: Inventory) -> dict[str, ImageOrigin]:
    built = {build.image for build in conversion.prerequisites.builds.values()}
    return {image: detect_origin(image, inventory) for image in _list_unpulled(conversion) if image not in built}


def list_images_to_push(conversion: Conversion, inventory: Inventory, built: Collection[str]) -> list[str]:
    """Return the images to push without a build: local-only images, and identical copies of unavailable images."""
    unavailable = filter(inventory.is_image_unavailable, _list_unpulled(conversion))
    identical = (image for image in unavailable if image not in built and has_local_copy(image, inventory))
    origins = _detect_origins(conversion, inventory)
    for image in (image for image, origin in origins.items() if origin is ImageOrigin.UNKNOWN):
        warn(
            f"the local image {image} is not deployed: Docker lists it as pulled, although its registry did not "
            f"confirm that. If you built it, run `cloudless image push {image} -n {conversion.namespace}` first"
        )
    local = (image for image, origin in origins.items() if origin is ImageOrigin.LOCAL)
    return list(dict.fromkeys((*local, *identical)))


def has_local_copy(image: str, inventory: Inventory) -> bool:
    """Return whether the local image is the newest pushed version."""
    details = docker_cli.find_image(image)
    return details is not None and inventory.is_pushed_version(image, details["Id"])


def warn_about_unavailable_images(conversion: Conversion, inventory: Inventory, supplied: Collection[str]) -> None:
    """Warn about each unavailable image that is neither built nor pushed again."""
    buildable = {build.image for build in conversion.prerequisites.builds.values()}
    for image in _list_unpulled(conversion):
        if image in supplied or not inventory.is_image_unavailable(image):
            continue
        if inventory.is_image_lost(image):
            problem = f"no node has image {image}"
            remedy = f"Run `cloudless image push {image} -n {conversion.namespace}` on a machine that has the image"
        else:
            problem = f"all nodes that store image {image} are unreachable"
            remedy = "Reconnect one of these nodes (see `cloudless node list`)"
        alternative = (
            "use --build to build and deploy your current files"
            if image in buildable
            else "set `pull_policy: always` to use the registry"
        )
        warn(f"{problem}, so new containers wait for the image. {remedy}, or {alternative}")


def report_lost_images(builds: Iterable[Build], inventory: Inventory) -> None:
    for image in filter(inventory.is_image_lost, dict.fromkeys(build.image for build in builds)):
        report(f"note: no node has image {image}, so it is built again")


def report_shadowed_images(conversion: Conversion, inventory: Inventory, supplied: Collection[str]) -> None:
    """Report each image in the cluster that overrides a local image or a registry image with the same name."""
    buildable = {build.image for build in conversion.prerequisites.builds.values()}
    for image in _list_unpulled(conversion):
        if image in supplied or not inventory.has_image(image) or inventory.is_image_unavailable(image):
            continue
        if (local := docker_cli.find_image(image)) and not inventory.is_pushed_version(image, local["Id"]):
            push = f"run `cloudless image push {image} -n {conversion.namespace}` first"
            warn(
                f"the local image {image} differs from the image in the cluster and is not deployed; to deploy it, "
                f"{'use --build' if image in buildable else push}"
            )
        if image not in buildable:
            hint = "set `pull_policy: always` to use the image from the registry"
            report(f"note: the service uses the copy of image {image} that was pushed to the cluster; {hint}")


def push_images(
    pusher: ImagePusher, images: Iterable[str], built: Collection[str] = (), *, pending: bool = False
) -> list[PushedArtifact]:
    uploads = []
    remaining = list(images)
    other_names: dict[str, PushedArtifact] = {}
    while remaining:
        image = remaining.pop(0)
        if image not in other_names and (unchanged := pusher.find_unchanged(image, built=image in built)):
            uploads.append(unchanged)
            continue
        with report_step(f"push {image}"):
            if (pushed := other_names.get(image)) is None:
                pushed = pusher.push(image, built=image in built, pending=pending)
                unpushed = [other for other in remaining if other not in other_names]
                other_names |= pusher.push_other_names(unpushed, built, pending=pending)
        report_push_warnings(pushed)
        uploads.append(pushed)
    return uploads


def _list_unpulled(conversion: Conversion) -> list[str]:
    manifests = [
        manifest for manifest in conversion.manifests.values() if manifest["spec"].get("imagePullPolicy") != "ALWAYS"
    ]
    images = (manifest["spec"]["image"] for manifest in manifests)
    return list(dict.fromkeys((*images, *list_values(manifests, "preDeploy", "image"))))


def _read_value(content: SecretOrConfig, bytes_max: int) -> bytes:
    if content.name == RECORD_CONFIG:
        raise ValueError(
            f"the name {RECORD_CONFIG} is reserved because cloudless stores the project's metadata in a config with "
            "that name; choose another name"
        )
    value = content.text.encode(errors="surrogateescape")
    if content.file:
        with open(content.file, "rb") as file:
            value = file.read(bytes_max + 1)
    if not 0 < len(value) <= bytes_max:
        problem = f"the value is larger than {bytes_max // 1024} KiB" if value else "the value is empty"
        raise ValueError(
            f"{problem}, so it cannot be stored as a secret or config; change the value, or mount the file as a volume"
        )
    return value


def list_stored(client: Client, namespace: str, kind: Kind) -> Sequence[Any]:
    if kind is Kind.SECRET:
        return client.call(LIST_SECRETS, ListSecretsRequest(namespace=namespace)).secrets
    return client.call(LIST_CONFIGS, ListConfigsRequest(namespace=namespace)).configs
