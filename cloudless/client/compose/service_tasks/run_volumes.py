"""Convert the mounts of `compose run --volume`, and upload the local directories among them.

The mounts are converted separately from the deployment, so that they cannot change the manifest of any service.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.placement.bound_directories import create_bound_directories
from cloudless.client.compose.project_resources import push_folders
from cloudless.client.progress import warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.inputs_and_outputs import Conversion, Folder
from cloudless.core.compose.names import to_hashed_name
from cloudless.core.compose.plan.conversion import require_accepted, select_services
from cloudless.core.compose.plan.manifests import Manifest, list_values
from cloudless.core.compose.resolve.run_mounts import add_mounts


@dataclass(frozen=True, slots=True)
class RunVolumes:
    """The manifest entries of the mounts, the folders that they need, and the node that has their host paths.

    `conversion` is the service with the mounts, or None if there are no mounts.
    """

    mounts: Sequence[dict[str, Any]] = ()
    folders: Sequence[Folder] = ()
    node_selector: dict[str, str] = field(default_factory=dict)
    conversion: Conversion | None = None


def convert_run_volumes(prepared: PreparedProject, service: str, specifications: Sequence[str]) -> RunVolumes:
    """Convert the values of `--volume` without changing the cluster. Raises UserError."""
    if not specifications:
        return RunVolumes()
    directory, home = os.getcwd(), os.path.expanduser("~")
    if directory == os.path.realpath(prepared.project.directory):  # The project's paths keep their symlinks.
        directory = prepared.project.directory
    project, targets = add_mounts(prepared.project, service, specifications, directory=directory, home=home)
    conversion = select_services(prepared.convert_variant(project), [service], with_dependencies=False)
    require_accepted(conversion)
    spec = conversion.manifests[service]["spec"]
    mounts = [dict(mount) for mount in spec["volumes"] if mount["mountPath"] in targets]
    folders = [
        _isolate_folder(
            prepared.cluster, prepared.full_conversion, mount, conversion.prerequisites.folders[mount["folder"]]
        )
        for mount in mounts
        if "folder" in mount
    ]
    return RunVolumes(mounts, folders, spec.get("placement", {}).get("nodeSelector", {}), conversion)


def add_run_volumes(
    client: Client, cluster: ClusterFacts, full_conversion: Conversion, manifest: Manifest, volumes: RunVolumes
) -> None:
    """Add the mounts to the manifest from which a one-off task is built, and upload their folders.

    A folder of the project that already has a volume is not uploaded again, because an upload could delete files in it.
    """
    if volumes.conversion is None:
        return
    create_bound_directories(volumes.conversion)
    spec, targets = manifest["spec"], {mount["mountPath"] for mount in volumes.mounts}
    spec["volumes"] = [
        *(entry for entry in spec.get("volumes", ()) if entry["mountPath"] not in targets),
        *volumes.mounts,
    ]
    if volumes.node_selector:
        spec.setdefault("placement", {})["nodeSelector"] = volumes.node_selector
    in_use = full_conversion.prerequisites.folders.keys() & cluster.volumes.keys()
    folders = {folder.name: folder for folder in volumes.folders if folder.name not in in_use}
    push_folders(client, cluster.namespace, folders.values(), cluster.inventory)
    for mount in volumes.mounts:
        if "folder" in mount and not mount.get("readOnly"):
            warn(
                f"{mount['mountPath']} is a copy of the local path. Files that the command writes there are stored in "
                f"volume {mount['claim']}, not on this machine. To get files from a service, use "
                "`cloudless compose exec` and `cloudless compose cp` instead"
            )


def _isolate_folder(
    cluster: ClusterFacts, full_conversion: Conversion, mount: dict[str, Any], folder: Folder
) -> Folder:
    """Rename a folder and its volume unless the project uses that volume.

    With the usual name, the next `up` would mount the new volume in every service that uses a path inside the folder.
    """
    claims = list_values(full_conversion.manifests.values(), "volumes", "claim")
    if "claim" not in mount or folder.name in claims or folder.name in cluster.volumes:
        return folder
    mount["folder"] = mount["claim"] = to_hashed_name(f"run-{folder.name}")
    return replace(folder, name=mount["folder"])
