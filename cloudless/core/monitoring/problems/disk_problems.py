"""Name the item that fills a node's disk, and the way to free it, in the problem that reports the disk."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from cloudless.core.model.node_condition import DISK_PRESSURE, DiskDiagnosis
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.disk_usage.items import COPY, DELETED_VOLUME, TEMPORARY, UsageItem, describe_item
from cloudless.core.monitoring.disk_usage.measurements import Measurement, Usage
from cloudless.core.orchestration.pressure_rules import describe_full_disk, find_disk_diagnosis
from cloudless.core.state.cluster_view import View
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.folder_names import describe_volume_name
from cloudless.core.text.quantities import format_size

_NAMED_TITLES: dict[str, str] = {
    Usage.VOLUME: "volume {}",
    COPY: "an earlier copy of volume {}",
    DELETED_VOLUME: "the deleted volume {}",
    Usage.CONTAINER: "the container of {}",
}
_TITLES: dict[str, str] = {
    Usage.SNAPSHOTS: "the data of standbys and snapshots",
    Usage.RESTORE_POINTS: "the data of restore points",
    Usage.POOL_SPACE: "the unused part of the volume pool",
    Usage.PUSHED: "the store of pushed images and folders",
    Usage.STORED_BACKUPS: "the store of backups",
    Usage.WAL: "the received write-ahead log",
    Usage.LOGS: "the log data",
    Usage.DOCKER_VOLUMES: "the data in Docker's own volumes",
    Usage.DOCKER_IMAGES: "Docker's image store",
    TEMPORARY: "the temporary data of a transfer or backup",
}


def name_disk_consumers(
    view: View, problems: Sequence[ClusterProblem], now_ms: int, may_see: Callable[[str], bool]
) -> Iterator[ClusterProblem]:
    for problem in problems:
        node = view.nodes.get(problem.subject) if problem.kind == DISK_PRESSURE else None
        diagnosis = find_disk_diagnosis(node) if node is not None else None
        if node is None or diagnosis is None or not diagnosis.kind:
            yield problem
            continue
        measured = Measurement(diagnosis.kind, diagnosis.subject, diagnosis.size_bytes)
        item = describe_item(view, node, measured, now_ms)
        is_visible = item.kind not in _NAMED_TITLES or may_see(item.name.partition("/")[0])
        yield _add_item(problem, item, diagnosis) if is_visible else problem


def advise_on_failed_backup(view: View, check_target: str) -> str:
    """Return the fix for a failed backup of the cluster state, which the leader prepares on its own disk."""
    full_ids = [node_id for node_id, node in sorted(view.nodes.items()) if describe_full_disk(node)]
    if not full_ids:
        return check_target
    return (
        f"A backup needs temporary space on the leader's host, and the disk of node {', '.join(full_ids)} is full. "
        "Run `cloudless node top --disk` to see how to free it. Check the backup target if the next attempt fails too."
    )


def _add_item(problem: ClusterProblem, item: UsageItem, diagnosis: DiskDiagnosis) -> ClusterProblem:
    if diagnosis.growth_bytes_per_s:
        size = f" to {format_size(item.size_bytes)}" if item.size_bytes else ""
        cause = f"{_get_title(item)} has grown by {_format_rate(diagnosis.growth_bytes_per_s)}{size}"
    else:
        cause = f"the largest item is {_get_title(item)} ({format_size(item.size_bytes)})"
    fix = problem.fix
    if item.kind == Usage.CONTAINER and not item.remedy.startswith("("):
        restart = f"`cloudless workload restart {item.name}`"
        fix = f"To delete the files that {item.name} has written outside its volumes, run {restart}. {fix}"
    return replace(problem, message=escape_controls(f"{problem.message}; {cause}"), fix=escape_controls(fix))


def _get_title(item: UsageItem) -> str:
    if item.kind not in _NAMED_TITLES:
        return _TITLES.get(item.kind, "the other data on the host")
    name = item.name if item.kind == Usage.CONTAINER else describe_volume_name(item.name)
    return _NAMED_TITLES[item.kind].format(name)


def _format_rate(bytes_per_s: int) -> str:
    unit, unit_s = ("minute", 60) if bytes_per_s >= 1_000_000 else ("hour", 3600)
    return f"{format_size(bytes_per_s * unit_s)} per {unit}"
