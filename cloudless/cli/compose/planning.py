"""`compose plan`: what `up` would do, found without writing, building or pushing anything."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import click

from cloudless.cli.client.methods import GET_CONFIG
from cloudless.cli.compose.applying import plan_manifests, without_lacking
from cloudless.cli.compose.converted import tell_differences
from cloudless.cli.compose.deployed import has_ended
from cloudless.cli.compose.deployment import Deployment
from cloudless.cli.compose.offer import describe_move, find_move
from cloudless.cli.compose.supplies import Values, list_lacking, list_local_images, list_outdated, read_values
from cloudless.cli.compose.up import list_orphans
from cloudless.core.keys import Kind
from cloudless.rpc.v1.secret_pb2 import GetConfigRequest
from cloudless.rpc.v1.workload_pb2 import PlannedWorkload


def plan_up(deployment: Deployment) -> tuple[list[str], Sequence[PlannedWorkload]]:
    """Return what would be done beside the apply, and the plans of that; these lack what is yet to be sent."""
    conversion, stock = deployment.conversion, deployment.stock
    tell_differences(conversion)
    values = read_values(conversion.needs)
    planned = plan_manifests(deployment.client, conversion, without_lacking(conversion, stock))
    local = list_local_images(conversion)
    unseen = [
        *(f"image {name}" for name in local if stock.has_image(name)),
        *(one.path for name, one in conversion.needs.folders.items() if name in stock.folders and not one.missing),
        *(f"secret {name}" for kind, name in values if kind is Kind.SECRET and name in stock.secrets),
    ]
    move = find_move(deployment)
    notes = [
        *(describe_move(move) if move else ()),
        *(f"warning: {one}" for one in list_lacking(conversion, stock)),
        *(f"note: {one.record.name} is no longer in the project" for one in list_orphans(deployment)),
        *([f"note: not compared, and sent if changed: {', '.join(unseen)}"] if unseen else ()),
    ]
    for note in notes:
        click.echo(note, err=True)
    return [*_list_supplies(deployment, local, values), *_list_restarts(deployment, values)], planned


def _list_supplies(deployment: Deployment, local_images: Sequence[str], values: Values) -> Iterator[str]:
    stock, folders = deployment.stock, deployment.conversion.needs.folders
    yield from (f"image {name} would be built" for name in dict.fromkeys(one.image for one in deployment.builds))
    yield from (f"image {name} would be pushed" for name in local_images if not stock.has_image(name))
    yield from (f"{one.path} would be pushed" for name, one in folders.items() if name not in stock.folders)
    for (kind, name), value in values.items():
        request = GetConfigRequest(namespace=deployment.namespace, name=name)
        if not stock.has_value(kind, name):
            yield f"{kind.value} {name} would be stored"
        elif kind is Kind.CONFIG and deployment.client.call(GET_CONFIG, request).value != value:
            yield f"config {name} would be changed, and its services restarted"


def _list_restarts(deployment: Deployment, values: Values) -> Iterator[str]:
    outdated = list_outdated(deployment.client, deployment.namespace, values)
    for service, workload in deployment.deployed.services.items():
        if service in deployment.conversion.manifests and (has_ended(workload) or workload.record.name in outdated):
            yield f"{service} would be started again"
