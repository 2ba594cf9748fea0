"""The setup that `test_releases` shares with other test modules."""

import yaml

from cloudless.client.transport import rpc_catalog
from cloudless.errors import TooLarge
from cloudless.rpc.v1 import objects_pb2, release_pb2, workload_pb2
from tests.unit.cli.compose.projects import asked

HISTORY = release_pb2.ListReleasesResponse(
    project="shop",
    releases=[
        {
            "number": 2,
            "status": objects_pb2.RELEASE_STATUS_FAILED,
            "created_by": "ann",
            "reason": "web keeps crashing",
            "changes": [{"service": "web", "action": "changed", "fields": ["env"]}],
        },
        {"number": 1, "status": objects_pb2.RELEASE_STATUS_HEALTHY, "kind": objects_pb2.RELEASE_KIND_ADOPTION},
    ],
)


def answer_rollback(coordinator, **fields):
    response = release_pb2.RestoreReleaseResponse(restored_number=1, replaced_number=2, number=3, **fields)
    coordinator.answer(rpc_catalog.RESTORE_RELEASE, response)
    coordinator.answer(rpc_catalog.LIST_RELEASES, HISTORY)


def list_committed(coordinator):
    return [request for request in asked(coordinator, rpc_catalog.RESTORE_RELEASE) if not request.dry_run]


def answer_apply(coordinator, release=2, *, fits_restarts=True):
    def apply(request):
        if request.compose.restarts and not fits_restarts:
            raise TooLarge("the change has too many bytes")
        names = (manifest["metadata"]["name"] for manifest in yaml.safe_load_all(request.manifest))
        results = [
            {"namespace": "shop", "name": name, "action": "unchanged", "starts_rollout": False} for name in names
        ]
        return workload_pb2.ApplyWorkloadResponse(results=results, release=0 if request.dry_run else release)

    coordinator.answer(rpc_catalog.APPLY_WORKLOAD, apply)
