"""Injected bugs in fences, failovers, planned moves and what-if predictions."""

from __future__ import annotations

from tests.harness.sim.options import Standbys
from tests.simulation.mutation import Mutation, Patch

_FENCING = "cloudless.core.volumes.volume_fencing"
_MONITOR = "cloudless.agent.coordinators.fence_monitor:FenceMonitor"
_STANDBYS = "cloudless.core.standbys"
_LEADER = "cloudless.coordinator.standbys"
_WHAT_IF = "cloudless.core.monitoring.what_if"


def _bug(name: str, checker: str, outage: str, *patches: Patch, commands: tuple[str, ...] = ()) -> Mutation:
    options = Standbys(outage=outage, commands=commands)
    return Mutation(f"standbys: {name}", patches, (checker,), seeds_max=100, standbys=options)


STANDBY_BUGS = (
    _bug(
        "the leader does not wait for the fence",
        "OneWriter",
        "partition",
        Patch(f"{_FENCING}:fence_duration_s", "(1 + DRIFT)", "0"),
    ),
    _bug(
        "the leader does not wait for the cutoff",
        "OneWriter",
        "disk-errors",
        Patch("cloudless.core.volumes.writers:classify_writer", "task.is_cut_off", "not task.wanted"),
    ),
    _bug(
        "the watchdog receives no deadlines",
        "OneWriter",
        "freeze-runtime",
        Patch(f"{_MONITOR}._update_watchdog", "self._send_deadlines(enforced)", "self._send_deadlines([])"),
    ),
    _bug(
        "the leader does not wait after a site-wide power cut",
        "NewestPromoted",
        "site-power-cut",
        Patch(f"{_FENCING}:_find_timed_wait", "QUORUM_LOSS_WAIT_S - outage.quorum_age_s", "0.0"),
    ),
    _bug(
        "the oldest snapshot is promoted",
        "NewestPromoted",
        "power-cut",
        Patch(f"{_STANDBYS}.snapshot_cleanup:_is_superseded", "snapshot.id < standby.snapshot_id", "False"),
        Patch(
            f"{_LEADER}.switch_runner:SwitchRunner._call_agent",
            "switch.snapshot_id, directory)\n            return",
            "min(snapshot.id for snapshot in await storage.list_snapshots(disk)), directory)\n            return",
        ),
    ),
    _bug(
        "the lag limit is ignored",
        "LossBounded",
        "lag-then-partition",
        Patch(f"{_STANDBYS}.failover:find_automatic_obstacle", "lag_s > protection.max_lag_s", "False"),
    ),
    _bug(
        "the lag stays constant after the writers have resumed",
        "LossBounded",
        "shutdown",
        Patch(
            f"{_STANDBYS}.writer_stops:_find_valid_stop",
            "attempts is not None and set(attempts) <= set(stop.attempts)",
            "True",
        ),
    ),
    _bug(
        "the recorded snapshot is pruned",
        "CopiesKept",
        "none",
        Patch(f"{_STANDBYS}.snapshot_cleanup:_is_superseded", "< standby.snapshot_id", "<= standby.snapshot_id"),
    ),
    _bug(
        "the primary deletes the base of the next standby",
        "BasesReused",
        "shutdown",
        Patch(f"{_STANDBYS}.base_snapshots:list_base_volume_ids", "record.node_id == primary_id", "False"),
    ),
    _bug(
        "the volumes of a group are captured separately",
        "SwitchesExact",
        "power-cut",
        Patch(
            f"{_LEADER}.cycle:Cycle._copy",
            "await storage.capture(self._source, snapshots)",
            "for snapshot in snapshots: await storage.capture(self._source, [snapshot])",
        ),
    ),
    _bug(
        "a move takes its final snapshot while tasks run",
        "SwitchesExact",
        "none",
        Patch(f"{_LEADER}.move_runner:MoveRunner._start_copy", "list_group_tasks(context.view, group)", "False"),
        Patch(f"{_LEADER}.move_copy:MoveCopy._copy_final", "final=True", "final=False"),
        Patch(
            f"{_STANDBYS}.incremental_moves:plan_move_end",
            "if arrived:",
            "if arrived and not list_group_tasks(view, group):",
        ),
        commands=("move", "drain"),
    ),
    _bug(
        "what-if ignores the loss of coordinators",
        "WhatIfAgrees",
        "none",
        Patch(f"{_WHAT_IF}.prediction:_predict_quorum", "name not in loss.coordinator_ids", "True"),
    ),
    _bug(
        "what-if understates the data loss",
        "WhatIfAgrees",
        "none",
        Patch(f"{_WHAT_IF}.failovers:measure_loss_s", "/ 1000", "/ 10_000"),
    ),
    _bug(
        "what-if ignores that fenced tasks need the quorum",
        "WhatIfAgrees",
        "none",
        Patch(f"{_WHAT_IF}.task_outcomes:list_outcomes_without_quorum", "task.fence is not None or ", ""),
    ),
)
