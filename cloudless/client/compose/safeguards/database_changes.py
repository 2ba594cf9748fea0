"""Let the cluster check whether a database would reject its data or start without it.

The client adds what only this machine has: the images and folders that it is about to push.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from cloudless.adapters.host.database_detection import find_databases
from cloudless.client.compose import docker_cli
from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.local_images import ImageOrigin, detect_origin
from cloudless.client.compose.manifest_text import dump_manifests
from cloudless.client.operations.workloads.risks import CHECK_TIMEOUT_S, read_risk
from cloudless.client.progress import warn
from cloudless.client.transport.rpc_catalog import CHECK_DATABASES
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.image_layout import ImageLayout, parse_image_layout
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.plan.manifests import Manifest, list_values
from cloudless.core.compose.safeguards.database_facts import DatabaseRisk
from cloudless.core.compose.safeguards.risk import RiskKind
from cloudless.core.volumes.database_detection import DATA_MARKERS
from cloudless.core.volumes.database_versions import read_tagged_major
from cloudless.core.volumes.names import parse_name
from cloudless.errors import Conflict
from cloudless.rpc import codec
from cloudless.rpc.v1 import database_check_pb2 as pb


class DatabaseCheck(NamedTuple):
    """`convertible_volumes` need a conversion for a new version of PostgreSQL, and support one."""

    risks: Sequence[DatabaseRisk] = ()
    convertible_volumes: frozenset[str] = frozenset()


def check_databases(
    client: Client,
    prepared: PreparedProject,
    *,
    converts_data: bool = False,
    is_built: bool = False,
    renewed: Collection[str] = (),
) -> DatabaseCheck:
    """With `is_built`, only the services whose images were just built are checked.

    `converts_data` is `--upgrade-data`. `renewed` lists the services whose anonymous volumes are discarded on purpose.
    """
    manifests = prepared.conversion.manifests
    built = {build.image for build in prepared.builds}
    selected = [manifest for manifest in manifests.values() if not is_built or manifest["spec"].get("image") in built]
    if converts_data:
        _require_no_local_conversion(prepared.cluster, prepared.conversion)
    if not selected or not _may_have_data(prepared.cluster, prepared.conversion):
        return DatabaseCheck()
    request = _build_request(prepared, selected, unbuilt=() if is_built else built)
    response = request_database_check(client, request)
    remaining = [risk for risk in response.risks if not (converts_data and risk.can_upgrade)]
    for risk in remaining:
        if converts_data and risk.kind == RiskKind.DATABASE_VERSION and not risk.opens_data:
            raise Conflict(risk.problem, hint=risk.remedy)
    discarded = {manifests[service]["metadata"]["name"] for service in renewed if service in manifests}
    risks = [
        DatabaseRisk(read_risk(risk), risk.volume)
        for risk in remaining
        if (name := parse_name(risk.volume)) is None or name.workload not in discarded
    ]
    return DatabaseCheck(risks, frozenset(risk.volume for risk in response.risks if risk.can_upgrade))


def request_database_check(client: Client, request: pb.CheckDatabasesRequest) -> pb.CheckDatabasesResponse:
    """Report the warnings of the check."""
    response = client.call(CHECK_DATABASES, request, timeout_s=CHECK_TIMEOUT_S)
    for warning in (*response.warnings, *response.notes):
        warn(warning)
    return response


def _may_have_data(cluster: ClusterFacts, conversion: Conversion) -> bool:
    deployed = (mount for workload in cluster.observed.services.values() for mount in workload.record.spec.volumes)
    host_paths = list_values(conversion.manifests.values(), "volumes", "hostPath")
    return bool(cluster.volumes or host_paths) or any(mount.host_path or mount.on_drive for mount in deployed)


def _build_request(
    prepared: PreparedProject, selected: Collection[Manifest], unbuilt: Collection[str]
) -> pb.CheckDatabasesRequest:
    request = pb.CheckDatabasesRequest(
        manifest=dump_manifests(prepared.conversion.manifests.values()),
        workloads=[manifest["metadata"]["name"] for manifest in selected],
        pull=prepared.selection.pull,
        unbuilt_images=sorted(unbuilt),
        folders_without_database=_list_folders_without_database(prepared.cluster, prepared.conversion),
    )
    specs = (manifest["spec"] for manifest in selected if _has_volume(prepared.cluster, manifest))
    images = {spec["image"] for spec in specs if "image" in spec and spec.get("imagePullPolicy") != "ALWAYS"}
    for image in images.difference(unbuilt):
        if layout := _read_layout_to_push(prepared, image):
            request.local_images[image].CopyFrom(codec.to_message(layout, pb.ImageLayout))
    return request


def _has_volume(cluster: ClusterFacts, manifest: Manifest) -> bool:
    owners = {name.workload for name in map(parse_name, cluster.volumes) if name}
    return bool(manifest["spec"].get("volumes")) or manifest["metadata"]["name"] in owners


def _read_layout_to_push(prepared: PreparedProject, image: str) -> ImageLayout | None:
    """Return None unless the deployment pushes the local image. Any other local copy may be outdated."""
    if any(build.image == image for build in prepared.conversion.prerequisites.builds.values()):
        is_pushed = any(build.image == image for build in prepared.builds)
    else:
        is_pushed = detect_origin(image, prepared.cluster.inventory) is ImageOrigin.LOCAL
    details = docker_cli.find_image(image) if is_pushed else None
    if details is None or prepared.cluster.inventory.is_pushed_version(image, details["Id"]):
        return None
    return parse_image_layout(details.get("Config"))


def _list_new_volume_folders(cluster: ClusterFacts, conversion: Conversion) -> Iterator[tuple[str, Path]]:
    """Yield the name and the local directory of each folder that will fill a new volume."""
    claims = list_values(conversion.manifests.values(), "volumes", "claim")
    for name, folder in conversion.prerequisites.folders.items():
        keeps_pushed_files = folder.missing and name in cluster.inventory.folders
        if name in claims and name not in cluster.volumes and not keeps_pushed_files:
            yield name, Path(folder.path)


def _list_folders_without_database(cluster: ClusterFacts, conversion: Conversion) -> Iterator[str]:
    for name, path in _list_new_volume_folders(cluster, conversion):
        errors: list[OSError] = []
        has_database = any(find_databases(path, errors.append, markers=DATA_MARKERS))
        if not has_database and all(isinstance(error, FileNotFoundError) for error in errors):
            yield name


def _require_no_local_conversion(cluster: ClusterFacts, conversion: Conversion) -> None:
    """Only the data in a volume can be converted, so a local database must match the tag of its service's image."""
    for name, path in _list_new_volume_folders(cluster, conversion):
        manifests = conversion.manifests.values()
        users = (manifest for manifest in manifests if name in list_values([manifest], "volumes", "claim"))
        majors = {read_tagged_major(manifest["spec"].get("image", "")) for manifest in users}
        versions = [database.version for database in find_databases(path, with_sqlite=False) if database.version]
        if versions and majors.isdisjoint(versions):
            raise Conflict(
                f"nothing was upgraded or deployed, because the PostgreSQL {versions[0]} data in {path} is not in "
                "the cluster yet",
                hint=f"first deploy an image of PostgreSQL {versions[0]} without --upgrade-data",
            )
