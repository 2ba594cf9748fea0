"""Let the cluster check whether a database would reject its data or start without it.

The client adds what only this machine has: the images and folders that it is about to push.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from pathlib import Path

from cloudless.adapters.host.database_detection import find_databases
from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.local_docker import docker_cli
from cloudless.client.compose.local_docker.local_images import ImageOrigin, detect_origin
from cloudless.client.compose.manifest_text import dump_manifests
from cloudless.client.operations.workloads.risks import CHECK_TIMEOUT_S, read_risk
from cloudless.client.progress import warn
from cloudless.client.transport.rpc_catalog import CHECK_DATABASES
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.image_layout import ImageLayout, parse_image_layout
from cloudless.core.compose.plan.manifests import Manifest, list_values
from cloudless.core.compose.safeguards.database_facts import DatabaseRisk
from cloudless.core.compose.safeguards.risk import RiskKind
from cloudless.core.volumes.database_detection import DATA_MARKERS
from cloudless.core.volumes.database_versions import read_tagged_major
from cloudless.core.volumes.names import parse_name
from cloudless.errors import Conflict, MethodNotAllowed
from cloudless.rpc import codec
from cloudless.rpc.v1 import database_check_pb2 as pb


def find_database_risks(
    deployment: Deployment, *, is_built: bool = False, renewed: Collection[str] = ()
) -> list[DatabaseRisk]:
    """With `is_built`, only the services whose images were just built are checked.

    `renewed` lists the services whose anonymous volumes are discarded on purpose.
    """
    manifests = deployment.conversion.manifests
    built = {build.image for build in deployment.builds}
    selected = [manifest for manifest in manifests.values() if not is_built or manifest["spec"].get("image") in built]
    upgrades = deployment.data_upgrades
    if upgrades.is_requested:
        _require_no_local_conversion(deployment)
    if not selected or not _may_have_data(deployment):
        return []
    request = _build_request(deployment, selected, unbuilt=() if is_built else built)
    response = request_database_check(deployment.client, request)
    upgrades.convertible_volumes.update(risk.volume for risk in response.risks if risk.can_upgrade)
    risks = [risk for risk in response.risks if not (upgrades.is_requested and risk.can_upgrade)]
    for risk in risks:
        if upgrades.is_requested and risk.kind == RiskKind.DATABASE_VERSION and not risk.opens_data:
            raise Conflict(risk.problem, hint=risk.remedy)
    discarded = {manifests[service]["metadata"]["name"] for service in renewed if service in manifests}
    return [
        DatabaseRisk(read_risk(risk), risk.volume)
        for risk in risks
        if (name := parse_name(risk.volume)) is None or name.workload not in discarded
    ]


def request_database_check(client: Client, request: pb.CheckDatabasesRequest) -> pb.CheckDatabasesResponse:
    """Report the warnings of the check. The response has no risks if the cluster is too old for it."""
    try:
        response = client.call(CHECK_DATABASES, request, timeout_s=CHECK_TIMEOUT_S)
    except MethodNotAllowed:
        return pb.CheckDatabasesResponse()
    for warning in (*response.warnings, *response.notes):
        warn(warning)
    return response


def _may_have_data(deployment: Deployment) -> bool:
    deployed = (mount for workload in deployment.observed.services.values() for mount in workload.record.spec.volumes)
    host_paths = list_values(deployment.conversion.manifests.values(), "volumes", "hostPath")
    return bool(deployment.volumes or host_paths) or any(mount.host_path or mount.on_drive for mount in deployed)


def _build_request(
    deployment: Deployment, selected: Collection[Manifest], unbuilt: Collection[str]
) -> pb.CheckDatabasesRequest:
    request = pb.CheckDatabasesRequest(
        manifest=dump_manifests(deployment.conversion.manifests.values()),
        workloads=[manifest["metadata"]["name"] for manifest in selected],
        pull=deployment.selection.pull,
        unbuilt_images=sorted(unbuilt),
        folders_without_database=_list_folders_without_database(deployment),
    )
    specs = (manifest["spec"] for manifest in selected if _has_volume(deployment, manifest))
    images = {spec["image"] for spec in specs if "image" in spec and spec.get("imagePullPolicy") != "ALWAYS"}
    for image in images.difference(unbuilt):
        if layout := _read_layout_to_push(deployment, image):
            request.local_images[image].CopyFrom(codec.to_message(layout, pb.ImageLayout))
    return request


def _has_volume(deployment: Deployment, manifest: Manifest) -> bool:
    owners = {name.workload for name in map(parse_name, deployment.volumes) if name}
    return bool(manifest["spec"].get("volumes")) or manifest["metadata"]["name"] in owners


def _read_layout_to_push(deployment: Deployment, image: str) -> ImageLayout | None:
    """Return None unless the deployment pushes the local image. Any other local copy may be outdated."""
    if any(build.image == image for build in deployment.conversion.prerequisites.builds.values()):
        is_pushed = any(build.image == image for build in deployment.builds)
    else:
        is_pushed = detect_origin(image, deployment.inventory) is ImageOrigin.LOCAL
    details = docker_cli.find_image(image) if is_pushed else None
    if details is None or deployment.inventory.is_pushed_version(image, details["Id"]):
        return None
    return parse_image_layout(details.get("Config"))


def _list_new_volume_folders(deployment: Deployment) -> Iterator[tuple[str, Path]]:
    """Yield the name and the local directory of each folder that will fill a new volume."""
    claims = list_values(deployment.conversion.manifests.values(), "volumes", "claim")
    for name, folder in deployment.conversion.prerequisites.folders.items():
        keeps_pushed_files = folder.missing and name in deployment.inventory.folders
        if name in claims and name not in deployment.volumes and not keeps_pushed_files:
            yield name, Path(folder.path)


def _list_folders_without_database(deployment: Deployment) -> Iterator[str]:
    for name, path in _list_new_volume_folders(deployment):
        errors: list[OSError] = []
        has_database = any(find_databases(path, errors.append, markers=DATA_MARKERS))
        if not has_database and all(isinstance(error, FileNotFoundError) for error in errors):
            yield name


def _require_no_local_conversion(deployment: Deployment) -> None:
    """Only the data in a volume can be converted, so a local database must match the tag of its service's image."""
    for name, path in _list_new_volume_folders(deployment):
        manifests = deployment.conversion.manifests.values()
        users = (manifest for manifest in manifests if name in list_values([manifest], "volumes", "claim"))
        majors = {read_tagged_major(manifest["spec"].get("image", "")) for manifest in users}
        versions = [database.version for database in find_databases(path, with_sqlite=False) if database.version]
        if versions and majors.isdisjoint(versions):
            raise Conflict(
                f"nothing was upgraded or deployed, because the PostgreSQL {versions[0]} data in {path} is not in "
                "the cluster yet",
                hint=f"first deploy an image of PostgreSQL {versions[0]} without --upgrade-data",
            )
