"""Name the setting that keeps a site available during an update although it writes to volumes."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.client.compose.volume_search import search_volumes
from cloudless.client.transport.sync_client import Client
from cloudless.rpc.v1.database_check_pb2 import SearchVolumesRequest
from cloudless.rpc.v1.workload_pb2 import PlannedWorkload

_ADVICE = (
    "; to avoid the interruption, set `deploy.update_config.order: start-first` if two versions can safely use the "
    "service's data at the same time, but the data of a failed release is then never restored automatically"
)


def suggest_start_first(client: Client, namespace: str, planned: Sequence[PlannedWorkload]) -> None:
    """Extend the reason of each interruption that is caused only by volumes that are known to contain no database."""
    candidates = [workload for workload in planned if workload.interrupted and workload.stop_first_volumes]
    names = sorted({name for workload in candidates for name in workload.stop_first_volumes})
    results = search_volumes(client, namespace, [SearchVolumesRequest.Query(volume=name) for name in names])
    without_database = {name for name, result in results.items() if not result.databases and not result.is_incomplete}
    for workload in candidates:
        if without_database.issuperset(workload.stop_first_volumes):
            workload.interruption_reason += _ADVICE
