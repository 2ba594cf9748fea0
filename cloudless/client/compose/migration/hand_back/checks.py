"""The checks that `down --hand-back` runs before it stops a service or changes local data."""

from __future__ import annotations

import os
import shutil
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path

from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.migration.hand_back.plan import HandBackPlan
from cloudless.client.compose.migration.local_docker import docker_project, docker_storage
from cloudless.client.compose.migration.local_docker.docker_storage import Engine
from cloudless.client.operations.volumes.volume_lookup import inspect_volumes
from cloudless.client.progress import warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.local_paths import is_system_path, is_within
from cloudless.core.unit_formatting import size
from cloudless.errors import Conflict, NoSpace

RESERVE_BYTES = 64 << 20


def require_reachable_data(cluster: ClusterFacts, plan: HandBackPlan, engine: Engine) -> None:
    if plan.folders and not engine.is_local:
        raise Conflict(
            f"cannot copy data to {plan.folders[0].path}, because Docker runs on another machine",
            hint="run the command on the machine of the Docker engine",
        )
    for name in plan.destinations:
        if (state := cluster.volumes[name].state) not in ("IN_USE", "FREE"):
            raise Conflict(
                f"cannot hand back volume {name} while its state is {state}",
                hint=f"run `cloudless volume get {cluster.namespace}/{name}` for details",
            )


def require_no_local_user(project: str, plan: HandBackPlan) -> None:
    """Raise Conflict if a container of the project is running, or another container uses a destination."""
    own = {container.name for container in docker_project.list_containers(project)}
    paths = [os.path.realpath(folder.path) for folder in plan.folders]
    running = []
    for container in docker_project.list_all_containers():
        volumes = container.volumes.intersection(plan.named.values())
        if volumes and container.name not in own:
            raise Conflict(
                f"cannot replace Docker volume {min(volumes)}, because container {container.name} uses it",
                hint=f"remove the container with `docker rm -f {container.name}`, and create it again afterward",
            )
        binds = [os.path.realpath(mount) for mount in container.writable_mounts if mount.startswith("/")]
        if container.is_running and (container.name in own or any(_overlaps(bind, paths) for bind in binds)):
            running.append(container.name)
    if running:
        raise Conflict(
            f"cannot hand back project {project} while Docker container {', '.join(running)} uses its local data",
            hint=f"run `docker stop {' '.join(running)}`, and repeat the command",
        )


def require_space(client: Client, cluster: ClusterFacts, plan: HandBackPlan, engine: Engine, staging: Path) -> None:
    """Raise NoSpace unless the archives, the new data and the kept data fit on this machine at the same time."""
    required: Counter[int] = Counter()
    examples: dict[int, Path] = {}
    for path, size_bytes in _list_demands(plan, _measure_cluster_data(client, cluster, plan), engine, staging):
        existing = next(parent for parent in (path, *path.parents) if os.path.exists(parent))
        device = existing.stat().st_dev
        required[device] += size_bytes
        examples.setdefault(device, existing)
    for device, size_bytes in required.items():
        if (free_bytes := shutil.disk_usage(examples[device]).free) < size_bytes + RESERVE_BYTES:
            raise NoSpace(
                f"the hand-back needs {size(size_bytes + RESERVE_BYTES)} on the file system of {examples[device]}, but "
                f"only {size(free_bytes)} is free",
                hint=f"free some space, or set XDG_STATE_HOME to store the archives elsewhere than in {staging}",
            )


def _overlaps(bind: str, paths: list[str]) -> bool:
    return not is_system_path(bind) and any(is_within(bind, path) or is_within(path, bind) for path in paths)


def _measure_cluster_data(client: Client, cluster: ClusterFacts, plan: HandBackPlan) -> dict[str, int]:
    volumes = [cluster.volumes[name] for name in plan.destinations]
    details = dict(zip(plan.destinations, inspect_volumes(client, volumes), strict=True))
    if unknown := [name for name, detail in details.items() if not detail.HasField("size_bytes")]:
        warn(f"the space check omits volume {', '.join(unknown)}, because its node has not reported its size")
    return {name: detail.size_bytes for name, detail in details.items()}


def _list_demands(
    plan: HandBackPlan, sizes: Mapping[str, int], engine: Engine, staging: Path
) -> Iterator[tuple[Path, int]]:
    """Yield the additional bytes that each location needs. A named volume's old data exists twice only briefly."""
    yield staging, sum(sizes.values())
    docker_bytes = sum(sizes.values())
    for folder in plan.folders:
        old_bytes = docker_storage.measure(folder.path) if os.path.exists(folder.path) else 0
        docker_bytes += old_bytes - sizes[folder.name]
        yield Path(folder.path), max(sizes[folder.name] - old_bytes, 0)
    existing = set(docker_project.list_volume_names())
    excess = (docker_storage.measure(name) - sizes[claim] for claim, name in plan.named.items() if name in existing)
    docker_bytes += max([0, *excess])
    if engine.is_local and os.path.exists(engine.data_directory):
        yield Path(engine.data_directory), docker_bytes
    elif docker_bytes:
        warn(f"cannot check the free space of Docker's disk, which needs {size(docker_bytes)}")
