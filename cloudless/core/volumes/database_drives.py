"""Prevent the database servers of two workloads from using the same data directory on a network drive.

`drive_fencing` covers the tasks of one workload. Of two workloads, the older one has priority, so that their tasks
cannot start at the same moment. It still waits while a task of the newer workload may be writing.

The data directory is the image's usual one, `PGDATA`, or an option such as `--datadir`. Configuration files are not
read, so a directory that is set only there is not protected.
"""

from __future__ import annotations

from collections.abc import Mapping
from posixpath import normpath

from cloudless.core.model import TaskSpec, WorkloadRecord, WorkloadSpec
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.network_drives import fill_slot
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.database_directories import DataDirectory, find_data_directories
from cloudless.core.volumes.writers import blocks_move


def identify_drive(driver_options: Mapping[str, str]) -> str:
    """Return the server and path that the options of a volume driver refer to, or "" if they have no `device`."""
    device = str(driver_options.get("device", ""))
    addresses = (flag for flag in str(driver_options.get("o", "")).split(",") if flag.startswith("addr="))
    address = next(addresses, "").removeprefix("addr=") if device.startswith(":") else ""
    return f"{address}{device.rstrip('/')}"


def identify_directory(drive: str, directory: DataDirectory) -> str:
    """Return the location of a data directory, which is the same for every mount that contains it."""
    return normpath(f"{drive}/{directory.path}")


def describe_other_server(view: View, record: WorkloadRecord, spec: TaskSpec, slot: int) -> str:
    """Return why a new task must wait for the database server of another workload, or ""."""
    own = _map_drives(spec, slot)
    if not own:
        return ""
    ref = record.namespace, record.name
    writers = [
        (task.desired.namespace, task.desired.workload, _map_drives(task.desired.spec, task.desired.slot))
        for _, task in sorted(view.tasks.items())
        if blocks_move(task) and not task.desired.given_up
    ]
    for other_ref in sorted(view.workloads):
        other = view.workloads[other_ref].record
        is_older = (other.created_at_ms, other_ref) < (record.created_at_ms, ref)
        if is_older and other.spec.replicas and not other.deleted_at_ms:
            writers.append((*other_ref, _map_drives(other.spec, 0)))
    for namespace, workload, drives in writers:
        for server, drive in sorted(own.keys() & drives.keys()):
            if (namespace, workload) != ref and not (own[server, drive] and drives[server, drive]):
                return (
                    f"service {qualified(namespace, workload)} uses the network drive {drive}, and a second "
                    "database server would corrupt its data; stop that service, or use another directory"
                )
    return ""


def _map_drives(spec: TaskSpec | WorkloadSpec, slot: int) -> dict[tuple[str, str], bool]:
    """Return whether the mount is shared, for each database server and its data directory on a network drive."""
    if not any(volume.on_drive for volume in spec.volumes):
        return {}
    mounts = {volume.mount_path: fill_slot(volume, slot) for volume in spec.volumes}
    found = {}
    for directory in find_data_directories(spec.image, spec.command, spec.args, spec.env, mounts):
        volume = mounts[directory.mount_path]
        drive = volume.host_path or identify_drive(volume.driver_options)
        if directory.server and drive and volume.on_drive and not volume.read_only:
            found[directory.server, identify_directory(drive, directory)] = volume.shared
    return found
