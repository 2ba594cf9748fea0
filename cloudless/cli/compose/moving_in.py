"""Take a project over from the Docker Compose of this machine, with its data.

The old containers stop before the first byte is read. If anything fails they start again and what was made is removed,
so the next try takes fresh data. Only once a new service can be reached from outside is there no way back by itself:
the copies may then hold what the originals lack.

What was decided is kept in the namespace as a configuration file, which outlives `down`.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any

import click

from cloudless.cli.client.methods import DELETE_VOLUME, GET_CONFIG, SET_CONFIG
from cloudless.cli.compose import docker, old_project
from cloudless.cli.compose.converted import list_values, narrow
from cloudless.cli.compose.deployed import list_volumes, observe_project
from cloudless.cli.compose.deployment import Deployment
from cloudless.cli.compose.homes import plan_homes
from cloudless.cli.compose.interruptions import ending_in_order, undisturbed
from cloudless.cli.compose.old_project import Container
from cloudless.cli.compose.orders import delete_workload, wait_gone
from cloudless.cli.operations import left_volumes
from cloudless.cli.operations.volume_import import import_volume
from cloudless.cli.output.progress import Progress
from cloudless.errors import CloudlessError, Conflict, Unavailable, UserError
from cloudless.rpc.v1.secret_pb2 import GetConfigRequest, SetConfigRequest
from cloudless.rpc.v1.volume_pb2 import DeleteVolumeRequest
from cloudless.rpc.v1.workload_pb2 import Workload

NOTE = "compose.moved-in"
UNDO_S = 120.0


@dataclass(slots=True, kw_only=True)
class Move:
    """`containers` are in their start order. `volumes`: Docker's names by claim, of those that the cluster lacks.

    `held`: the nodes of the volumes that the cluster had before. `settled`: the claims that were decided on earlier.
    """

    deployment: Deployment
    containers: list[Container]
    volumes: Mapping[str, str]
    held: Mapping[str, str]
    settled: frozenset[str] = frozenset()
    is_wanted: bool = False

    @contextmanager
    def made(self) -> Iterator[None]:
        """Stop the old containers and copy the volumes; undo both if that fails, or the block does."""
        homes = plan_homes(self.deployment, self.held)
        running = [one for one in self.containers if one.runs]
        stopped: list[Container] = []
        with ending_in_order():
            try:
                for container in reversed(running):
                    stopped.insert(0, container)
                    with Progress().step(f"stop Docker's {container.name}"):
                        old_project.stop([container])
                for claims, node_id in homes:
                    self._copy(sorted(claims.intersection(self.volumes)), node_id)
                yield
            except BaseException:
                with undisturbed():
                    self._undo(stopped)
                raise
        self._keep_stopped()
        click.echo("moved in; Docker's containers are stopped, and they and its volumes are still there", err=True)

    def _copy(self, claims: list[str], node_id: str) -> None:
        client, namespace = self.deployment.client, self.deployment.namespace
        for claim in claims:
            name = self.volumes[claim]
            with Progress().step(f"copy volume {name}") as detail, old_project.read_volume(name) as archive:
                node_id = import_volume(client, namespace, claim, archive, node_id, detail)

    def _undo(self, stopped: list[Container]) -> None:
        """Nothing is said before all is done: the terminal may be gone."""
        made: list[Workload] = []
        faults = []
        try:
            made = self._list_made()
            if serving := [one.record.name for one in made if _serves(one)]:
                return self._tell_no_way_back(serving, stopped)
            for one in made:
                delete_workload(self.deployment.client, one.record.namespace, one.record.name)
            wait_gone(self.deployment.client, made, UNDO_S)  # they may hold the ports of the old ones
        except (CloudlessError, OSError) as error:
            faults.append(f"new services may be left, see `cloudless compose ps`: {error}")
        with suppress(Unavailable):  # one that is still ending would take a start for nothing, and end after it
            old_project.stop(stopped[:1])
        faults += old_project.start_again(stopped)
        try:
            self._delete_copies()
        except CloudlessError as error:
            faults.append(f"copies may be left, see `cloudless volume list -n {self.deployment.namespace}`: {error}")
        again = "Docker's containers run again, and the" if stopped else "the"
        click.echo("the move is undone, except:" if faults else f"not moved in: {again} copies are removed", err=True)
        for fault in faults:
            click.echo(f"  {fault}", err=True)

    def _list_made(self) -> list[Workload]:
        deployment = self.deployment
        now = observe_project(deployment.client, deployment.namespace).services
        return [one for service, one in now.items() if service not in deployment.deployed.services]

    def _delete_copies(self) -> None:
        client, namespace = self.deployment.client, self.deployment.namespace
        claims = list_values(self.deployment.whole.manifests.values(), "volumes", "claim")
        for name, volume in list_volumes(client, namespace).items():
            if name in claims and name not in self.held:
                client.call(DELETE_VOLUME, DeleteVolumeRequest(namespace=namespace, name=name, id=volume.id))

    def _tell_no_way_back(self, serving: list[str], stopped: list[Container]) -> None:
        self._keep_stopped()
        back = f" and `docker start {' '.join(one.name for one in stopped)}`" if stopped else ""
        click.echo(
            f"warning: {', '.join(serving)} can be reached already and may have new data, so the move stands. "
            f"Go on by `cloudless compose up`, or back to the old data by `cloudless compose down -v`{back}",
            err=True,
        )

    def _keep_stopped(self) -> None:
        try:
            old_project.keep_stopped(self.containers)
        except Unavailable as error:
            click.echo(f"warning: the old containers may start again with Docker: {error.message}", err=True)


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
    return Move(deployment=deployment, containers=containers, volumes=lacking, held=held, settled=settled)


def decide_move(deployment: Deployment, take_over: bool | None) -> Move | None:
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
    claims = list_values(deployment.whole.manifests.values(), "volumes", "claim")
    if move.is_wanted and not deployment.deployed.services and (earlier := [one for one in claims if one in move.held]):
        delete = f"`cloudless volume delete -n {deployment.namespace} {' '.join(earlier)}`"
        raise Conflict(
            f"the cluster has volume {', '.join(earlier)} already, from an earlier try or run",
            hint=f"for Docker's data {delete} first; for the cluster's stop Docker's containers and say --no-take-over",
        )
    return move


def describe_move(move: Move) -> Iterator[str]:
    running = ", ".join(one.name for one in move.containers if one.runs)
    name = move.deployment.project.name
    what = f"runs the project {name}: {running}" if running else f"has run the project {name}"
    yield f"Docker on this machine {what}"
    if move.volumes:
        yield f"  volumes to take over: {', '.join(move.volumes.values())}"
    for container in move.containers:
        for path, volume in container.anonymous:
            if old_project.holds_data(container, path):
                yield f"  not taken over: {path} of {container.name}, which has data in the anonymous volume {volume}"


def refuse_undecided(move: Move) -> UserError:
    return UserError(
        f"it is not said what becomes of the data that Docker has of {move.deployment.project.name}",
        hint="`cloudless compose up --take-over` stops its containers and copies its volumes; "
        "with --no-take-over they stay as they are, and the volumes here begin empty",
    )


def note_moved(move: Move) -> None:
    """Keep what was decided, so that it is not asked again."""
    deployment = move.deployment
    note = {"taken": move.is_wanted, "volumes": sorted(move.settled.union(deployment.whole.needs.volumes))}
    request = SetConfigRequest(namespace=deployment.namespace, name=NOTE, value=json.dumps(note).encode())
    deployment.client.call(SET_CONFIG, request)


def _read_note(deployment: Deployment) -> dict[str, Any]:
    if NOTE not in deployment.stock.configs:
        return {}
    answer = deployment.client.call(GET_CONFIG, GetConfigRequest(namespace=deployment.namespace, name=NOTE))
    with suppress(ValueError):
        if isinstance(note := json.loads(answer.value), dict):
            return note
    return {}


def _serves(workload: Workload) -> bool:
    spec = workload.record.spec
    opened = any(one.published for one in spec.service.ports) or any(one.host_port for one in spec.ports)
    return workload.summary.ready > 0 and bool(opened or spec.service.routes or spec.container.host_network)
