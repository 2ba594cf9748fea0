"""Convert the mounts of network drives, and decide whether several tasks may write to them.

A writable drive has one writer unless its mount sets `x-cloudless: {shared: true}`. Drives that were deployed when all
drives were shared stay shared, except in a database server.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import combinations
from posixpath import normpath
from typing import Any

from cloudless.core import feature_gates
from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.inputs_and_outputs import DeployedService, DeploymentFacts
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.compose.convert.placement import is_global, read_extension
from cloudless.core.model import Volume, WorkloadRecord
from cloudless.core.tasks.network_drives import LOCAL, SLOT, build_volume_prefix
from cloudless.core.versions import has_reached
from cloudless.core.volumes.database_drives import identify_drive
from cloudless.core.volumes.database_server_identity import list_servers, may_start_server

Fields = dict[str, Any]

_DATA_DIRECTORIES = (
    "/var/lib/postgresql",
    "/var/lib/mysql",
    "/data/db",
    "/var/lib/influxdb",
    "/var/lib/influxdb2",
    "/var/lib/kafka",
    "/usr/share/elasticsearch/data",
    "/usr/share/opensearch/data",
    "/bitnami/postgresql",
    "/bitnami/mysql",
    "/bitnami/mariadb",
    "/bitnami/mongodb",
)
"""These paths identify a database even if its image has an unknown name."""
_AMBIGUOUS_DATA_DIRECTORIES = {"Redis": "/data", "Prometheus": "/prometheus"}
_TWO_SERVERS = "two database servers would corrupt the data"


def convert_drive(
    draft: ManifestDraft, mount: ComposeSetting, entry: Fields, facts: DeploymentFacts, namespace: str
) -> Fields:
    """Return the manifest entry of a volume with a driver or of an external volume, with its number of writers."""
    shared = mount["x-cloudless"]["shared"]
    if entry.get("readOnly"):
        return entry | {"shared": True}
    is_external = "driver" not in entry
    has_database = _has_database(draft, entry["mountPath"])
    # The tasks of a global service mount a separate external volume on each node.
    has_replicas = _count_replicas(draft) > 1 or (is_global(draft) and not is_external)
    has_writers = has_replicas and SLOT not in str(entry.get("driverOptions"))
    if has_database and has_writers:
        mount["source"].reject(f"{_TWO_SERVERS}; run one replica, or give each replica its own volume")
    elif has_database and shared.value and not is_external:
        shared.reject(f"a database's network drive cannot be shared, because {_TWO_SERVERS}; remove `shared`")
    elif shared.value or (not shared and (is_external or _stays_shared(draft, entry, facts))):
        return entry | {"shared": True}
    elif has_writers:
        mount["source"].reject(
            "several replicas would write to this volume; if that is safe, use the long mount syntax and add "
            "`x-cloudless: {shared: true}`, or else mount it read-only or run one replica"
        )
    else:
        return _keep_volume_name(draft, entry, namespace)
    return entry | {"shared": True}  # The manifest parser need not report the rejected mount again.


def list_shared_drives(record: WorkloadRecord) -> frozenset[str]:
    """Return the value of `DeployedService.shared_drives`."""
    if has_reached(record.created_level, feature_gates.SAFE_DEFAULTS):
        return frozenset()
    drives = (volume for volume in record.spec.volumes if volume.driver and not volume.read_only)
    return frozenset(volume.mount_path for volume in drives if volume.shared)


def reject_second_database_servers(drafts: Iterable[ManifestDraft]) -> None:
    """Reject a service whose database server would write to the same network drive as that of another service."""
    for first, second in combinations(drafts, 2):
        if _find_servers(first) & _find_servers(second) and _list_own_drives(first) & _list_own_drives(second):
            second["image"].reject(
                f"service {first.service.key} writes to the same network drive, and {_TWO_SERVERS}; give each "
                "service its own `device`"
            )


def _stays_shared(draft: ManifestDraft, entry: Fields, facts: DeploymentFacts) -> bool:
    deployed = facts.deployed.get(draft.service.key, DeployedService())
    is_database = _find_servers(draft) or _has_database(draft, entry["mountPath"])
    return entry["mountPath"] in deployed.shared_drives and not is_database


def _keep_volume_name(draft: ManifestDraft, entry: Fields, namespace: str) -> Fields:
    """A plugin may locate the data by the Docker volume's name, which must therefore not depend on `shared`."""
    if entry.get("driver", LOCAL) == LOCAL:
        return entry
    volume = Volume(name=entry["name"], mount_path=entry["mountPath"])
    return entry | {"volumeName": build_volume_prefix(namespace, draft.name, volume)}


def _has_database(draft: ManifestDraft, mount_path: str) -> bool:
    """Return whether a mount overlaps with the data directory of a database server that the service starts."""
    servers = _find_servers(draft)
    if not servers and not may_start_server(draft.spec.get("command", ()), draft.spec.get("args", ())):
        return False
    directories = [*_DATA_DIRECTORIES, *filter(None, map(_AMBIGUOUS_DATA_DIRECTORIES.get, sorted(servers)))]
    if pg_data := draft.spec.get("env", {}).get("PGDATA"):
        directories.append(normpath(pg_data))
    mounted = f"{mount_path}/"
    return any(
        mounted.startswith(f"{directory}/") or (servers and directory.startswith(mounted)) for directory in directories
    )


def _find_servers(draft: ManifestDraft) -> frozenset[str]:
    argv = (*(draft["entrypoint"].value or ()), *(draft["command"].value or ()))
    return list_servers(str(draft.spec.get("image", "")), argv)


def _count_replicas(draft: ManifestDraft) -> int:
    replicas = read_extension(draft).get("replicas", draft.spec.get("replicas"))
    return replicas if isinstance(replicas, int) else 1


def _list_own_drives(draft: ManifestDraft) -> set[str]:
    """Return the network drives of which a service must be the only writer."""
    volumes = draft.spec.get("volumes")  # x-cloudless can set this field to any value.
    entries = [entry for entry in volumes if isinstance(entry, dict)] if isinstance(volumes, list) else []
    options = (entry.get("driverOptions") for entry in entries if not entry.get("shared"))
    return {identify_drive(option) for option in options if isinstance(option, dict)} - {""}
