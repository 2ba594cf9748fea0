"""Find the drains, reboots and volume moves that do not finish."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problem_actions import build_action
from cloudless.core.monitoring.problems.catalog import build_problem, join_names
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified
from cloudless.core.text.quantities import format_size
from cloudless.core.volumes.moves import PROGRESS_STEP, find_active_moves, get_move
from cloudless.core.volumes.volume_lookup import is_handing_over

GRACE_MS = 15 * 60_000
SLOW_BYTES_PER_MS = 1_000


def find_stuck_drains(view: View, now_ms: int, may_see: Callable[[str], bool]) -> Iterator[ClusterProblem]:
    """A drain is not stuck while it waits for its deadline, a run or a volume move."""
    for node_id in sorted(node.id for node in view.nodes.values() if node.spec.draining and node.reachable):
        spec = view.nodes[node_id].spec
        since_ms = spec.drain_until_ms or spec.drain_since_ms
        if not since_ms or now_ms < since_ms + GRACE_MS or is_handing_over(view, node_id):
            continue
        tasks = (view.tasks[task_id] for task_id in sorted(view.tasks_on(node_id)))
        remaining = [t.desired for t in tasks if not t.ended and not t.desired.run and may_see(t.desired.namespace)]
        if not remaining:
            continue
        workloads = sorted({f"{task.namespace}/{task.workload}" for task in remaining})
        explain = build_action("workload explain", *workloads[0].split("/"))
        yield build_problem(
            "drain-stuck",
            node_id,
            f"the drain of node {node_id} has not finished: the node still runs {join_names(workloads)}",
            f"Run {explain} to see why {workloads[0]} cannot move. To cancel the drain, run "
            f"`cloudless node uncordon {node_id}`.",
            since_ms=since_ms,
            actions=[explain],
            nodes=[node_id],
            workloads=workloads,
            tasks=[task.id for task in remaining],
        )


def find_unfinished_reboots(view: View) -> Iterator[ClusterProblem]:
    for node_id in sorted(node.id for node in view.nodes.values() if node.in_planned_reboot):
        yield build_problem(
            "reboot-unfinished",
            node_id,
            f"the planned reboot of node {node_id} has not finished, so the node is still cordoned",
            "If `cloudless node reboot` is no longer running, repeat it. To cancel the reboot, run "
            f"`cloudless node uncordon {node_id}`.",
            causes=() if view.nodes[node_id].reachable else [f"node-offline/{node_id}"],
            nodes=[node_id],
        )


def find_stuck_moves(view: View, now_ms: int, may_see: Callable[[str], bool]) -> Iterator[ClusterProblem]:
    for volumes in find_active_moves(view).values():
        record, moves = volumes[0].record, [get_move(volume.record) for volume in volumes]
        copied_bytes, size_bytes = sum(move.copied_bytes for move in moves), sum(move.size_bytes for move in moves)
        # Progress is stored in steps, and an incremental move may not store any.
        assumed_bytes = size_bytes if moves[0].incremental else copied_bytes + int(PROGRESS_STEP * size_bytes)
        due_ms = moves[0].ordered_at_ms + assumed_bytes // SLOW_BYTES_PER_MS
        if now_ms < due_ms + GRACE_MS or not may_see(record.namespace):
            continue
        names = [f"{volume.record.namespace}/{volume.record.name}" for volume in volumes]
        nodes = view.nodes.get(record.node_id), view.nodes.get(moves[0].node_id)
        show = build_action("volume get", record.namespace, record.name)
        cancel = f"volume move {qualified(record.namespace, record.name)} --cancel"
        yield build_problem(
            "volume-move-stuck",
            names[0],
            f"the move of volume {join_names(names)} from {record.node_id} to {moves[0].node_id} is stuck or very "
            f"slow: {format_size(copied_bytes)} of {format_size(size_bytes)} copied",
            f"Run {show}, and check the disks and the network of both nodes. To keep the volume on {record.node_id}, "
            f"run `cloudless {f'node uncordon {record.node_id}' if moves[0].for_drain else cancel}`.",
            since_ms=due_ms,
            causes=(f"node-offline/{node.id}" for node in nodes if node is not None and not node.reachable),
            actions=[show],
            nodes=[record.node_id, moves[0].node_id],
            volumes=names,
        )
