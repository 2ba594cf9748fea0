"""Detect a local Docker Compose project and offer to migrate it to the cluster.

A takeover is offered if the project is not deployed yet, or if Docker has a volume that the cluster does not have. It
is offered only once, unless the old containers are running again after a takeover.
"""

from __future__ import annotations

from collections.abc import Iterator

import click

from cloudless.cli.compose.anonymous_volume_takeover import list_uncopyable_volumes, plan_anonymous_data
from cloudless.cli.compose.docker_takeover import Takeover
from cloudless.cli.compose.takeover_after_hand_back import (
    add_replacement,
    choose_local_data,
    find_handed_back_project,
    require_no_partial_folder,
)
from cloudless.cli.options import confirmation
from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.hand_back.stored_record import find_hand_back
from cloudless.client.compose.hand_back.volume_replacement import VolumeReplacement
from cloudless.client.compose.local_docker import docker_project
from cloudless.client.compose.safeguards.local_docker_data import (
    LocalProject,
    confirm_unreadable_docker,
    find_local_project,
)
from cloudless.core.compose.hand_back.record import HandBackRecord
from cloudless.core.compose.plan.conversion import select_services
from cloudless.core.compose.plan.manifests import list_values
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.errors import Conflict, UserError


def find_takeover(deployment: Deployment, *, again: bool = False) -> Takeover | None:
    """Find the local Docker containers and volumes that can be migrated to the cluster. Return None if there is nothing
    to migrate or the user has already decided.

    If `again` is true, earlier decisions are ignored.
    """
    local = find_local_project(deployment, again=again)
    return None if local is None else _build_takeover(deployment, local)


def _build_takeover(deployment: Deployment, local: LocalProject) -> Takeover:
    order = {
        service: position for position, service in enumerate(select_services(deployment.full_conversion, ()).manifests)
    }
    containers = sorted(local.containers, key=lambda container: order.get(container.service, len(order)))
    anonymous = plan_anonymous_data(deployment, containers, local.volumes)
    return Takeover(
        deployment=deployment,
        containers=containers,
        volumes=local.volumes,
        existing_volumes=local.existing_volumes,
        decided_claims=local.decided_claims,
        anonymous=anonymous,
    )


def decide_takeover(deployment: Deployment, take_over: bool | None) -> Takeover | None:
    """Ask the user whether to migrate the local Docker Compose project to the cluster. Return the resulting takeover
    plan.

    Raises UserError if a decision is needed and there is no terminal for a prompt.
    """
    if (record := find_hand_back(deployment)) is not None:
        return _decide_after_hand_back(deployment, record, take_over)
    if take_over is None:
        confirm_unreadable_docker(deployment)
    takeover = find_takeover(deployment, again=bool(take_over))
    if takeover is None or take_over is False:
        return takeover
    for line in describe_takeover(takeover):
        click.echo(line, err=True)
    if take_over is None and not confirmation.is_interactive():
        raise build_undecided_error(takeover)
    question = (
        "Stop the project's Docker containers and copy their data to the cluster (otherwise, new volumes start empty)?"
    )
    takeover.is_accepted = take_over or confirmation.offer(question, default=None)
    if takeover.is_accepted:
        _require_no_earlier_copy(takeover)
        _confirm_uncopyable_volumes(takeover)
    return takeover


def _decide_after_hand_back(deployment: Deployment, record: HandBackRecord, take_over: bool | None) -> Takeover:
    if not choose_local_data(deployment, record, take_over):
        require_no_partial_folder(deployment, record)
        since = "the unfinished takeover" if record.is_imported else "the hand-back"
        click.echo(f"warning: the project continues without any changes in {record.location} since {since}", err=True)
        replacement = VolumeReplacement(deployment, record)
        return Takeover(deployment=deployment, containers=[], volumes={}, existing_volumes={}, replacement=replacement)
    takeover = add_replacement(_build_takeover(deployment, find_handed_back_project(deployment, record)), record)
    takeover.is_accepted = True
    for line in describe_takeover(takeover):
        click.echo(line, err=True)
    if unchanged := ", ".join(takeover.existing_volumes):
        click.echo(f"warning: volume {unchanged} keeps the cluster's data, because Docker has no data for it", err=True)
    _confirm_uncopyable_volumes(takeover)
    return takeover


def describe_takeover(takeover: Takeover) -> Iterator[str]:
    running = ", ".join(container.name for container in takeover.containers if container.is_running)
    name = takeover.deployment.project.name
    state = f"is running project {name}: {running}" if running else f"has previously run project {name}"
    yield f"Docker on this machine {state}"
    if takeover.volumes:
        yield f"  volumes to take over: {', '.join(takeover.volumes.values())}"
    for data in takeover.anonymous:
        if data.volume and data.volume not in takeover.existing_volumes:
            yield (
                f"  the anonymous volume at {data.path} in container {data.container.name} will be copied to the "
                "cluster"
            )
    copied = {source for sources in takeover.map_sources().values() for source in sources.values()}
    for container in takeover.containers:
        for path, volume in container.anonymous:
            if volume not in copied and docker_project.contains_data(container, path):
                yield (
                    f"  the data at {path} in container {container.name} will not be copied; it is in "
                    f"anonymous volume {volume}"
                )
                yield f"    to copy this data, mount a new named volume at {path} in the Compose file"


def build_undecided_error(takeover: Takeover) -> UserError:
    return UserError(
        f"Docker on this machine has data for project {takeover.deployment.project.name}; choose whether to copy the "
        "data to the cluster",
        hint="run `cloudless compose up --take-over` to stop the Docker containers and copy their volumes, or "
        "use --no-take-over to leave them unchanged and start with empty volumes",
    )


def _require_no_earlier_copy(takeover: Takeover) -> None:
    deployment = takeover.deployment
    claims = (
        []
        if deployment.deployed.services
        else list_values(deployment.full_conversion.manifests.values(), "volumes", "claim")
    )
    volumes = dict.fromkeys((*claims, *(data.volume for data in takeover.anonymous)))
    if earlier := [volume for volume in volumes if volume in takeover.existing_volumes]:
        delete = (
            "to copy the Docker data, first delete the cluster volume with `cloudless volume delete -n "
            f"{deployment.namespace} {' '.join(earlier)}`"
        )
        raise Conflict(
            f"volume {', '.join(earlier)} already exists in the cluster from an earlier takeover or deployment",
            hint=f"{delete}. To use the existing cluster volume instead, stop the Docker containers and rerun "
            "with --no-take-over",
        )


def _confirm_uncopyable_volumes(takeover: Takeover) -> None:
    """Request a confirmation if services would start without data that Docker Compose would keep."""
    uncopyable = list_uncopyable_volumes(takeover.anonymous)
    if not uncopyable:
        return
    paths = ", ".join(dict.fromkeys(f"{data.path} of {data.container.service}" for data in uncopyable))
    risk = Risk(
        RiskKind.EMPTY_VOLUME,
        f"cannot copy the anonymous volume at {paths} to the cluster, so the service would start without that data, "
        "which Docker keeps",
        "to copy the data, mount a new named volume at the same path in the Compose file",
    )
    takeover.deployment.review.confirm([risk])
