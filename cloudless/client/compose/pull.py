"""Implement `compose pull`, which pulls each service's image on every node that can run the service.

A node pulls an image only when it starts a task. Each node therefore gets a task that runs `true` instead of the
service's own command. The cluster records the digests for the next `up`, `restart` or `start`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import ExitStack

from cloudless.client.compose.deployed_project import list_tasks
from cloudless.client.compose.hooks import Hooks
from cloudless.client.compose.manifest_apply import apply_manifests
from cloudless.client.compose.manifest_text import dump_manifests
from cloudless.client.compose.project_resources import list_local_images, read_inventory
from cloudless.client.compose.service_tasks.temporary_workloads import remove_on_exit, with_unique_name
from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.tasks.queries import TERMINAL_STATES
from cloudless.client.progress import report, warn
from cloudless.client.transport.rpc_catalog import GET_ROLLOUT, RESOLVE_IMAGES
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.plan.inventory import Inventory
from cloudless.core.compose.plan.manifests import Manifest, list_values
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.errors import ImageMissing
from cloudless.rpc.v1.workload_pb2 import (
    GetRolloutRequest,
    ResolvedImages,
    ResolveImagesRequest,
    ResolveImagesResponse,
    Task,
)

RESOLVE_TIMEOUT_S = 90.0
_NOOP_COMMAND = "true"
_IMAGE_FIELDS = ("image", "imagePullPolicy", "replicas")
_SERVICE_ONLY_PLACEMENT = ("antiAffinity", "spreadTopology", "group")


def pull_images(
    client: Client,
    conversion: Conversion,
    timeout_s: float,
    hooks: Hooks,
    *,
    is_preview: bool = False,
    pending: bool = False,
) -> list[str]:
    """Pull the services' images on all eligible nodes, and return the services whose image was pulled.

    Raises ImageMissing if a node cannot pull an image. A preview pulls on one node, because it has one replica.
    """
    inventory = read_inventory(client, conversion.namespace)
    services = dict(_list_services_to_pull(conversion, inventory))
    lookups = list(map(_select_image_fields, services.values()))
    # The lookup fails quickly during an outage, whereas a task would retry.
    resolved = resolve_images(client, conversion, inventory, lookups, "always", pending=pending)
    pulls = {
        service: with_unique_name(build_pull(manifest), "pull")
        for service, manifest in services.items()
        if manifest["metadata"]["name"] not in resolved.failed_workloads
    }
    for manifest in pulls.values() if is_preview else ():
        del manifest["spec"]["mode"]
    errors = list(resolved.errors)
    with ExitStack() as stack:
        for manifest in pulls.values():
            stack.enter_context(remove_on_exit(client, manifest, hooks))
        apply_manifests(client, conversion, pulls, images=ResolvedImages())
        for service, manifest in pulls.items():
            tasks = wait_for_pulls(client, manifest, timeout_s)
            errors += [
                f"{service} on {task.desired.node_id}: {task.observed.message}"
                for task in tasks
                if has_pull_failed(task)
            ]
            errors += [] if tasks else [f"no node can run service {service}"]
            if nodes := sorted(task.desired.node_id for task in tasks if not has_pull_failed(task)):
                report(f"{service}: pulled {manifest['spec']['image']} on {', '.join(nodes)}")
    if errors:
        raise ImageMissing(
            "\n".join(errors),
            hint="check that the nodes can reach the registry; "
            "if the image is private, log in with `cloudless registry login`",
        )
    return list(pulls)


def resolve_images(
    client: Client,
    conversion: Conversion,
    inventory: Inventory,
    manifests: Collection[Manifest],
    pull: str,
    *,
    dry_run: bool = False,
    pending: bool = False,
) -> ResolveImagesResponse:
    """Let the cluster look up the digests of registry images, and report its warnings. `pull` is as in `up --pull`."""
    if not manifests:
        return ResolveImagesResponse()
    pushed = [
        *(build.image for build in conversion.prerequisites.builds.values()),
        *list_local_images(conversion, inventory),
    ]
    images = {manifest["spec"].get("image") for manifest in manifests}
    if pull == "policy" and images.union(list_values(manifests, "preDeploy", "image")).issubset(pushed):
        return ResolveImagesResponse()
    request = ResolveImagesRequest(
        manifest=dump_manifests(manifests), pull=pull, skipped_images=pushed, dry_run=dry_run, pending=pending
    )
    response = client.call(RESOLVE_IMAGES, request, timeout_s=RESOLVE_TIMEOUT_S)
    for warning in response.warnings:
        warn(warning)
    return response


def _select_image_fields(service: Manifest) -> Manifest:
    """Omit the fields that a lookup does not need, because `compose pull` does not validate them."""
    spec = {key: value for key, value in service["spec"].items() if key in _IMAGE_FIELDS}
    steps = [{"image": step["image"]} for step in service["spec"].get("preDeploy", ()) if step.get("image")]
    return {**service, "spec": {**spec, "placement": _select_node_rules(service), "preDeploy": steps}}


def _select_node_rules(service: Manifest) -> dict[str, object]:
    placement = service["spec"].get("placement", {})
    return {key: value for key, value in placement.items() if key not in _SERVICE_ONLY_PLACEMENT}


def _list_services_to_pull(conversion: Conversion, inventory: Inventory) -> Iterator[tuple[str, Manifest]]:
    built, local = (
        {build.image for build in conversion.prerequisites.builds.values()},
        list_local_images(conversion, inventory),
    )
    for service, manifest in conversion.manifests.items():
        image = manifest["spec"]["image"]
        if image in built:
            report(f"{service} is built from source; run `cloudless compose build --pull` to update its base image")
        elif manifest["spec"].get("imagePullPolicy") == "ALWAYS":
            yield service, manifest
        elif image in local or inventory.has_image(image):
            hint = f"run `cloudless image push -n {conversion.namespace} {image}` to push a newer version"
            hint += "; to pull the image from its registry instead, set `pull_policy: always` in the Compose file"
            report(
                f"service {service} uses an image that was pushed to the cluster, not pulled from a registry; {hint}"
            )
        elif manifest["spec"].get("imagePullPolicy") == "NEVER":
            report(f"{service} has `pull_policy: never`")
        else:
            yield service, manifest


def build_pull(service: Manifest) -> Manifest:
    spec = {
        "image": service["spec"]["image"],
        "imagePullPolicy": "ALWAYS",
        "command": [_NOOP_COMMAND],
        "mode": "PER_NODE",
        "restartPolicy": "NEVER",
        "resources": {"requests": {"cpu": "1m", "memory": "8Mi"}},
        "placement": _select_node_rules(service),
    }
    metadata = {
        **service["metadata"],
        "annotations": {**service["metadata"]["annotations"], ONE_OFF_ANNOTATION: "true"},
    }
    return {**service, "metadata": metadata, "spec": spec}


def wait_for_pulls(client: Client, manifest: Manifest, timeout_s: float) -> list[Task]:
    namespace, name = manifest["metadata"]["namespace"], manifest["metadata"]["name"]

    def poll() -> tuple[bool, list[Task], str]:
        response = client.call(GET_ROLLOUT, GetRolloutRequest(namespace=namespace, name=name))
        tasks = list_tasks(client, namespace, name)
        is_done = sum(task.state in TERMINAL_STATES for task in tasks) >= response.workload.summary.desired
        # A temporary task that has started has its image, and its warnings about data do not concern the service.
        warnings = tuple(filter(None, (task.observed.message for task in tasks if task.observed.started_at_ms)))
        reasons = (reason for reason in response.hindrances if not reason.endswith(warnings))
        return is_done, tasks, "; ".join((f"nodes are pulling {manifest['spec']['image']}", *reasons))

    return wait_for(poll, timeout_s, "fetched")


def has_pull_failed(task: Task) -> bool:
    """Return whether a task that `compose pull` started has failed to pull its image.

    If the image was pulled but does not contain `true`, either the container's init process exits with an error, or
    Docker's error message mentions that command.
    """
    has_started = task.state == "COMPLETED" or task.observed.started_at_ms > 0
    return not has_started and f'"{_NOOP_COMMAND}"' not in task.observed.message
