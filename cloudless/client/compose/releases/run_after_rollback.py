"""Keep `compose run` from undoing a rollback. The checkout usually still describes the failed release."""

from __future__ import annotations

from collections.abc import Collection
from itertools import compress

from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.releases.history import list_reverted_images
from cloudless.client.compose.service_startup import start_services
from cloudless.client.progress import report, warn
from cloudless.client.transport.concurrency import map_concurrently
from cloudless.client.transport.rpc_catalog import LIST_REVISIONS
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.plan.manifests import Manifest
from cloudless.core.compose_labels import ROLLED_BACK_ANNOTATION
from cloudless.core.model import WorkloadRecord
from cloudless.core.orchestration.revisions import RESTARTED, UNFINISHED
from cloudless.rpc.v1.workload_pb2 import ListRevisionsRequest


def start_rolled_back_dependencies(
    client: Client, prepared: PreparedProject, service: str, timeout_s: float
) -> list[str]:
    """Start the rolled-back dependencies as they are deployed. Return them and their own dependencies."""
    candidates = prepared.conversion.manifests.keys() - _list_requested_builds(prepared) - {service}
    services = list(_map_rolled_back(client, prepared.cluster, candidates))
    if not services:
        return []
    report(f"note: service {', '.join(services)} was rolled back, and keeps its version until the next `up`")
    return start_services(client, prepared.cluster.deployed, services, timeout_s)


def keep_restored_image(client: Client, prepared: PreparedProject, service: str, one_off: Manifest) -> None:
    """Give a one-off task the restored version of its tag. Another tag is kept, because it may contain the fix."""
    if service in _list_requested_builds(prepared):
        return
    image = one_off["spec"].get("image", "")
    rolled_back = _map_rolled_back(client, prepared.cluster, {service, *_list_image_users(prepared.cluster, image)})
    candidates = [rolled_back[service]] if service in rolled_back else rolled_back.values()
    if record := next((record for record in candidates if record.spec.image == image), None):
        one_off["metadata"]["annotations"][ROLLED_BACK_ANNOTATION] = record.name
        if one_off["spec"].get("imagePullPolicy") == "ALWAYS":
            one_off["spec"]["imagePullPolicy"] = "IF_NOT_PRESENT"
    elif service in rolled_back:
        warn(
            f"service {service} was rolled back to image {rolled_back[service].spec.image}, but this command uses "
            f"{image} from the Compose file; `cloudless exec {service}` uses the restored version"
        )


def prefetch_rollbacks(client: Client, prepared: PreparedProject, service: str) -> None:
    """Send the reads of the two functions above."""
    manifests = prepared.conversion.manifests
    image_users = _list_image_users(prepared.cluster, manifests[service]["spec"].get("image", ""))
    _map_rolled_back(client, prepared.cluster, {*manifests, *image_users})


def _list_image_users(cluster: ClusterFacts, image: str) -> list[str]:
    return [service for service, workload in cluster.observed.services.items() if workload.record.spec.image == image]


def _list_requested_builds(prepared: PreparedProject) -> set[str]:
    return {build.service for build in prepared.builds} if prepared.selection.build else set()


def _map_rolled_back(client: Client, cluster: ClusterFacts, services: Collection[str]) -> dict[str, WorkloadRecord]:
    """Return those `services` whose latest change, or latest change of the image, was a rollback."""
    reverted: set[str] = set()
    for release in reversed(cluster.history.releases):
        changed = {change.service for change in release.changes}
        reverted = reverted | changed if release.restored_number else reverted - changed
    reverted |= list_reverted_images(cluster.history, with_manual=True)
    records = {name: workload.record for name, workload in cluster.observed.services.items() if name in services}

    def is_rolled_back(service: str) -> bool:
        return service in reverted or _has_restored_template(client, records[service])

    return dict(compress(records.items(), map_concurrently(is_rolled_back, records)))


def _has_restored_template(client: Client, record: WorkloadRecord) -> bool:
    """The rollback of a single service creates no release, and after a restart only its revisions show it."""
    if record.rollback_of:
        return True
    if not record.history or record.deleted_at_ms:
        return False
    response = client.call(LIST_REVISIONS, ListRevisionsRequest(namespace=record.namespace, name=record.name))
    reasons = (revision.reason for revision in response.revisions if not revision.current)
    latest = next((reason for reason in reasons if reason != RESTARTED), "")
    return latest not in ("", UNFINISHED)
