"""Migrate a local Docker Compose project and its data to the cluster (`compose up --take-over`).

The old containers are stopped before any data is read. If a step fails, they are restarted and the new workloads and
volumes are removed, so the next attempt copies fresh data. Once a new service is reachable from outside the cluster,
the takeover is no longer rolled back automatically, because the copies may contain data that the original volumes do
not have.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

import click

from cloudless.cli.compose.anonymous_volume_takeover import AnonymousData
from cloudless.cli.compose.signal_handling import ignore_signals, interrupt_on_signals
from cloudless.cli.compose.takeover_lock import lock_project
from cloudless.cli.compose.volume_placement import plan_volume_placement
from cloudless.cli.output.progress import Progress
from cloudless.client.compose.deployed_project import list_volumes, read_deployed_project
from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.hand_back.volume_replacement import VolumeReplacement
from cloudless.client.compose.local_docker import docker_project
from cloudless.client.compose.local_docker.docker_project import Container
from cloudless.client.compose.safeguards.docker_writers import list_shared_mounts
from cloudless.client.compose.service_lifecycle import delete_workload, discard_import, wait_until_removed
from cloudless.client.compose.takeover.decision import TakeoverDecision, save_decision
from cloudless.client.compose.takeover.hostnames import collect_hostnames
from cloudless.client.compose.takeover.image_preload import preload_images
from cloudless.client.operations.volumes.volume_import import import_volume
from cloudless.core.compose.plan.manifests import list_values
from cloudless.core.compose.plan.project_workloads import mounts_volume
from cloudless.errors import CloudlessError, Conflict, Unavailable
from cloudless.rpc.v1.workload_pb2 import Workload

ROLLBACK_TIMEOUT_S = 120.0


@dataclass(slots=True, kw_only=True)
class Takeover:
    """The containers and volumes to migrate from the local Docker to the cluster.

    `containers`: the old containers, in start order.
    `volumes`: maps each claim that the cluster does not have yet to its Docker volume name or path.
    `existing_volumes`: maps each volume that the cluster already had to its node.
    `decided_claims`: the claims that the user has already made a decision about.
    `anonymous`: the anonymous volumes that the new services need, and their destinations.
    `replacement`: set if the project was handed back to Docker Compose.
    `replaced_volumes`: maps each volume whose data the local data replaces after a hand-back to its node.
    """

    deployment: Deployment
    containers: list[Container]
    volumes: Mapping[str, str]
    existing_volumes: Mapping[str, str]
    decided_claims: frozenset[str] = frozenset()
    anonymous: Sequence[AnonymousData] = ()
    replacement: VolumeReplacement | None = None
    replaced_volumes: Mapping[str, str] = field(default_factory=dict)
    is_accepted: bool = False

    def map_sources(self) -> dict[str, dict[str, str]]:
        """Map each new cluster volume to the Docker volumes or paths that provide its data.

        The result maps each directory of a new volume to the Docker volume or path that it is copied from.
        """
        sources = {claim: docker_project.map_source(source) for claim, source in self.volumes.items()}
        for data in self.anonymous:
            if data.volume and data.volume not in self.existing_volumes:
                sources.setdefault(data.volume, {})[data.directory] = data.docker_volume
        return sources

    @contextmanager
    def perform(self, timeout_s: float) -> Iterator[None]:
        """Stop the local Docker containers and copy their volumes to the cluster. This happens only if the user
        accepted the takeover.

        Both steps are rolled back if they fail or the `with` block raises an exception.
        """
        if self.is_accepted or self.existing_volumes:  # `--no-take-over` resumes with the copies of a killed takeover.
            self.deployment.add_initial_hostnames(collect_hostnames(self.containers))
        if self.is_accepted:
            with lock_project(self.deployment.project.name), self._migrate(timeout_s):
                yield
        else:
            self._save_decision()
            if self.replacement is not None:
                self.replacement.keep_cluster_data()
            yield

    @contextmanager
    def _migrate(self, timeout_s: float) -> Iterator[None]:
        self._require_unchanged()
        nodes = {**self.existing_volumes, **self.replaced_volumes}
        placements = plan_volume_placement(self.deployment, nodes, self.anonymous)
        running = [container for container in self.containers if container.is_running]
        if running:
            preload_images(self.deployment, self._map_volume_nodes(placements), timeout_s)
            self._require_unchanged()
        stopped: list[Container] = []
        with interrupt_on_signals():
            try:
                for container in reversed(running):
                    stopped.insert(0, container)
                    with Progress().step(f"stop Docker container {container.name}"):
                        docker_project.stop([container])
                if self.replacement is not None:
                    self.replacement.release(self.replaced_volumes)
                for volumes, node_id in placements:
                    self._copy(volumes, node_id)
                # If this process is killed, a reboot must not start the old containers on files that a new service
                # uses.
                docker_project.keep_stopped(
                    [container for container in self.containers if list_shared_mounts(self.deployment, container)]
                )
                if self.replacement is not None:
                    self.replacement.allow_services()
                yield
            except BaseException:
                with ignore_signals():
                    self._roll_back(stopped)
                raise
        self._finalize()
        click.echo(
            "the takeover is complete; the old Docker containers were stopped, and you can still access them and "
            "their volumes in Docker",
            err=True,
        )

    def _map_volume_nodes(self, placements: Sequence[tuple[set[str], str]]) -> dict[str, str]:
        """Return the nodes of the volumes that will exist before the services start."""
        names = {*self.map_sources(), *self.existing_volumes}
        return {name: node_id for volumes, node_id in placements for name in volumes & names if node_id}

    def _require_unchanged(self) -> None:
        """Raise Conflict if another command deployed the project concurrently. This is the case if workloads or volumes
        were created during the image build.

        A rollback deletes everything that is new, so it would delete those objects too.
        """
        volumes = list_volumes(self.deployment.client, self.deployment.namespace)
        if self._list_created_workloads() or volumes.keys() - {*self.existing_volumes, *self.replaced_volumes}:
            raise Conflict("another command deployed the project concurrently", hint="run `cloudless compose up` again")

    def _copy(self, volumes: set[str], node_id: str) -> None:
        client, namespace, sources = self.deployment.client, self.deployment.namespace, self.map_sources()
        for volume in sorted(volumes.intersection(sources)):
            step = Progress().step(f"copy volume {self.volumes.get(volume, volume)}")
            with step as detail, docker_project.read_volumes(sources[volume]) as archive:
                node_id = import_volume(client, namespace, volume, archive, node_id, detail)

    def _roll_back(self, stopped: list[Container]) -> None:
        """Roll back a failed migration from Docker Compose.

        Nothing is printed until the rollback is complete, because the terminal may be closed.
        """
        created: list[Workload] = []
        problems = []
        is_removed = False
        try:
            if self.replacement is not None:
                self.replacement.store.require_unchanged()  # Otherwise, the services belong to another command.
            created = self._list_created_workloads()
            if serving := [workload.record.name for workload in created if _is_serving(workload)]:
                return self._finish_without_rollback(serving, stopped)
            for workload in created:
                delete_workload(self.deployment.client, workload.record.namespace, workload.record.name)
            # The new workloads may hold the ports of the old containers.
            wait_until_removed(self.deployment.client, created, ROLLBACK_TIMEOUT_S)
            is_removed = True
        except (CloudlessError, OSError) as error:
            problems.append(
                f"the rollback may not have removed all new services ({error}); run `cloudless compose ps` to "
                "list the remaining services"
            )
            sharing = [container for container in stopped if list_shared_mounts(self.deployment, container)]
            problems += [
                f"Docker container {container.name} was not restarted because a new service may be writing to the "
                "same files"
                for container in sharing
            ]
            stopped = [container for container in stopped if container not in sharing]
        with suppress(Unavailable):  # A container that is still stopping would ignore the start command and then exit.
            docker_project.stop(stopped[:1])
        problems += docker_project.start(stopped)
        try:
            if self.replacement is None:
                self._delete_copies(created)
            elif is_removed:
                self.replacement.roll_back()
                self._delete_copies(created)
            else:
                problems.append("the cluster's volumes were not rolled back; the next `up` asks which data to use")
        except CloudlessError as error:
            problems.append(
                f"the rollback may not have deleted all copied volumes ({error}); run `cloudless volume list -n "
                f"{self.deployment.namespace}` to list the remaining volumes"
            )
        if problems:
            summary = "the takeover was rolled back, but the following problems occurred:"
        elif stopped:
            summary = (
                "the takeover was rolled back: the Docker containers were restarted, and the copied volumes were "
                "removed"
            )
        else:
            summary = "the takeover was rolled back: the copied volumes were removed"
        click.echo(summary, err=True)
        for problem in problems:
            click.echo(f"  {problem}", err=True)

    def _list_created_workloads(self) -> list[Workload]:
        deployment = self.deployment
        services = read_deployed_project(deployment.client, deployment.namespace).services
        return [workload for service, workload in services.items() if service not in deployment.deployed.services]

    def _delete_copies(self, created: list[Workload]) -> None:
        """Delete the cluster volumes that a failed migration from Docker created. These are the imported volumes and
        the anonymous volumes of the new workloads.
        """
        client, namespace = self.deployment.client, self.deployment.namespace
        copies = {
            *list_values(self.deployment.full_conversion.manifests.values(), "volumes", "claim"),
            *self.map_sources(),
        }
        for name, volume in list_volumes(client, namespace).items():
            if name not in {*self.existing_volumes, *self.replaced_volumes} and (
                name in copies or any(mounts_volume(workload, name) for workload in created)
            ):
                discard_import(client, volume)

    def _finish_without_rollback(self, serving: list[str], stopped: list[Container]) -> None:
        self._finalize()
        restart_command = f" and `docker start {' '.join(container.name for container in stopped)}`" if stopped else ""
        click.echo(
            "warning: the migration from Docker was not rolled back because these services are already reachable "
            f"and may have new data: {', '.join(serving)}. To finish it, run `cloudless compose up`. To go back to "
            f"the old data, run `cloudless compose down -v`{restart_command}",
            err=True,
        )

    def _save_decision(self) -> None:
        claims = self.decided_claims.union(self.deployment.full_conversion.prerequisites.volumes, self.volumes)
        save_decision(self.deployment, TakeoverDecision(self.is_accepted, claims, self.deployment.initial_hostnames))

    def _finalize(self) -> None:
        if self.replacement is not None:
            self.replacement.finish()
        try:
            docker_project.keep_stopped(self.containers)
        except Unavailable as error:
            click.echo(f"warning: the old containers may start again when Docker restarts: {error.message}", err=True)
        with suppress(CloudlessError):  # If this fails, the user is only asked again after the next `down`.
            self._save_decision()


def _is_serving(workload: Workload) -> bool:
    spec = workload.record.spec
    is_published = any(port.published for port in spec.service.ports) or any(port.host_port for port in spec.ports)
    return workload.summary.ready > 0 and bool(is_published or spec.service.routes or spec.container.host_network)
