"""Predict the state in which the cluster settles if some hosts fail now and no user intervenes.

The steps run in the same order as on the leader, because they compete for the same capacity. Tasks without volumes are
replaced first, failovers follow after the fence has expired, and tasks with a long `lostAfter` come last.

Active rollouts, moves and restores can change the real outcome, and the leader may choose another suitable node.
"""

from __future__ import annotations

from collections.abc import Mapping

from cloudless.core.cluster.membership.quorum import quorum_of
from cloudless.core.monitoring.loss_report import LossReport, QuorumOutcome
from cloudless.core.monitoring.what_if.dry_run import DryRun
from cloudless.core.monitoring.what_if.failovers import apply_automatic_failovers
from cloudless.core.monitoring.what_if.loss import Loss
from cloudless.core.monitoring.what_if.name_outcomes import (
    ResolvedNames,
    list_name_outcomes,
)
from cloudless.core.monitoring.what_if.task_outcomes import (
    list_outcomes_without_quorum,
    list_task_outcomes,
    list_unavailable_workloads,
)
from cloudless.core.monitoring.what_if.volume_outcomes import list_volume_outcomes
from cloudless.core.state.cluster_view import View
from cloudless.core.state.preview_catalog import is_production

FAILOVER_DOWNTIME_S = 30.0
"""The approximate downtime of a node after which the default fence has expired."""
FINAL_DOWNTIME_S = 366 * 86_400.0
"""A downtime after which all timeouts have expired. Infinity would mean that the node was removed."""


def predict_loss(
    view: View, loss: Loss, voters: Mapping[str, bool], now_ms: int, resolved: ResolvedNames | None = None
) -> LossReport:
    """Return the effects of a loss. `voters` maps the ID of each voting coordinator to whether it is healthy."""
    quorum, run = _predict_quorum(loss, voters), DryRun(view, loss.node_ids, now_ms)
    if quorum.survives:
        run.settle(0.0)
        run.settle(FAILOVER_DOWNTIME_S)
        apply_automatic_failovers(run, loss.node_ids)
        run.settle(FAILOVER_DOWNTIME_S)
        run.settle(FINAL_DOWNTIME_S)
        tasks = list(list_task_outcomes(view, run, loss.node_ids))
    else:
        tasks = list(list_outcomes_without_quorum(view, loss.node_ids))
    tasks = [task for task in tasks if is_production(view, task.namespace)]
    return LossReport(
        node_ids=tuple(sorted(loss.node_ids)),
        coordinator_ids=tuple(sorted(loss.coordinator_ids)),
        quorum=quorum,
        tasks=tuple(sorted(tasks, key=lambda task: (task.namespace, task.workload, task.slot, task.task_id))),
        volumes=tuple(list_volume_outcomes(view, run.view, loss.node_ids, has_quorum=quorum.survives)),
        unavailable_workloads=tuple(list_unavailable_workloads(view, run, tasks)),
        names=tuple(list_name_outcomes(view, resolved or {}, loss.node_ids, has_quorum=quorum.survives)),
    )


def _predict_quorum(loss: Loss, voters: Mapping[str, bool]) -> QuorumOutcome:
    remaining = sum(is_healthy for name, is_healthy in voters.items() if name not in loss.coordinator_ids)
    required = quorum_of(len(voters))
    return QuorumOutcome(survives=remaining >= required, voters=len(voters), remaining=remaining, required=required)
