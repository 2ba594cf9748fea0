"""Check and follow the releases that `compose start` and `restart` create when they deploy a new image."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial

from cloudless.client.compose.deployed_project import DeployedProject, list_tasks, list_volumes
from cloudless.client.compose.identity.target import NamespaceRead
from cloudless.client.compose.image_platforms import require_runnable_pushes
from cloudless.client.compose.observation import to_observed_project
from cloudless.client.compose.project_resources import list_stored
from cloudless.client.compose.pull import RESOLVE_TIMEOUT_S
from cloudless.client.compose.releases.history import list_releases
from cloudless.client.compose.releases.release_wait import ReleaseWait
from cloudless.client.compose.safeguards.database_changes import request_database_check
from cloudless.client.compose.safeguards.risk_review import RiskReview
from cloudless.client.operations.artifacts.artifact_push import list_pushed
from cloudless.client.operations.workloads.risks import read_risk
from cloudless.client.progress import report, warn
from cloudless.client.transport.concurrency import map_concurrently
from cloudless.client.transport.rpc_catalog import GET_WORKLOAD, LIST_NODES, RESOLVE_IMAGES
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.plan.steps import StartupPlan
from cloudless.core.compose.safeguards.risk import Risk
from cloudless.core.keys import Kind
from cloudless.errors import RolloutFailed
from cloudless.rpc.v1.database_check_pb2 import CheckDatabasesRequest
from cloudless.rpc.v1.node_pb2 import ListNodesRequest
from cloudless.rpc.v1.objects_pb2 import IMAGE_PULL_POLICY_ALWAYS, WorkloadRecord
from cloudless.rpc.v1.workload_pb2 import GetWorkloadRequest, ResolveImagesRequest

RELEASE_READS: tuple[NamespaceRead, ...] = (
    list_tasks,
    list_volumes,
    list_pushed,
    list_releases,
    partial(list_stored, kind=Kind.SECRET),
    partial(list_stored, kind=Kind.CONFIG),
    lambda client, _: client.call(LIST_NODES, ListNodesRequest()),
)
"""The reads of `follow_releases` that depend only on the namespace, so that they can be prefetched."""


@contextmanager
def follow_releases(
    client: Client, deployed: DeployedProject, services: Sequence[str], review: RiskReview, timeout_s: float
) -> Iterator[None]:
    """Raise RolloutFailed if a pushed image fits no node, or if a release from the `with` block is rolled back."""
    require_runnable_pushes(client, deployed.namespace, services or deployed.services)
    records = [workload.record for name, workload in deployed.services.items() if not services or name in services]
    _pull_tags(client, records)
    review.confirm(_find_database_risks(client, records))
    previous = max((release.number for release in list_releases(client, deployed.namespace)), default=0)
    try:
        yield
    except RolloutFailed:
        _wait_for_release(client, deployed, previous, timeout_s)
        raise
    _wait_for_release(client, deployed, previous, timeout_s)


def _find_database_risks(client: Client, records: Sequence[WorkloadRecord]) -> list[Risk]:
    """Check the newest pushed or pulled image of each service against its data."""
    if not (manifests := _fetch_manifests(client, records)):
        return []
    response = request_database_check(client, CheckDatabasesRequest(manifest=manifests, pull="missing"))
    return list(map(read_risk, response.risks))


def _is_always_pulled(record: WorkloadRecord) -> bool:
    return bool(record.spec.registry_digest) and record.spec.image_pull_policy == IMAGE_PULL_POLICY_ALWAYS


def _fetch_manifests(client: Client, records: Iterable[WorkloadRecord]) -> str:
    requests = (
        GetWorkloadRequest(namespace=record.namespace, name=record.name, with_manifest=True) for record in records
    )
    return "---\n".join(
        response.manifest for response in map_concurrently(partial(client.call, GET_WORKLOAD), requests)
    )


def _pull_tags(client: Client, records: Sequence[WorkloadRecord]) -> None:
    """Pull for the services with `pull_policy: always`. During a registry outage, they start with their old image."""
    if manifests := _fetch_manifests(client, filter(_is_always_pulled, records)):
        request = ResolveImagesRequest(manifest=manifests, pull="start")
        response = client.call(RESOLVE_IMAGES, request, timeout_s=RESOLVE_TIMEOUT_S)
        for message in (*(f"{error}; the current image is kept" for error in response.errors), *response.warnings):
            warn(message)


def _wait_for_release(client: Client, deployed: DeployedProject, previous: int, timeout_s: float) -> None:
    """`start` can create several releases. The newest release also monitors the unfinished services of the others."""
    releases = list_releases(client, deployed.namespace)
    if numbers := [release.number for release in releases if release.number > previous and not release.restored_number]:
        report(f"created release {numbers[0]}")
        wait = ReleaseWait(client, deployed.namespace, numbers[0], timeout_s)
        if wait.is_monitored():
            wait.run(to_observed_project(deployed), StartupPlan())
