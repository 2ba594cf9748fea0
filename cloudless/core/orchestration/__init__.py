"""Pure planners that reconcile the running tasks with the desired state.

Each planner turns one view into a plan. The planners are level-triggered: they read the current state instead of
events, so a lost event does not lose any work. They depend on the state and on `scheduling`. No other part of the core
depends on them.

Terms, in the order in which they appear in the code::

    slot               the stable index of a replica; successive tasks run in the same slot
    Occupant           a task in a slot that should be running and has not terminated
    TaskInventory      all tasks of a workload, grouped by slot; the input for everything below
    SlotOutcome        whether a slot is finished or gets a new task, and after which backoff
    available          a task is running and has been ready for long enough (`readiness`)
    absent             a task's node is unreachable
    lost               a task's node has been unreachable for so long that the task is replaced
    generation         a version of a workload's template; an outdated task has an older generation
    rollout            the transition to a new template; its progress is stored, so that a new leader can resume it
    RolloutLimits      the steps that a rollout currently permits, and the slots that it holds back
    SlotReconciler     decides for each slot which tasks stop (`stop_planner`) and which start (`start_planner`)
    StartRequest       a task to start, with the reason
    OutgoingTask       a task that must be replaced
    Template           the specification of a new task
    DecisionStamp      the leader's term and time, which are included in every record that the leader writes
    move, successor    rebalancing starts a successor on another node before it stops the old task (`rebalance`)
    liveness           decides which nodes are reachable
    task_reaper        deletes records that are no longer needed

Start reading at `workload_planner`, which plans a workload. `status_summary` describes the status of a workload to
users.
"""

from cloudless.core.orchestration.dry_run import PredictedActions, predict_actions
from cloudless.core.orchestration.nodes.liveness import LivenessPlan, plan_liveness
from cloudless.core.orchestration.revisions import SpecChange, change_spec, find_revision, find_rollout
from cloudless.core.orchestration.status_summary import (
    Explanation,
    NodeSummary,
    WorkloadState,
    WorkloadSummary,
    explain_workload,
    find_phase,
    summarize_node,
    summarize_workload,
    task_display_state,
)
from cloudless.core.orchestration.task_reaper import plan_event_reap, plan_reap
from cloudless.core.orchestration.workload_planner import (
    OrchestrationPlan,
    WorkloadPlan,
    count_planned,
    plan_workload,
    plan_workloads,
    sort_by_priority,
)

__all__ = [
    "Explanation",
    "LivenessPlan",
    "NodeSummary",
    "OrchestrationPlan",
    "PredictedActions",
    "SpecChange",
    "WorkloadPlan",
    "WorkloadState",
    "WorkloadSummary",
    "change_spec",
    "count_planned",
    "explain_workload",
    "find_phase",
    "find_revision",
    "find_rollout",
    "plan_event_reap",
    "plan_liveness",
    "plan_reap",
    "plan_workload",
    "plan_workloads",
    "predict_actions",
    "sort_by_priority",
    "summarize_node",
    "summarize_workload",
    "task_display_state",
]
