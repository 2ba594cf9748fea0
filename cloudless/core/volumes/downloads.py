"""List the images and folders that a node downloads before it takes over tasks, and decide when a move waits for them.

A node downloads them if it has a volume's standby, if a volume is moving to it or into its pool, or if it is the
`next_node_id` of a task. The list is sent with the agent's assignments and is not stored. It gives the node access to
the same registry logins and artifacts as a task would, but not to secrets.

The node reports the results in `NodeInfo.downloads`. A move waits only for the downloads of tasks that are running,
because stopping any other task causes no downtime. A failover never waits.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from cloudless.core.model import (
    ExecutorKind,
    FailoverMode,
    ImagePullPolicy,
    SwitchKind,
    TaskSpec,
    TaskState,
    VolumeRecord,
    WorkloadRecord,
    WorkloadSpec,
)
from cloudless.core.model.storage.standby_download import DownloadReport, StandbyDownload
from cloudless.core.state.cluster_view import Task, View, find_runtime_failure, list_records
from cloudless.core.tasks.registry_digests import build_reference, get_pull_policy
from cloudless.core.volumes.names import parse_name
from cloudless.core.volumes.standby_state import find_standby, find_switch
from cloudless.core.volumes.volume_lookup import find_move
from cloudless.core.volumes.writers import list_mounting_tasks
from cloudless.core.waits import NO_WAIT, Wait, WaitReason


def map_takeovers(view: View) -> dict[str, list[VolumeRecord]]:
    """Return the volumes whose tasks each node must be ready to start."""
    takeovers: dict[str, list[VolumeRecord]] = {}
    for record in list_records(view, VolumeRecord):
        switch = find_switch(record)
        conversion = switch if switch is not None and switch.kind is SwitchKind.CONVERT else None
        for target in (find_standby(view, record), find_move(record), conversion):
            if target is not None and target.node_id:
                takeovers.setdefault(target.node_id, []).append(record)
    return takeovers


def list_standby_downloads(view: View, node_id: str) -> tuple[StandbyDownload, ...]:
    """Return the downloads of a node. During a rollout, they cover both the old and the new template."""
    downloads = list(_list_volume_downloads(view, map_takeovers(view).get(node_id, ())))
    arriving_ids = sorted(task.id for task in view.tasks.values() if task.desired.next_node_id == node_id)
    for task in (view.tasks[task_id] for task_id in arriving_ids):
        downloads += _list_replacement_downloads(view, task) if task.active else ()
    return tuple(dict.fromkeys(downloads))


def find_volume_download_wait(view: View, volumes: Sequence[VolumeRecord], node_id: str) -> Wait:
    """Return why the tasks of the volumes must keep running before they restart on a node, or ""."""
    if not any(_is_up(view, task) for task in list_mounting_tasks(view, volumes)):
        return NO_WAIT
    downloads: list[StandbyDownload] = []
    for record in _list_followers(view, volumes):
        replicas = (task for task in _list_replicas(view, record) if task.desired.node_id == volumes[0].node_id)
        if running := [task for task in replicas if _is_up(view, task)]:
            downloads += _list_workload_downloads(record, running)
    return _find_wait(view, node_id, downloads)


def find_task_download_wait(view: View, task: Task, node_id: str, generation: int) -> Wait:
    """Return why a task must keep running before a task of `generation` replaces it on a node, or ""."""
    if not _is_up(view, task):
        return NO_WAIT
    return _find_wait(view, node_id, _list_replacement_downloads(view, task, generation))


def is_standby_downloading(view: View, node_id: str) -> bool:
    """Return whether a shutdown of a node would move volumes to a node that is still downloading their images."""
    for target_id, volumes in map_takeovers(view).items():
        own = (volume for volume in volumes if volume.node_id == node_id != target_id)
        leaving = [volume for volume in own if volume.protection and volume.protection.failover is FailoverMode.AUTO]
        wait = _find_wait(view, target_id, _list_volume_downloads(view, leaving))
        if wait and not has_download_failed(wait):
            return True
    return False


def has_download_failed(wait: Wait) -> bool:
    return wait.reason is WaitReason.DOWNLOAD_FAILED


def reports_downloads(view: View, node_id: str) -> bool:
    return _find_report(view, node_id) is not None


def _find_report(view: View, node_id: str) -> DownloadReport | None:
    node = view.nodes.get(node_id)
    return node.info.downloads if node is not None and node.info is not None else None


def _find_wait(view: View, node_id: str, downloads: Iterable[StandbyDownload]) -> Wait:
    if (report := _find_report(view, node_id)) is None:
        return NO_WAIT
    missing = [download for download in downloads if download.key not in report.completed]
    for download in missing:
        if error := report.errors.get(download.key):
            return WaitReason.DOWNLOAD_FAILED.describe(f"node {node_id} cannot download {download.subject}: {error}")
    if not missing:
        return NO_WAIT
    return WaitReason.TASKS_STARTING.describe(f"node {node_id} is downloading {missing[0].subject}")


def _is_up(view: View, task: Task) -> bool:
    """Without a container runtime, the reported state may be outdated, so only a task that still serves counts."""
    if not task.wanted or task.observed is None or task.state is not TaskState.RUNNING:
        return False
    return task.observed.ready or find_runtime_failure(view, task) is None


def _list_replicas(view: View, record: WorkloadRecord) -> list[Task]:
    tasks = (view.tasks[task_id] for task_id in sorted(view.tasks_of(record.namespace, record.name)))
    return [task for task in tasks if task.active and not task.desired.run]


def _list_volume_downloads(view: View, volumes: Collection[VolumeRecord]) -> Iterator[StandbyDownload]:
    for record in _list_followers(view, volumes) if volumes else ():
        yield from _list_workload_downloads(record, _list_replicas(view, record))


def _list_workload_downloads(record: WorkloadRecord, tasks: Iterable[Task]) -> Iterator[StandbyDownload]:
    yield from _list_downloads(record.namespace, record.spec, record.task_generation)
    for task in tasks:
        yield from _list_task_downloads(task)


def _list_replacement_downloads(view: View, task: Task, generation: int | None = None) -> Iterator[StandbyDownload]:
    """Yield the downloads for a task's replacement and its sidecars. Without a generation, cover both templates."""
    namespace, name = task.desired.namespace, task.desired.workload
    if generation in (None, task.desired.task_generation):
        yield from _list_task_downloads(task)
    records = (workload.record for _, workload in sorted(view.workloads.items()) if not workload.record.deleted_at_ms)
    for record in (record for record in records if record.namespace == namespace):
        is_template = record.name == name and generation in (None, record.task_generation)
        if is_template or record.spec.container.sidecar_of.workload == name:
            yield from _list_downloads(namespace, record.spec, record.task_generation)


def _list_task_downloads(task: Task) -> Iterator[StandbyDownload]:
    return _list_downloads(task.desired.namespace, task.desired.spec, task.desired.task_generation)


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
        if volume.folder_digest and not volume.persistent:  # A persistent volume already contains its files.
            yield StandbyDownload(namespace=namespace, folder=volume.folder, digest=volume.folder_digest)
