"""Combine the problems of all objects into one list, with root causes before their consequences."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from cloudless.core.model import PublishedConsole, RunHistory, SlowdownRecord
from cloudless.core.model.node_condition import DISK_PRESSURE, INODE_PRESSURE, SHUTTING_DOWN
from cloudless.core.monitoring.cluster_problem import WARNING, ClusterProblem
from cloudless.core.monitoring.problems.address_problems import link_address_changes
from cloudless.core.monitoring.problems.artifact_problems import find_artifact_problems
from cloudless.core.monitoring.problems.backup_problems import find_backup_problems
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.monitoring.problems.closed_port_problems import find_closed_port_problems
from cloudless.core.monitoring.problems.console_problems import find_console_problems
from cloudless.core.monitoring.problems.coordinator_problems import (
    Observations,
    explain_offline_nodes,
    find_authority_problems,
    find_coordinator_problems,
    list_self_reported,
)
from cloudless.core.monitoring.problems.credential_problems import find_expiring_credentials
from cloudless.core.monitoring.problems.disk_problems import name_disk_consumers
from cloudless.core.monitoring.problems.host_failures import link_disk_failures, link_failing_routes
from cloudless.core.monitoring.problems.image_problems import find_mixed_versions
from cloudless.core.monitoring.problems.memory_problems import link_memory_shortages, name_memory_consumers
from cloudless.core.monitoring.problems.migration_problems import find_migration_problems
from cloudless.core.monitoring.problems.node_contents import ContentsIndex, NodeContents
from cloudless.core.monitoring.problems.node_problems import blocks_tasks, find_node_problems
from cloudless.core.monitoring.problems.notification_problems import find_notification_problems
from cloudless.core.monitoring.problems.open_port_problems import find_open_port_problems
from cloudless.core.monitoring.problems.recovery_problems import find_recovery_problems
from cloudless.core.monitoring.problems.release_problems import find_release_problems
from cloudless.core.monitoring.problems.restore_problems import find_restore_problems
from cloudless.core.monitoring.problems.routes.route_problems import find_route_problems
from cloudless.core.monitoring.problems.routes.zone_problems import find_zone_problems
from cloudless.core.monitoring.problems.rule_guard import UNGUARDED, RuleGuard
from cloudless.core.monitoring.problems.run_problems import find_run_problems
from cloudless.core.monitoring.problems.slow_routes.slow_problems import find_slow_route_problems
from cloudless.core.monitoring.problems.standby_problems import find_standby_problems
from cloudless.core.monitoring.problems.stuck_operations import (
    find_stuck_drains,
    find_stuck_moves,
    find_unfinished_reboots,
)
from cloudless.core.monitoring.problems.tunnel_problems import find_tunnel_problems
from cloudless.core.monitoring.problems.volume_backup_problems import find_volume_backup_problems
from cloudless.core.monitoring.problems.workload_problems import Blockers, WorkloadAnalysis
from cloudless.core.monitoring.problems.workload_scan import Ref, scan_workloads
from cloudless.core.monitoring.problems.workloads.causes import link_workload_causes
from cloudless.core.monitoring.problems.workloads.recent_releases import name_recent_releases
from cloudless.core.orchestration.revisions import find_rollout
from cloudless.core.orchestration.status_summary import stored_downtimes
from cloudless.core.orchestration.workload_planner import WorkloadPlan, count_planned, plan_workload, sort_by_priority
from cloudless.core.scheduling import FreeCapacity
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import has_compose_service
from cloudless.core.text.compose_nouns import to_compose_nouns
from cloudless.core.volumes.default_backup_selection import uses_volume_backups
from cloudless.core.volumes.volume_lookup import uses_standbys

PLANNED_TASKS_MAX = 200
"""The maximum number of tasks that are planned to find out why they have no node."""
PLANNING_COST_MAX = 20_000
"""The maximum product of planned tasks and nodes. Together, both limits keep planning at about 20 ms."""


@dataclass(frozen=True, slots=True)
class Suspects:
    """The result of `scan_workloads`, and the node problems on which it is based."""

    blockers: Blockers
    due_ms: Mapping[Ref, int]
    mixed_versions: tuple[ClusterProblem, ...] = ()


@dataclass(frozen=True, slots=True)
class WorkloadProblems:
    """The problems of all workloads.

    `unplaced` counts the unplaced tasks in `problems`. The count is complete only if `all_planned` is true.
    """

    problems: tuple[ClusterProblem, ...] = ()
    unplaced: int = 0
    all_planned: bool = True


def find_suspects(view: View, guard: RuleGuard = UNGUARDED) -> Suspects:
    """Find the workloads that may have a problem. The result is valid until the cluster state changes."""
    blockers = {
        node.id: problems
        for node in view.nodes.values()
        if (problems := list(filter(blocks_tasks, guard.run(find_node_problems, node, lambda _: NodeContents()))))
    }

    def scan() -> Iterable[tuple[Ref, int]]:
        return scan_workloads(view, blockers).items()

    return Suspects(blockers, dict(guard.run(scan)), tuple(guard.run(find_mixed_versions, view)))


def find_workload_problems(
    view: View, suspects: Suspects, now_ms: int, *, plan: bool = True, guard: RuleGuard = UNGUARDED
) -> WorkloadProblems:
    """Analyze the suspected workloads. If `plan` is false, the scheduler is not asked why tasks have no node."""
    if view.cluster is not None and view.cluster.recovering:  # All workloads wait, which is a single problem.
        return WorkloadProblems()
    refs = sort_by_priority(view, sorted(ref for ref, due_ms in suspects.due_ms.items() if due_ms <= now_ms))
    plans = _plan_within_budget(view, refs, now_ms) if plan else {}

    def analyze_workload(ref: Ref) -> Iterable[ClusterProblem]:
        analysis = WorkloadAnalysis(view, view.workloads[ref], suspects.blockers, plans.get(ref), now_ms)
        if problem := analysis.find_problem():
            yield problem

    problems = [problem for ref in refs for problem in guard.run(analyze_workload, ref)]
    problems += suspects.mixed_versions
    if view.entries_of(RunHistory):
        problems += guard.run(find_run_problems, view, suspects.blockers, now_ms)
    return WorkloadProblems(
        tuple(sorted(problems, key=lambda problem: problem.subject)),
        sum(len(workload_plan.unplaced) for workload_plan in plans.values()),
        len(plans) == len(refs),
    )


def _plan_within_budget(view: View, refs: Sequence[Ref], now_ms: int) -> dict[Ref, WorkloadPlan]:
    budget = min(PLANNED_TASKS_MAX, PLANNING_COST_MAX // max(1, len(view.nodes)))
    selected = []
    for ref in refs:
        if (tasks := max(1, count_planned(view, *ref))) <= budget:
            budget -= tasks
            selected.append(ref)
    if not selected:
        return {}
    downtimes_s = stored_downtimes(view, now_ms)
    capacity = FreeCapacity(view, downtimes_s)
    plans = {}
    for ref in selected:
        rollout = find_rollout(view, view.workloads[ref].record)
        plans[ref] = plan_workload(view, *ref, now_ms, rollout.record.term if rollout else 0, downtimes_s, capacity)
    return plans


def list_problems(
    view: View,
    observed: Observations,
    workloads: WorkloadProblems,
    now_ms: int,
    may_see: Callable[[str], bool],
    *,
    restricted: bool = False,
    guard: RuleGuard = UNGUARDED,
) -> list[ClusterProblem]:
    """Return the problems that a caller may see. Causes precede their consequences, and warnings come last.

    `restricted` means that the caller is restricted to namespaces.
    """
    contents = ContentsIndex(view, may_see)
    nodes = [
        problem
        for _, node in sorted(view.nodes.items())
        for problem in guard.run(find_node_problems, node, contents.get, restricted=restricted)
    ]
    nodes = guard.run(name_disk_consumers, view, nodes, now_ms, may_see) or nodes
    nodes = guard.run(name_memory_consumers, view, nodes, may_see) or nodes
    nodes = guard.run(explain_offline_nodes, observed, nodes) or nodes
    coordinators = [_link_to_host(p, nodes) for p in guard.run(find_coordinator_problems, view, observed, contents.get)]
    coordinators = guard.run(link_memory_shortages, view, coordinators, observed.voters, now_ms) or coordinators
    host_ids = {cause for problem in coordinators for cause in problem.causes}
    problems = [
        *(problem for problem in nodes if problem.id in host_ids),
        *coordinators,
        *(problem for problem in nodes if problem.id not in host_ids),
        *guard.run(list_self_reported, observed, [*nodes, *coordinators], restricted=restricted),
        *guard.run(find_tunnel_problems, view),
        *guard.run(find_closed_port_problems, view, may_see),
        *guard.run(find_open_port_problems, view, may_see),
        *guard.run(find_authority_problems, view, now_ms),
        *(() if restricted else guard.run(find_expiring_credentials, view, now_ms)),
        *guard.run(find_stuck_drains, view, now_ms, may_see),
        *guard.run(find_unfinished_reboots, view),
        *guard.run(find_stuck_moves, view, now_ms, may_see),
        *guard.run(find_artifact_problems, view, now_ms, may_see),
        *guard.run(find_recovery_problems, view, now_ms, restricted=restricted),
        *guard.run(find_migration_problems, view, now_ms, may_see),
        *guard.run(find_release_problems, view, may_see),
        *(problem for problem in workloads.problems if may_see(problem.subject.partition("/")[0])),
        *(() if restricted else guard.run(find_notification_problems, view)),
        *(() if restricted else guard.run(find_zone_problems, view)),
        *_find_unattributed_tasks(observed, workloads),
        *guard.run(find_backup_problems, view, observed, now_ms),
        *guard.run(_find_volume_backup_problems, view, now_ms, may_see),
    ]
    problems = guard.run(link_workload_causes, view, problems) or problems
    problems += guard.run(find_route_problems, view, problems, now_ms, may_see, observed.self_reported)
    problems = guard.run(link_failing_routes, view, problems, now_ms) or problems
    problems = guard.run(name_recent_releases, view, problems) or problems
    if view.entries_of(SlowdownRecord):
        problems += guard.run(find_slow_route_problems, view, problems, now_ms, may_see)
    if view.entries_of(PublishedConsole) and not restricted:
        problems += guard.run(find_console_problems, view, now_ms)
    if uses_standbys(view):
        problems += guard.run(find_standby_problems, view, now_ms, may_see, nodes)
    problems = guard.run(link_address_changes, problems) or problems
    problems = guard.run(link_disk_failures, problems) or problems
    problems = guard.run(_use_compose_nouns, view, problems) or problems
    return sorted(problems, key=lambda problem: problem.severity == WARNING)


def _use_compose_nouns(view: View, problems: Sequence[ClusterProblem]) -> list[ClusterProblem]:
    """A message quotes agents and planners, which do not know the kind of file. A fix must suit both kinds."""
    return [
        replace(problem, message=to_compose_nouns(problem.message)) if _is_about_services(view, problem) else problem
        for problem in problems
    ]


def _is_about_services(view: View, problem: ClusterProblem) -> bool:
    names = (name.partition("/") for name in problem.workloads)
    return bool(problem.workloads) and all(has_compose_service(view, namespace, name) for namespace, _, name in names)


def _find_volume_backup_problems(view: View, now_ms: int, may_see: Callable[[str], bool]) -> list[ClusterProblem]:
    if not uses_volume_backups(view):
        return []
    return [*find_restore_problems(view, may_see), *find_volume_backup_problems(view, now_ms, may_see)]


def _link_to_host(problem: ClusterProblem, node_problems: Sequence[ClusterProblem]) -> ClusterProblem:
    """Attribute a coordinator's failure to the node with the same ID, if that node is down or has a full disk."""
    if problem.kind not in ("coordinator-down", "coordinator-unhealthy"):
        return problem
    failures = [other for other in node_problems if other.subject == problem.subject and other.severity != WARNING]
    host = next((other for other in failures if other.kind in ("node-offline", SHUTTING_DOWN)), None)
    if host is not None and problem.kind == "coordinator-down":
        return replace(problem, causes=(host.id,), since_ms=host.since_ms)
    if disks := [other.id for other in failures if other.kind in (DISK_PRESSURE, INODE_PRESSURE)]:
        fix = f"First free up disk space on {problem.subject}, because etcd cannot run on a full disk. {problem.fix}"
        return replace(problem, causes=(*disks, *problem.causes), fix=fix)
    return problem


def select_for_namespace(problems: Sequence[ClusterProblem], namespace: str) -> list[ClusterProblem]:
    """Return the problems that affect a namespace's workloads or volumes, and their causes."""

    def is_selected(name: str) -> bool:
        return name.startswith(f"{namespace}/")

    return _select_with_causes(problems, is_selected, is_selected)


def select_for_workload(problems: Sequence[ClusterProblem], namespace: str, name: str) -> list[ClusterProblem]:
    """Return the problems that affect a workload, and their causes."""
    return _select_with_causes(problems, lambda workload: workload == f"{namespace}/{name}", lambda volume: False)


def _select_with_causes(
    problems: Sequence[ClusterProblem], selects_workload: Callable[[str], bool], selects_volume: Callable[[str], bool]
) -> list[ClusterProblem]:
    """Each problem lists the selected workloads and volumes first, because a response truncates these lists."""
    ids = {
        problem_id
        for problem in problems
        if any(map(selects_workload, problem.workloads)) or any(map(selects_volume, problem.volumes))
        for problem_id in (problem.id, problem.group, *problem.causes)
    }
    return [
        replace(
            problem,
            workloads=tuple(sorted(problem.workloads, key=selects_workload, reverse=True)),
            volumes=tuple(sorted(problem.volumes, key=selects_volume, reverse=True)),
        )
        for problem in problems
        if problem.id in ids
    ]


def _find_unattributed_tasks(observed: Observations, workloads: WorkloadProblems) -> Iterable[ClusterProblem]:
    count = observed.tasks_unplaced - workloads.unplaced
    if count > 0 and not workloads.all_planned:
        yield build_problem(
            "tasks-unplaced",
            "",
            "1 task has not been scheduled" if count == 1 else f"{count} tasks have not been scheduled",
            "Find the affected services with `cloudless workload list`, and run `cloudless workload explain` for "
            "each of them.",
        )
