"""Predict the loss of some hosts with `cluster what-if`, cut their power, and compare the result with the report."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from cloudless.core.model import VolumeRecord
from cloudless.core.monitoring.loss_report import (
    AUTOMATIC_FAILOVER,
    LOST,
    MANUAL_FAILOVER,
    MOVES,
    STANDBY_LOST,
    VolumeOutcome,
)
from cloudless.core.monitoring.what_if.loss import Loss
from cloudless.core.monitoring.what_if.prediction import predict_loss
from tests.harness.sim.standbys.data import measure_loss_s
from tests.harness.sim.standbys.world import StandbyWorld

LOSS_TOLERANCE_S = 0.5
"""The prediction uses wall clocks, which drift."""


class LossExperiment:
    """The comparison uses the processes and the data on the hosts, and not the cluster's reports about them."""

    def __init__(self, world: StandbyWorld, node_ids: list[str]) -> None:
        self._world = world
        self._names = [name for node_id in node_ids for name in world.list_colocated(node_id)]
        self._tasks = world.list_running_tasks()
        self._volumes = {volume.name: volume for volume in world.list_volumes()}
        self._standbys = {name: world.find_standby(volume) for name, volume in self._volumes.items()}
        leader = next(life for life in world.serving() if life.leadership.leading_term)
        loss = Loss(frozenset(node_ids), frozenset(self._names) - set(node_ids))
        self.report = predict_loss(
            world.truth, loss, dict.fromkeys(world.coordinator_ids, True), leader.clock.wall_ms()
        )
        self._reliabilities = self._list_reliabilities()
        self.loses_leader = leader.id in self._names

    def cut_power(self) -> None:
        self._world.trace.note("-", f"what-if predicts {self.report}")
        self._world.power_off(self._names)

    def list_situations(self) -> Iterator[str]:
        yield from (f"what-if: task {task.outcome}" for task in self.report.tasks)
        yield from (f"what-if: volume {volume.outcome}" for volume in self.report.volumes)
        if not self.report.quorum.survives:
            yield "what-if: quorum lost"
        elif self.loses_leader:
            yield "what-if: leader lost"

    def find_difference(self) -> str:
        has_leader = any(life.process.alive and life.leadership.leading_term for life in self._world.serving())
        if has_leader != self.report.quorum.survives:
            return f"the cluster has {'a' if has_leader else 'no'} leader, but the prediction is {self.report.quorum}"
        return next(self._compare_volumes(), "") or next(self._compare_tasks(), "")

    def _compare_tasks(self) -> Iterator[str]:
        running = {(task.workload, task.slot): task for task in self._world.list_running_tasks()}
        outcomes = {outcome.task_id: outcome for outcome in self.report.tasks}
        for task in self._tasks:
            outcome, current = outcomes.get(task.id), running.get((task.workload, task.slot))
            if outcome is None:
                agrees = current is not None and current.id == task.id
            elif outcome.outcome == MOVES:
                # An earlier fault can lower a node's score after the prediction, which changes the preferred node.
                may_differ = not task.volume_ids and self._list_reliabilities() != self._reliabilities
                agrees = current is not None and (current.node_id == outcome.to_node_id or may_differ)
            else:
                agrees = current is None
            if not agrees:
                yield f"the slot of {task.id} runs on {current and current.node_id}, but the prediction is {outcome}"

    def _list_reliabilities(self) -> dict[str, float]:
        remaining = (node for node in self._world.truth.nodes.values() if node.id not in self._names)
        return {node.id: node.status.reliability for node in remaining if node.status}

    def _compare_volumes(self) -> Iterator[str]:
        outcomes = {outcome.name: outcome for outcome in self.report.volumes}
        for volume in self._world.list_volumes():
            predicted, actual = outcomes.get(volume.name), self._observe_volume(volume)
            if not _is_same_outcome(predicted, actual):
                yield f"the result is {actual}, but the prediction is {predicted}"

    def _observe_volume(self, volume: VolumeRecord) -> VolumeOutcome | None:
        world, before = self._world, self._volumes[volume.name]
        build = partial(VolumeOutcome, namespace=volume.namespace, name=volume.name)
        written = world.get_directory(before).read(world.loop.now_s)
        if volume.id != before.id:
            loss_s = measure_loss_s(written, world.get_directory(volume).periods)
            return build(outcome=AUTOMATIC_FAILOVER, to_node_id=volume.node_id, loss_s=loss_s)
        if before.node_id not in self._names:
            standby = self._standbys[volume.name]
            return build(outcome=STANDBY_LOST) if standby and standby.node_id in self._names else None
        standby = world.find_standby(volume)
        if standby is None or standby.node_id in self._names:
            return build(outcome=LOST)
        copy = world.pools[standby.node_id].captures[volume.id, standby.snapshot_id]
        return build(outcome=MANUAL_FAILOVER, to_node_id=standby.node_id, loss_s=measure_loss_s(written, copy.content))


def _is_same_outcome(predicted: VolumeOutcome | None, actual: VolumeOutcome | None) -> bool:
    """The actual loss may be smaller than predicted, because a transfer can complete after the prediction."""
    if predicted is None or actual is None:
        return predicted is actual
    is_within_loss = (actual.loss_s or 0.0) <= (predicted.loss_s or 0.0) + LOSS_TOLERANCE_S
    return (predicted.outcome, predicted.to_node_id) == (actual.outcome, actual.to_node_id) and is_within_loss
