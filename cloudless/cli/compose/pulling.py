"""`compose pull`: have each node that may run a service fetch its image anew.

A node fetches an image only to start a task. So each gets one that runs `true`, and none of the service's own programs.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack

import click

from cloudless.cli.client.methods import GET_ROLLOUT
from cloudless.cli.client.sync_client import Client
from cloudless.cli.compose.applying import apply_manifests
from cloudless.cli.compose.converted import Manifest
from cloudless.cli.compose.deployed import list_tasks
from cloudless.cli.compose.one_off import name_anew, removed_afterwards
from cloudless.cli.compose.supplies import Stock, list_local_images
from cloudless.cli.operations.task_orders import ENDED
from cloudless.cli.operations.waiting import wait_for
from cloudless.core.compose.convert.values import Conversion
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.errors import ImageMissing
from cloudless.rpc.v1.workload_pb2 import GetRolloutRequest, Task

_NOTHING = "true"


def pull_images(client: Client, conversion: Conversion, stock: Stock, timeout_s: float) -> None:
    """Raises ImageMissing if a node could not fetch one."""
    pulls = {service: name_anew(_build_pull(one), "pull") for service, one in _list_pulled(conversion, stock)}
    faults = []
    with ExitStack() as stack:
        for manifest in pulls.values():
            stack.enter_context(removed_afterwards(client, manifest))
        apply_manifests(client, conversion, pulls)
        for service, manifest in pulls.items():
            tasks = _wait_ended(client, manifest, timeout_s)
            faults += [f"{service} on {one.desired.node_id}: {one.observed.message}" for one in tasks if _lacks(one)]
            faults += [] if tasks else [f"{service}: no node can run it"]
            if nodes := sorted(one.desired.node_id for one in tasks if not _lacks(one)):
                click.echo(f"{service}: {manifest['spec']['image']} fetched on {', '.join(nodes)}", err=True)
    if faults:
        raise ImageMissing("\n".join(faults), hint="for a private image see `cloudless registry login`")
    if pulls:
        click.echo(
            "tasks keep the image they started with: `cloudless compose restart` gives them the new one", err=True
        )


def _list_pulled(conversion: Conversion, stock: Stock) -> Iterator[tuple[str, Manifest]]:
    built, local = {one.image for one in conversion.needs.builds.values()}, list_local_images(conversion)
    for service, manifest in conversion.manifests.items():
        image = manifest["spec"]["image"]
        if image in built:
            click.echo(f"{service} is built: `cloudless compose build --pull` fetches its base anew", err=True)
        elif manifest["spec"].get("imagePullPolicy") == "ALWAYS":
            yield service, manifest
        elif image in local or stock.has_image(image):
            cure = f"`cloudless image push -n {conversion.namespace} {image}` sends a newer one"
            cure += ", `pull_policy: always` takes the registry's"
            click.echo(f"{service} has its image from a push, not from a registry: {cure}", err=True)
        elif manifest["spec"].get("imagePullPolicy") == "NEVER":
            click.echo(f"{service} has `pull_policy: never`", err=True)
        else:
            yield service, manifest


def _build_pull(service: Manifest) -> Manifest:
    placement = service["spec"].get("placement", {})
    spec = {
        "image": service["spec"]["image"],
        "imagePullPolicy": "ALWAYS",
        "command": [_NOTHING],
        "mode": "PER_NODE",
        "restartPolicy": "NEVER",
        "resources": {"requests": {"cpu": "1m", "memory": "8Mi"}},
        "placement": {key: value for key, value in placement.items() if key not in ("antiAffinity", "spreadTopology")},
    }
    metadata = {
        **service["metadata"],
        "annotations": {**service["metadata"]["annotations"], ONE_OFF_ANNOTATION: "true"},
    }
    return {**service, "metadata": metadata, "spec": spec}


def _wait_ended(client: Client, manifest: Manifest, timeout_s: float) -> list[Task]:
    namespace, name = manifest["metadata"]["namespace"], manifest["metadata"]["name"]

    def look() -> tuple[bool, list[Task], str]:
        answer = client.call(GET_ROLLOUT, GetRolloutRequest(namespace=namespace, name=name))
        tasks = list_tasks(client, namespace, name)
        is_done = sum(one.state in ENDED for one in tasks) >= answer.workload.summary.desired
        return is_done, tasks, "; ".join((f"nodes fetch {manifest['spec']['image']}", *answer.hindrances))

    return wait_for(look, timeout_s, "fetched")


def _lacks(task: Task) -> bool:
    """Return whether the image did not come. Of one without the program the engine says so, by its name."""
    return task.state != "COMPLETED" and f'"{_NOTHING}"' not in task.observed.message
