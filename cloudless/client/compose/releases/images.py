"""Select the registry images of `compose up`, before it changes anything.

`--pull` never changes a manifest. The pull policy is part of the task template, so overriding it for one command would
replace the tasks twice: in that command, and in the next `up` without the option.
"""

from __future__ import annotations

from typing import NamedTuple

from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.pull import pull_images, resolve_images
from cloudless.client.compose.service_tasks.inspection import list_service_images
from cloudless.client.progress import report
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.errors import RolloutFailed
from cloudless.rpc.v1.workload_pb2 import ResolvedImages


class SelectedImages(NamedTuple):
    """`outdated_services` have no digest, so they must be recreated to run the image that was pulled."""

    resolved: ResolvedImages
    outdated_services: list[str]


def select_images(invocation: Invocation, prepared: PreparedProject, timeout_s: float) -> SelectedImages:
    """Raises ImageMissing if `--pull always` fails, and RolloutFailed if a service could not start with its image."""
    client, conversion, pull = invocation.client, prepared.conversion, prepared.selection.pull
    outdated = []
    if pull == "always":
        pulled = pull_images(client, conversion, timeout_s, invocation.hooks, pending=True)
        outdated = _list_outdated(invocation.client, prepared.cluster, pulled)
    manifests = conversion.manifests.values()
    response = resolve_images(client, conversion, prepared.cluster.inventory, manifests, pull, pending=True)
    if response.errors:
        hint = "no service was changed; check the image in its registry, or use `--pull missing` to pull only new tags"
        raise RolloutFailed("\n".join(response.errors), hint=hint)
    return SelectedImages(response.images, outdated)


def select_run_images(client: Client, cluster: ClusterFacts, conversion: Conversion) -> ResolvedImages:
    """Resolve only new tags, because `compose run` must not update its dependencies. Errors appear at their start."""
    return resolve_images(client, conversion, cluster.inventory, conversion.manifests.values(), "missing").images


def _list_outdated(client: Client, cluster: ClusterFacts, pulled: list[str]) -> list[str]:
    workloads = (workload for service, workload in cluster.deployed.services.items() if service in pulled)
    unpinned = [workload for workload in workloads if not workload.record.spec.registry_digest]
    images = list_service_images(client, unpinned)
    outdated = {image.service: image.name for image in images if image.details.is_outdated}
    for service, image in outdated.items():
        report(f"{service}: image {image} has changed")
    return list(outdated)
