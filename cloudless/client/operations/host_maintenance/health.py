"""Wait until the cluster is as healthy as it was before a maintenance step.

Defects that already existed are recorded in a baseline, so that an unrelated failure does not block maintenance.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from cloudless.client.operations.cluster.members import list_members
from cloudless.client.operations.nodes import list_nodes
from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.volumes.volume_lookup import list_volumes
from cloudless.client.operations.workloads.queries import list_workloads
from cloudless.client.transport.sync_client import Client
from cloudless.core.model.container import is_preview
from cloudless.core.text.qualified_names import qualified
from cloudless.rpc.v1.volume_pb2 import PersistentVolume

Baseline = Mapping[str, int]
"""The tolerated severity of the defect of each subject."""


class Defect(NamedTuple):
    """`severity` is the number of missing replicas of a workload. A transient defect is never tolerated."""

    subject: str
    message: str
    severity: int = 1
    is_transient: bool = False


def list_defects(client: Client) -> list[Defect]:
    return [*list_voter_defects(client), *list_workload_defects(client), *list_standby_defects(client)]


def list_voter_defects(client: Client) -> Iterator[Defect]:
    for member in list_members(client).members:
        if not member.learner and member.health != "healthy":
            yield Defect(f"coordinator {member.name}", f"its state is {member.health}")


def list_workload_defects(client: Client) -> Iterator[Defect]:
    for workload in list_workloads(client):
        record, summary = workload.record, workload.summary
        missing = summary.desired - summary.ready - summary.completed
        if missing > 0 and not record.deleted_at_ms and not is_preview(record.spec.container):
            subject = f"workload {qualified(record.namespace, record.name)}"
            yield Defect(subject, f"{summary.ready} of {summary.desired} tasks are ready", missing)


def list_standby_defects(client: Client) -> Iterator[Defect]:
    """Yield the standbys that are not ready, except those for which no node is available."""
    candidates = {node.id for node in list_nodes(client) if not node.spec.cordoned}
    for volume in list_volumes(client):
        standby = volume.standby
        if standby.state not in ("", "READY") and candidates - {volume.node_id}:
            is_transient = standby.state not in ("BROKEN", "PRIMARY_DOWN")
            yield Defect(name_standby(volume), standby.message or standby.state, is_transient=is_transient)


def name_standby(volume: PersistentVolume) -> str:
    return f"the standby of volume {qualified(volume.namespace, volume.name)}"


def build_baseline(defects: Iterable[Defect]) -> dict[str, int]:
    return {defect.subject: defect.severity for defect in defects if not defect.is_transient}


def describe_tolerated(defects: Iterable[Defect], baseline: Baseline) -> list[str]:
    return [
        f"{defect.subject} is already unhealthy, so the command does not wait for it: {defect.message}"
        for defect in defects
        if defect.subject in baseline
    ]


def select_new(defects: Iterable[Defect], baseline: Baseline) -> dict[str, str]:
    """Return the message of each defect that the baseline does not tolerate, by subject."""
    return {
        defect.subject: defect.message
        for defect in defects
        if defect.is_transient or defect.severity > baseline.get(defect.subject, 0)
    }


def wait_healthy(client: Client, baseline: Baseline, timeout_s: float) -> None:
    """Wait for the voters, workloads and standbys. Raises WaitTimeout."""

    def poll() -> tuple[bool, None, Mapping[str, str]]:
        defects = select_new(list_defects(client), baseline)
        return not defects, None, defects

    wait_for(poll, timeout_s, "healthy: the cluster")
