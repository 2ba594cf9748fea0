"""Find out whether this machine's Docker has something of a project that could move in, and whether it is to.

It is offered if the project is not in the cluster yet, or if Docker has a volume that the cluster lacks; and once only,
unless the old containers run again after a move.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import click

from cloudless.cli.client.methods import GET_CONFIG
from cloudless.cli.compose import docker, old_project
from cloudless.cli.compose.anonymous_data import list_left_behind, plan_anonymous_data
from cloudless.cli.compose.converted import list_values, narrow
from cloudless.cli.compose.deployed import list_volumes
from cloudless.cli.compose.deployment import Deployment
from cloudless.cli.compose.moving_in import NOTE, Move
from cloudless.cli.compose.safeguards.questions import confirm
from cloudless.cli.compose.supplies import is_closed
from cloudless.cli.operations import left_volumes
from cloudless.errors import Conflict, Unavailable, UserError
from cloudless.rpc.v1.secret_pb2 import GetConfigRequest


def find_move(deployment: Deployment, *, again: bool = False) -> Move | None:
    """Return what could move in, None if nothing can or it has been decided. `again`: whatever was decided."""
    try:
        containers = old_project.list_containers(deployment.project.name) if docker.is_installed() else []
        names = old_project.list_volume_names() if docker.is_installed() else []
    except Unavailable as error:
        if not deployment.deployed.services:
            click.echo(f"warning: not known whether this machine's Docker has the project: {error.message}", err=True)
        return None
    kept = {claim: one.docker_name for claim, one in deployment.whole.needs.volumes.items() if one.docker_name in names}
    if containers:
        kept = _find_anonymous_sources(deployment, containers) | kept | _find_closed_folders(deployment)
    if not containers and not kept:
        return None
    held = {name: one.node_id for name, one in list_volumes(deployment.client, deployment.namespace).items()}
    lacking = {claim: name for claim, name in kept.items() if claim not in held}
    note = {} if again else _read_note(deployment)
    settled = frozenset(note.get("volumes", ()))
    has_gone_back = note.get("taken") and any(one.runs for one in containers)
    is_first = bool(containers) and not deployment.deployed.services and (not note or has_gone_back)
    if not is_first and settled.issuperset(lacking):
        return None
    order = {service: at for at, service in enumerate(narrow(deployment.whole, ()).manifests)}
    containers.sort(key=lambda one: order.get(one.service, len(order)))
    anonymous = plan_anonymous_data(deployment, containers, lacking)
    return Move(
        deployment=deployment, containers=containers, volumes=lacking, held=held, settled=settled, anonymous=anonymous
    )


def decide_move(deployment: Deployment, take_over: bool | None, *, assume_yes: bool) -> Move | None:
    """Return the move with what the person wants of it. Raises UserError if nobody can be asked."""
    move = find_move(deployment, again=bool(take_over))
    if move is None or take_over is False:
        return move
    for line in describe_move(move):
        click.echo(line, err=True)
    if take_over is None and not left_volumes.has_person():
        raise refuse_undecided(move)
    question = "Stop its containers and take its data over? With no, volumes that the cluster lacks begin empty"
    move.is_wanted = take_over or click.confirm(question, default=None, err=True)
    if move.is_wanted:
        _require_no_earlier_copy(move)
        if not assume_yes:
            _confirm_left_behind(move)
    return move


def describe_move(move: Move) -> Iterator[str]:
    running = ", ".join(one.name for one in move.containers if one.runs)
    name = move.deployment.project.name
    what = f"runs the project {name}: {running}" if running else f"has run the project {name}"
    yield f"Docker on this machine {what}"
    if move.volumes:
        yield f"  volumes to take over: {', '.join(move.volumes.values())}"
    for data in move.anonymous:
        if data.volume and data.volume not in move.held:
            yield f"  anonymous volume to take over: {data.path} of {data.container.name}"
    copied = {source for sources in move.map_sources().values() for source in sources.values()}
    for container in move.containers:
        for path, volume in container.anonymous:
            if volume not in copied and old_project.holds_data(container, path):
                yield f"  not taken over: {path} of {container.name}, which has data in the anonymous volume {volume}"
                yield f"    to take it over, mount a new named volume at {path} in the Compose file"


def refuse_undecided(move: Move) -> UserError:
    return UserError(
        f"Docker on this machine has data of project {move.deployment.project.name}; choose whether to take it over",
        hint="`cloudless compose up --take-over` stops its containers and copies its volumes; "
        "with --no-take-over they stay as they are, and the volumes here begin empty",
    )


def _require_no_earlier_copy(move: Move) -> None:
    deployment = move.deployment
    claims = (
        [] if deployment.deployed.services else list_values(deployment.whole.manifests.values(), "volumes", "claim")
    )
    volumes = dict.fromkeys((*claims, *(data.volume for data in move.anonymous)))
    if earlier := [volume for volume in volumes if volume in move.held]:
        delete = f"`cloudless volume delete -n {deployment.namespace} {' '.join(earlier)}`"
        raise Conflict(
            f"the cluster has volume {', '.join(earlier)} already, from an earlier try or run",
            hint=f"for Docker's data {delete} first; for the cluster's stop Docker's containers and say --no-take-over",
        )


def _confirm_left_behind(move: Move) -> None:
    """Ask before a service starts without data that Docker Compose keeps. Raises Conflict without a terminal."""
    left = list_left_behind(move.anonymous)
    if not left:
        return
    paths = ", ".join(dict.fromkeys(f"{data.path} of {data.container.service}" for data in left))
    if not left_volumes.has_person():
        raise Conflict(
            f"cannot take over the anonymous volume at {paths}, so the service would start without that data",
            hint="mount a new named volume at exactly that path in the Compose file, and repeat the command; "
            "to continue without the data, add --yes",
        )
    question = f"Continue without the data in {paths}? Docker keeps its copy."
    confirm(move.deployment.client, move.deployment.namespace, question)


def _find_anonymous_sources(deployment: Deployment, containers: list[old_project.Container]) -> dict[str, str]:
    """Map claims to the anonymous Docker volumes that the old containers have at the claims' mount paths."""
    sources: dict[str, str] = {}
    replicas = [container for container in containers if container.slot is not None]
    for container in sorted(replicas, key=lambda container: container.slot or 0):
        anonymous = dict(container.anonymous)
        for mount in deployment.whole.manifests.get(container.service, {}).get("spec", {}).get("volumes", ()):
            if "claim" in mount and not mount.keys() & {"folder", "subPath"} and mount.get("mountPath") in anonymous:
                sources.setdefault(mount["claim"], anonymous[mount["mountPath"]])
    return sources


def _find_closed_folders(deployment: Deployment) -> dict[str, str]:
    """Return by claim the paths that containers have closed to this user, as a database does: Docker can read them."""
    claims = list_values(deployment.whole.manifests.values(), "volumes", "claim")
    folders = (one for name, one in deployment.whole.needs.folders.items() if name in claims)
    return {one.name: one.path for one in folders if is_closed(one)}


def _read_note(deployment: Deployment) -> dict[str, Any]:
    if NOTE not in deployment.stock.configs:
        return {}
    answer = deployment.client.call(GET_CONFIG, GetConfigRequest(namespace=deployment.namespace, name=NOTE))
    with suppress(ValueError):
        if isinstance(note := json.loads(answer.value), dict):
            return note
    return {}
