"""`compose plan`: what `up` would do, found without writing, building or pushing anything."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

import click

from cloudless.cli.compose.applying import plan_manifests, without_lacking
from cloudless.cli.compose.comparing import list_differences
from cloudless.cli.compose.converted import tell_differences
from cloudless.cli.compose.deployed import has_ended
from cloudless.cli.compose.deployment import DOCKER_CURE, NO_DOCKER, Deployment
from cloudless.cli.compose.offer import describe_move, find_move
from cloudless.cli.compose.safeguards.replacements import check_foreign_values
from cloudless.cli.compose.safeguards.review import describe_effects
from cloudless.cli.compose.safeguards.volume_changes import find_stranded_data
from cloudless.cli.compose.supplies import list_lacking, list_outdated, read_values
from cloudless.cli.compose.up import list_orphans
from cloudless.rpc.v1.workload_pb2 import PlannedWorkload

MAY_CHANGE = "may change"
"""The action of a workload that has something which cannot be compared, and no other change."""


def plan_up(deployment: Deployment) -> tuple[list[str], Sequence[PlannedWorkload]]:
    """Return what would be done beside the apply, and the plans of that; their fields lack what is yet to be sent."""
    conversion, stock = deployment.conversion, deployment.stock
    tell_differences(conversion)
    values = check_foreign_values(deployment, read_values(conversion.needs))
    planned = plan_manifests(deployment.client, conversion, without_lacking(conversion, stock))
    move = find_move(deployment)
    notes = [
        *(describe_move(move) if move else ()),
        *([f"warning: {NO_DOCKER}: {DOCKER_CURE}"] if deployment.lacks_docker else ()),
        *(f"warning: {one}" for one in list_lacking(conversion, stock)),
        *(f"note: {one.record.name} is no longer in the project" for one in list_orphans(deployment)),
        *describe_effects(deployment),
        *(f"warning: {data}" for data in find_stranded_data(deployment)),
    ]
    for note in notes:
        click.echo(note, err=True)
    differences = list_differences(deployment, values)
    outdated = list_outdated(deployment.client, deployment.namespace, values)
    behind = [service for service, one in deployment.deployed.services.items() if one.record.name in outdated]
    sure = [service for one in differences if one.is_sure for service in one.services]
    _mark(deployment, planned, [*sure, *behind], "changed")
    _mark(deployment, planned, [service for one in differences for service in one.services], MAY_CHANGE)
    return [*(one.words for one in differences), *_list_restarts(deployment, behind)], planned


def _mark(deployment: Deployment, planned: Sequence[PlannedWorkload], services: Iterable[str], action: str) -> None:
    """Give an action to the services, and to those that restart with them, where the coordinator has seen none."""
    manifests, restarts = deployment.conversion.manifests, deployment.conversion.needs.restarts
    marked = set(services)
    for service in manifests:  # in their start order
        if not marked.isdisjoint(restarts.get(service, ())):
            marked.add(service)
    names = {one["metadata"]["name"] for service, one in manifests.items() if service in marked}
    for one in planned:
        if one.name in names and one.action == "unchanged":
            one.action = action


def _list_restarts(deployment: Deployment, behind: Collection[str]) -> Iterator[str]:
    for service, workload in deployment.deployed.services.items():
        if service in deployment.conversion.manifests and (has_ended(workload) or service in behind):
            yield f"{service} would be started again"
