"""Decide which steps of an earlier hand-back a repeated command skips."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from cloudless.client.compose.deployed_project import DeployedProject
from cloudless.client.compose.migration.hand_back.plan import HandBackPlan
from cloudless.core.compose.hand_back.record import HandBackRecord
from cloudless.core.compose.plan.project_workloads import mounts_volume
from cloudless.rpc.v1.volume_pb2 import PersistentVolume


def record_sources(
    record: HandBackRecord, deployed: DeployedProject, volumes: Mapping[str, PersistentVolume]
) -> HandBackRecord:
    """Add the values that change if a stopped service starts or a volume is replaced."""
    volume_ids = sorted((name, volume.id) for name, volume in volumes.items())
    generations = sorted((workload.record.uid, workload.record.generation) for workload in deployed.workloads)
    return replace(record, volume_ids=tuple(volume_ids), generations=tuple(generations))


def list_changed_volumes(
    record: HandBackRecord, deployed: DeployedProject, volumes: Mapping[str, PersistentVolume]
) -> set[str]:
    """Return the volumes whose data may have changed since `record_sources`."""
    changed = [
        workload
        for workload in deployed.workloads
        if (workload.record.uid, workload.record.generation) not in record.generations
    ]
    replaced = {name for name, volume in volumes.items() if (name, volume.id) not in record.volume_ids}
    return replaced | {name for name in volumes if any(mounts_volume(workload, name) for workload in changed)}


def reopen_steps(record: HandBackRecord, plan: HandBackPlan, volumes: set[str]) -> HandBackRecord:
    """Mark the steps that have used the data of `volumes` as unfinished."""
    outdated = {step for step, sources in plan.steps.items() if not volumes.isdisjoint(sources)}
    return replace(record, installed=tuple(step for step in record.installed if step not in outdated))
