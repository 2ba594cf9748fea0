"""Select the registry images of `compose up`, before it changes anything.

`--pull` never changes a manifest. The pull policy is part of the task template, so overriding it for one command would
replace the tasks twice: in that command, and in the next `up` without the option.
"""

from __future__ import annotations

from typing import NamedTuple

from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.pull import pull_images, resolve_images
from cloudless.client.compose.service_tasks.inspection import list_service_images
from cloudless.client.progress import report, warn
from cloudless.core import feature_gates
from cloudless.errors import RolloutFailed
from cloudless.rpc.v1.workload_pb2 import ResolvedImages

_PULL_POLICIES = {"missing": "IF_NOT_PRESENT", "never": "NEVER"}


class SelectedImages(NamedTuple):
    """`outdated_services` have no digest, so they must be recreated to run the image that was pulled."""

    resolved: ResolvedImages | None
    outdated_services: list[str]


def select_images(deployment: Deployment, timeout_s: float) -> SelectedImages:
    """Raises ImageMissing if `--pull always` fails, and RolloutFailed if a service could not start with its image."""
    client, conversion, pull = deployment.client, deployment.conversion, deployment.selection.pull
    outdated, pending = [], deployment.supports(feature_gates.PENDING_UPLOADS)
    if pull == "always":
        pulled = pull_images(client, conversion, timeout_s, deployment.hooks, pending=pending)
        outdated = _list_outdated(deployment, pulled)
    if not deployment.supports(feature_gates.REGISTRY_DIGESTS):
        _warn_about_pull_policies(deployment)
        return SelectedImages(None, outdated)
    is_recorded = pull == "always" and not pending
    manifests = conversion.manifests.values()
    response = resolve_images(
        client, conversion, deployment.inventory, manifests, "missing" if is_recorded else pull, pending=pending
    )
    if response.errors:
        hint = "no service was changed; check the image in its registry, or use `--pull missing` to pull only new tags"
        raise RolloutFailed("\n".join(response.errors), hint=hint)
    return SelectedImages(response.images, outdated)


def select_run_images(deployment: Deployment) -> ResolvedImages | None:
    """Resolve only new tags, because `compose run` must not update its dependencies. Errors appear at their start."""
    if not deployment.supports(feature_gates.REGISTRY_DIGESTS):
        return None
    conversion = deployment.conversion
    return resolve_images(
        deployment.client, conversion, deployment.inventory, conversion.manifests.values(), "missing"
    ).images


def _list_outdated(deployment: Deployment, pulled: list[str]) -> list[str]:
    workloads = (workload for service, workload in deployment.deployed.services.items() if service in pulled)
    unpinned = [workload for workload in workloads if not workload.record.spec.registry_digest]
    images = list_service_images(deployment.client, unpinned)
    outdated = {image.service: image.name for image in images if image.details.is_outdated}
    for service, image in outdated.items():
        report(f"{service}: image {image} has changed")
    return list(outdated)


def _warn_about_pull_policies(deployment: Deployment) -> None:
    """Warn about the services whose pull policy differs from `--pull missing` or `--pull never`."""
    value, conversion = deployment.selection.pull, deployment.conversion
    if value not in _PULL_POLICIES:
        return
    services = [
        service
        for service, manifest in conversion.manifests.items()
        if service not in conversion.prerequisites.builds
        and "image" in manifest["spec"]
        and manifest["spec"].get("imagePullPolicy", "IF_NOT_PRESENT") != _PULL_POLICIES[value]
    ]
    if services:
        warn(
            f"`--pull {value}` has no effect on service {', '.join(services)}, because nodes apply the service's pull "
            f"policy whenever a task starts; set `pull_policy: {value}` in the Compose file instead"
        )
