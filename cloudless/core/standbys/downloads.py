"""List the images and folders that a node must download before it takes over protected volumes.

A node can take over a volume if it has the volume's standby or is the target of a planned move.

The list is sent with the agent's assignments and is not stored. It gives the node access to the same registry logins
and artifacts as a task would, but not to secrets.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from cloudless.core.model import (
    ExecutorKind,
    ImagePullPolicy,
    TaskSpec,
    VolumeRecord,
    VolumeStandby,
    WorkloadRecord,
    WorkloadSpec,
)
from cloudless.core.model.storage.standby_download import StandbyDownload
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.registry_digests import build_reference, get_pull_policy
from cloudless.core.volumes.names import parse_name
from cloudless.core.volumes.standby_state import find_standby
from cloudless.core.volumes.volume_lookup import find_move, find_volume


def map_takeovers(view: View) -> dict[str, list[VolumeRecord]]:
    """Return the protected volumes that each node must be ready to take over."""
    takeovers: dict[str, list[VolumeRecord]] = {}
    for namespace, name in sorted(view.entries_of(VolumeStandby)):
        if (stored := find_volume(view, namespace, name)) is not None:
            for target in (find_standby(view, stored.record), find_move(stored.record)):
                if target is not None and target.node_id:
                    takeovers.setdefault(target.node_id, []).append(stored.record)
    return takeovers


def list_standby_downloads(view: View, node_id: str) -> tuple[StandbyDownload, ...]:
    """Return the downloads of a node. During a rollout, they cover both the old and the new template."""
    volumes = map_takeovers(view).get(node_id)
    downloads: list[StandbyDownload] = []
    for record in _list_followers(view, volumes) if volumes else ():
        downloads += _list_downloads(record.namespace, record.spec, record.task_generation)
        for task_id in sorted(view.tasks_of(record.namespace, record.name)):
            if (task := view.tasks[task_id]).active and not task.desired.run:
                downloads += _list_downloads(record.namespace, task.desired.spec, task.desired.task_generation)
    return tuple(dict.fromkeys(downloads))


def _list_followers(view: View, volumes: Collection[VolumeRecord]) -> list[WorkloadRecord]:
    """Return the workloads that mount the volumes, the members of their placement groups, and their sidecars."""
    records = [workload.record for _, workload in sorted(view.workloads.items()) if not workload.record.deleted_at_ms]
    names = {(volume.namespace, volume.name) for volume in volumes}
    refs = {(volume.namespace, parsed.workload) for volume in volumes if (parsed := parse_name(volume.name))}
    refs |= {(r.namespace, r.name) for r in records if any((r.namespace, v.claim) in names for v in r.spec.volumes)}
    grouped = [record for record in records if record.spec.placement.group]
    groups = {(r.namespace, r.spec.placement.group) for r in grouped if (r.namespace, r.name) in refs}
    refs |= {(r.namespace, r.name) for r in grouped if (r.namespace, r.spec.placement.group) in groups}
    return [
        record
        for record in records
        if (record.namespace, record.name) in refs
        or (record.namespace, record.spec.container.sidecar_of.workload) in refs
    ]


def _list_downloads(namespace: str, spec: WorkloadSpec | TaskSpec, generation: int) -> Iterator[StandbyDownload]:
    if spec.executor is ExecutorKind.DOCKER and spec.image and not spec.container.sidecar_of.exec:
        yield StandbyDownload(
            namespace=namespace,
            image=build_reference(spec),
            digest=spec.image_digest,
            image_pull_policy=get_pull_policy(spec),
            generation=generation if get_pull_policy(spec) is ImagePullPolicy.ALWAYS else 0,
        )
    for volume in spec.volumes:
        if volume.folder_digest and not volume.persistent:  # The standby already contains a persistent volume's files.
            yield StandbyDownload(namespace=namespace, folder=volume.folder, digest=volume.folder_digest)
