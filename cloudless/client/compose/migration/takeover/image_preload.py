"""Load a project's images on the nodes while its old containers still serve visitors."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack

from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.manifest_apply import apply_manifests
from cloudless.client.compose.pull import build_pull, has_pull_failed, wait_for_pulls
from cloudless.client.compose.service_tasks.temporary_workloads import remove_on_exit, with_unique_name
from cloudless.client.operations.artifacts.artifact_push import PushedArtifact
from cloudless.client.progress import report, warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.names import normalize_image
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.convert.placement import NODE_LABEL, select_volumes
from cloudless.core.compose.plan.manifests import Manifest, copy_manifest, list_values
from cloudless.core.model import ArtifactKind
from cloudless.errors import RolloutFailed, WaitTimeout
from cloudless.rpc.v1.workload_pb2 import ResolvedImages

_NOT_STOPPED = "the existing Docker containers have not been stopped"


def preload_images(
    invocation: Invocation,
    conversion: Conversion,
    volume_nodes: Mapping[str, str],
    uploads: Sequence[PushedArtifact],
    timeout_s: float,
) -> None:
    """Load each service's images on the node of its volumes, or else on every eligible node.

    Raises WaitTimeout, or RolloutFailed if an image fails on all of these nodes.
    """
    pulls = list(_plan_pulls(conversion, volume_nodes, uploads))
    with ExitStack() as stack:
        for service, pull in pulls:
            stack.enter_context(remove_on_exit(invocation.client, pull, invocation.hooks))
            apply_manifests(invocation.client, conversion, {service: pull}, images=ResolvedImages())
        for service, pull in pulls:
            _wait_until_loaded(invocation.client, service, pull, timeout_s)


def _plan_pulls(
    conversion: Conversion, volume_nodes: Mapping[str, str], uploads: Sequence[PushedArtifact]
) -> Iterator[tuple[str, Manifest]]:
    planned = []
    for service, manifest in conversion.manifests.items():
        spec = manifest["spec"]
        if spec.get("replicas") == 0 or "image" not in spec:
            continue
        nodes = set(select_volumes(manifest["metadata"]["name"], spec, volume_nodes).values())
        for image in (spec["image"], *list_values([manifest], "preDeploy", "image")):
            pull = build_pull(copy_manifest(manifest))
            pull["spec"].update(
                image=_pin_upload(image, uploads), imagePullPolicy=spec.get("imagePullPolicy", "IF_NOT_PRESENT")
            )
            if len(nodes) == 1:
                pull["spec"]["placement"].setdefault("nodeSelector", {})[NODE_LABEL] = min(nodes)
            if pull["spec"] not in planned:
                planned.append(pull["spec"])
                yield service, with_unique_name(pull, "pull")


def _pin_upload(image: str, uploads: Sequence[PushedArtifact]) -> str:
    """Only its digest selects a version that is still pending."""
    digests = {upload.name: upload.digest for upload in uploads if upload.kind is ArtifactKind.IMAGE}
    return f"{image}@sha256:{digest}" if (digest := digests.get(normalize_image(image))) else image


def _wait_until_loaded(client: Client, service: str, pull: Manifest, timeout_s: float) -> None:
    try:
        tasks = wait_for_pulls(client, pull, timeout_s)
    except WaitTimeout as error:
        error.hint = f"{_NOT_STOPPED}; repeat the command with a longer --wait-timeout"
        raise
    nodes = sorted(task.desired.node_id for task in tasks if not has_pull_failed(task))
    failed = filter(has_pull_failed, tasks)
    errors = [f"{service} on {task.desired.node_id}: {task.observed.message}" for task in failed]
    if errors and not nodes:
        raise RolloutFailed("\n".join(errors), hint=_NOT_STOPPED)
    for message in errors:
        warn(message)
    if nodes:
        report(f"loaded image {pull['spec']['image'].partition('@')[0]} on {', '.join(nodes)}")
