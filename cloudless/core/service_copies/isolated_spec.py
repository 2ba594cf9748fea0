"""Turn the spec of a service into that of its copy, which runs alone and without a network.

The copy has no ports, routes, health checks, dependencies, pre-deploy steps or schedules. Only a database server runs
the service's command, because any other command could migrate or change the data.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from cloudless.core.model import (
    ImagePullPolicy,
    Placement,
    Resources,
    RestartCondition,
    RestartPolicy,
    Rollout,
    ServiceSpec,
    Volume,
    WorkloadMode,
    WorkloadRecord,
    WorkloadSpec,
)
from cloudless.core.model.container import ContainerSettings, Dns, SidecarOf
from cloudless.core.previews.confinement import limit_spec
from cloudless.core.previews.settings import DEFAULT_DISK_MB
from cloudless.core.service_copies.data_selection import CopiedData, get_database
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.database_detection import SERVER_EXECUTABLES
from cloudless.core.volumes.database_server_identity import may_start_server, starts_database_server
from cloudless.core.volumes.mounting_workloads import list_mounting_workloads
from cloudless.core.volumes.names import build_volume_name

IDLE_COMMAND = ("sleep", "2147483647")
_TIME_ZONE_FILES = ("/etc/localtime", "/etc/timezone")
"""Many Compose files mount these host paths, and the data does not depend on them."""


def is_database_server(view: View, record: WorkloadRecord, data: CopiedData) -> bool:
    """Return whether the data can only be read through the service's own process."""
    spec = record.spec
    if starts_database_server(spec.image, (*spec.command, *spec.args)):
        return True
    for point in data.points.values():
        if get_database(point) in SERVER_EXECUTABLES and _is_writer(view, record, point.source.volume):
            return True
    return False


def _is_writer(view: View, record: WorkloadRecord, volume: str) -> bool:
    """A backup job can mount the volume of a database too."""
    if any(mount.claim == volume and mount.read_only for mount in record.spec.volumes):
        return False
    is_shared = any(other.name != record.name for other in list_mounting_workloads(view, record.namespace, volume))
    return not is_shared or may_start_server(record.spec.command, record.spec.args)


def isolate_spec(record: WorkloadRecord, restored: Collection[str], *, runs_server: bool) -> WorkloadSpec:
    """`restored` names the volumes that get data from a backup.

    Only a database server is started. An application could migrate or change its data, or fail without a network.
    """
    spec = record.spec
    mounts = (mount for mount in spec.volumes if mount.host_path not in _TIME_ZONE_FILES)
    policy = spec.image_pull_policy
    spec = replace(
        spec,
        mode=WorkloadMode.REPLICATED,
        replicas=1,
        placement=_keep_node_rules(spec.placement),
        schedule=None,
        after=(),
        pre_deploy=(),
        rollout=Rollout(),
        restart_policy=RestartPolicy(condition=RestartCondition.NEVER),
        liveness_probe=None,
        readiness_probe=None,
        stop_grace_s=0.0,
        stop_after_s=0.0,
        image_pull_policy=ImagePullPolicy.IF_NOT_PRESENT if policy is ImagePullPolicy.ALWAYS else policy,
        requests=Resources(),
        gives_gpus=False,
        ports=(),
        service=ServiceSpec(),
        container=_remove_network(spec.container, record.name),
        volumes=tuple(_adapt_mount(record.name, mount, restored) for mount in mounts),
    )
    if not runs_server:
        spec = replace(spec, command=IDLE_COMMAND, args=(), init=True, stop_signal="SIGTERM")
    # Without additional limits, a copy also runs on a host that lacks the cgroup controllers, as the original does.
    return replace(limit_spec(spec, spec.limits.memory_mb, DEFAULT_DISK_MB), limits=spec.limits)


def _keep_node_rules(placement: Placement) -> Placement:
    return Placement(
        regions=placement.regions,
        zones=placement.zones,
        node_selector=placement.node_selector,
        tolerations=placement.tolerations,
        node_affinity=placement.node_affinity,
    )


def _remove_network(container: ContainerSettings, name: str) -> ContainerSettings:
    """A client that is configured with the service's name reaches the copy."""
    return replace(
        container,
        no_network=True,
        no_healthcheck=True,
        host_network=False,
        internal_only=False,
        discover_ports=False,
        sidecar_of=SidecarOf(),
        dns=Dns(),
        extra_hosts={name: "127.0.0.1"},
        labels={},
    )


def _adapt_mount(workload: str, mount: Volume, restored: Collection[str]) -> Volume:
    """A deployed folder is not merged into restored data."""
    if mount.persistent and build_volume_name(workload, mount, 0) in restored:
        return replace(mount, protect=None, folder="", folder_digest="", no_copy=True)
    return replace(mount, protect=None)
