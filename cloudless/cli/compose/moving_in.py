"""Take a project over from the Docker Compose of this machine, with its data.

The old containers stop before the first byte is read. If anything fails they start again and what was made is removed,
so the next try takes fresh data. Only once a new service can be reached from outside is there no way back by itself:
the copies may then hold what the originals lack.

What was decided is kept in the namespace as a configuration file, which outlives `down`.
"""

from __future__ import annotations

import errno
import hashlib
import json
import os
import socket
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass

import click

from cloudless.cli.client.methods import SET_CONFIG
from cloudless.cli.compose import old_project
from cloudless.cli.compose.anonymous_data import AnonymousData
from cloudless.cli.compose.converted import list_values
from cloudless.cli.compose.deployed import list_volumes, mounts, observe_project
from cloudless.cli.compose.deployment import Deployment
from cloudless.cli.compose.homes import plan_homes
from cloudless.cli.compose.interruptions import ending_in_order, undisturbed
from cloudless.cli.compose.old_project import Container
from cloudless.cli.compose.orders import delete_volume, delete_workload, wait_gone
from cloudless.cli.compose.sharing import list_shared
from cloudless.cli.operations.volume_import import import_volume
from cloudless.cli.output.progress import Progress
from cloudless.errors import CloudlessError, Conflict, Unavailable
from cloudless.rpc.v1.secret_pb2 import SetConfigRequest
from cloudless.rpc.v1.workload_pb2 import Workload

NOTE = "compose.moved-in"
UNDO_S = 120.0


@dataclass(slots=True, kw_only=True)
class Move:
    """`containers` are in their start order. `volumes`: Docker's names or paths, by claim that the cluster lacks.

    `held`: the nodes of the volumes that the cluster had before. `settled`: the claims that were decided on earlier.
    `anonymous`: the anonymous volumes that the new services need, and where they are copied.
    """

    deployment: Deployment
    containers: list[Container]
    volumes: Mapping[str, str]
    held: Mapping[str, str]
    settled: frozenset[str] = frozenset()
    anonymous: Sequence[AnonymousData] = ()
    is_wanted: bool = False

    def map_sources(self) -> dict[str, dict[str, str]]:
        """Return, for each volume that the move creates, the Docker volume or path of each of its directories."""
        sources = {claim: {".": source} for claim, source in self.volumes.items()}
        for data in self.anonymous:
            if data.volume and data.volume not in self.held:
                sources.setdefault(data.volume, {})[data.directory] = data.docker_volume
        return sources

    @contextmanager
    def made(self) -> Iterator[None]:
        """Stop the old containers and copy the volumes, if that is wanted; undo both if it fails, or the block does."""
        if self.is_wanted:
            with _alone(self.deployment.project.name), self._taken_over():
                yield
        else:
            self._note()
            yield

    @contextmanager
    def _taken_over(self) -> Iterator[None]:
        self._require_unchanged()
        homes = plan_homes(self.deployment, self.held, self.anonymous)
        running = [one for one in self.containers if one.runs]
        stopped: list[Container] = []
        with ending_in_order():
            try:
                for container in reversed(running):
                    stopped.insert(0, container)
                    with Progress().step(f"stop Docker's {container.name}"):
                        old_project.stop([container])
                for volumes, node_id in homes:
                    self._copy(volumes, node_id)
                # Should this process be killed, no reboot may start them on the files of a new service.
                old_project.keep_stopped([one for one in self.containers if list_shared(self.deployment, one)])
                yield
            except BaseException:
                with undisturbed():
                    self._undo(stopped)
                raise
        self._settle()
        click.echo("moved in; Docker's containers are stopped, and they and its volumes are still there", err=True)

    def _require_unchanged(self) -> None:
        """Whatever is new when the move fails is deleted: so nothing may be that came during the builds."""
        if self._list_made() or set(list_volumes(self.deployment.client, self.deployment.namespace)) - set(self.held):
            raise Conflict("somebody else has deployed the project meanwhile", hint="run `cloudless compose up` again")

    def _copy(self, volumes: set[str], node_id: str) -> None:
        client, namespace, sources = self.deployment.client, self.deployment.namespace, self.map_sources()
        for volume in sorted(volumes.intersection(sources)):
            step = Progress().step(f"copy volume {self.volumes.get(volume, volume)}")
            with step as detail, old_project.read_volumes(sources[volume]) as archive:
                node_id = import_volume(client, namespace, volume, archive, node_id, detail)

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
            sharing = [one for one in stopped if list_shared(self.deployment, one)]
            faults += [f"{one.name} stays stopped: a new service may write to its files" for one in sharing]
            stopped = [one for one in stopped if one not in sharing]
        with suppress(Unavailable):  # one that is still ending would take a start for nothing, and end after it
            old_project.stop(stopped[:1])
        faults += old_project.start_again(stopped)
        try:
            self._delete_copies(made)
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

    def _delete_copies(self, made: list[Workload]) -> None:
        """Delete the imported volumes, and the anonymous volumes of the workloads that the move has created."""
        client, namespace = self.deployment.client, self.deployment.namespace
        copies = {*list_values(self.deployment.whole.manifests.values(), "volumes", "claim"), *self.map_sources()}
        for name, volume in list_volumes(client, namespace).items():
            if name not in self.held and (name in copies or any(mounts(workload, name) for workload in made)):
                delete_volume(client, volume, purge=True)

    def _tell_no_way_back(self, serving: list[str], stopped: list[Container]) -> None:
        self._settle()
        back = f" and `docker start {' '.join(one.name for one in stopped)}`" if stopped else ""
        click.echo(
            f"warning: {', '.join(serving)} can be reached already and may have new data, so the move stands. "
            f"Go on by `cloudless compose up`, or back to the old data by `cloudless compose down -v`{back}",
            err=True,
        )

    def _note(self) -> None:
        deployment = self.deployment
        note = {
            "taken": self.is_wanted,
            "volumes": sorted(self.settled.union(deployment.whole.needs.volumes, self.volumes)),
        }
        request = SetConfigRequest(namespace=deployment.namespace, name=NOTE, value=json.dumps(note).encode())
        deployment.client.call(SET_CONFIG, request)

    def _settle(self) -> None:
        try:
            old_project.keep_stopped(self.containers)
        except Unavailable as error:
            click.echo(f"warning: the old containers may start again with Docker: {error.message}", err=True)
        with suppress(CloudlessError):  # the question would come once more after a `down`
            self._note()


@contextmanager
def _alone(project: str) -> Iterator[None]:
    """Keep a second move of the project from undoing this one. The name is free again however this process ends."""
    meant = f"{os.environ.get('DOCKER_HOST', '')} {project}".encode(errors="surrogateescape")
    with socket.socket(socket.AF_UNIX) as lock:
        try:
            lock.bind(f"\0cloudless-move-{hashlib.sha256(meant).hexdigest()}")
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                raise Conflict(f"another `cloudless compose up` on this machine is moving {project} in") from error
        yield


def _serves(workload: Workload) -> bool:
    spec = workload.record.spec
    opened = any(one.published for one in spec.service.ports) or any(one.host_port for one in spec.ports)
    return workload.summary.ready > 0 and bool(opened or spec.service.routes or spec.container.host_network)
