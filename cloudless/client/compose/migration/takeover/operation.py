"""Migrate a local Docker Compose project and its data to the cluster (`compose up --take-over`).

The old containers are stopped before any data is read. If a step fails, they are restarted and the new workloads and
volumes are removed, so the next attempt copies fresh data. Once a new service is reachable from outside the cluster,
the takeover is no longer rolled back automatically, because the copies may contain data that the original volumes do
not have.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress

from cloudless.client.compose.deployed_project import list_volumes, read_deployed_project
from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.migration.local_docker import docker_project
from cloudless.client.compose.migration.local_docker.docker_project import Container
from cloudless.client.compose.migration.project_lock import lock_project
from cloudless.client.compose.migration.takeover.decision import TakeoverDecision, save_decision
from cloudless.client.compose.migration.takeover.image_preload import preload_images
from cloudless.client.compose.migration.takeover.plan import TakeoverPlan
from cloudless.client.compose.migration.takeover.volume_placement import plan_volume_placement
from cloudless.client.compose.migration.takeover.volume_replacement import FirstImport, VolumeReplacement
from cloudless.client.compose.safeguards.docker_writers import list_shared_mounts
from cloudless.client.compose.service_lifecycle import delete_workload, discard_import, wait_until_removed
from cloudless.client.operations.artifacts.artifact_push import PushedArtifact
from cloudless.client.operations.volumes.volume_import import import_volume
from cloudless.client.progress import bind_handler, report, report_step, warn
from cloudless.core.compose.plan.manifests import list_values
from cloudless.core.compose.plan.project_workloads import mounts_volume
from cloudless.errors import CloudlessError, Conflict, Unavailable
from cloudless.rpc.v1.workload_pb2 import Workload

ROLLBACK_TIMEOUT_S = 120.0


@contextmanager
def take_over(
    invocation: Invocation,
    prepared: PreparedProject,
    plan: TakeoverPlan,
    uploads: Sequence[PushedArtifact],
    timeout_s: float,
) -> Iterator[None]:
    """Carry out the user's decision. The `with` block starts the services, and its failure rolls a takeover back."""
    takeover = Takeover(invocation, prepared, plan)
    if plan.is_accepted:
        with lock_project(prepared.project.name), takeover.migrate(uploads, timeout_s):
            yield
    else:
        takeover.decline()
        yield


class Takeover:
    def __init__(self, invocation: Invocation, prepared: PreparedProject, plan: TakeoverPlan) -> None:
        self._invocation = invocation
        self._client = invocation.client
        self._namespace = invocation.namespace
        self._prepared = prepared
        self._plan = plan
        self._old_volumes = {**plan.existing_volumes, **plan.replaced_volumes}
        record = plan.hand_back
        self._import = FirstImport() if record is None else VolumeReplacement(self._client, self._namespace, record)

    def decline(self) -> None:
        self._save_decision()
        self._import.keep_cluster_data()

    @contextmanager
    def migrate(self, uploads: Sequence[PushedArtifact], timeout_s: float) -> Iterator[None]:
        """Stop the local Docker containers and copy their volumes to the cluster."""
        plan, hooks = self._plan, self._invocation.hooks
        self._require_unchanged()
        placements = plan_volume_placement(self._client, self._prepared, self._old_volumes, plan.anonymous)
        running = [container for container in plan.containers if container.is_running]
        if running:
            preload_images(
                self._invocation, self._prepared.conversion, self._map_volume_nodes(placements), uploads, timeout_s
            )
            self._require_unchanged()
        stopped: list[Container] = []
        with hooks.raise_on_interrupt():
            try:
                for container in reversed(running):
                    stopped.insert(0, container)
                    with report_step(f"stop Docker container {container.name}"):
                        docker_project.stop([container])
                self._import.release(plan.replaced_volumes)
                for volumes, node_id in placements:
                    self._copy(volumes, node_id)
                # If this process is killed, a reboot must not start the old containers on files that a new service
                # uses.
                docker_project.keep_stopped(self._select_sharing(plan.containers))
                self._import.allow_services()
                yield
            except BaseException:
                with hooks.ignore_interrupts():
                    self._roll_back(stopped)
                raise
        self._finalize()
        report(
            "the takeover is complete; the old Docker containers were stopped, and you can still access them and "
            "their volumes in Docker"
        )

    def _map_volume_nodes(self, placements: Sequence[tuple[set[str], str]]) -> dict[str, str]:
        """Return the nodes of the volumes that will exist before the services start."""
        names = {*self._plan.map_sources(), *self._plan.existing_volumes}
        return {name: node_id for volumes, node_id in placements for name in volumes & names if node_id}

    def _select_sharing(self, containers: Iterable[Container]) -> list[Container]:
        """Return the containers that write to the same files as their new services."""
        return [
            container
            for container in containers
            if list_shared_mounts(self._prepared.cluster, self._prepared.full_conversion, container)
        ]

    def _require_unchanged(self) -> None:
        """Raise Conflict if another command has created workloads or volumes, for example during the image build.

        A rollback deletes everything that is new, so it would delete those objects too.
        """
        volumes = list_volumes(self._client, self._namespace)
        if self._list_created_workloads() or volumes.keys() - self._old_volumes.keys():
            raise Conflict("another command deployed the project concurrently", hint="run `cloudless compose up` again")

    def _copy(self, volumes: set[str], node_id: str) -> None:
        sources = self._plan.map_sources()
        for volume in sorted(volumes.intersection(sources)):
            step = report_step(f"copy volume {self._plan.volumes.get(volume, volume)}")
            with step as detail, docker_project.read_volumes(sources[volume]) as archive:
                node_id = import_volume(self._client, self._namespace, volume, archive, node_id, bind_handler(detail))

    def _roll_back(self, stopped: list[Container]) -> None:
        """Nothing is reported until the rollback is complete, because the terminal may be closed."""
        created: list[Workload] = []
        try:
            self._import.require_unchanged()  # Otherwise, the services belong to another command.
            created = self._list_created_workloads()
            if serving := [workload.record.name for workload in created if _is_serving(workload)]:
                return self._finish_without_rollback(serving, stopped)
            for workload in created:
                delete_workload(self._client, workload.record.namespace, workload.record.name)
            # The new workloads may hold the ports of the old containers.
            wait_until_removed(self._client, created, ROLLBACK_TIMEOUT_S)
        except (CloudlessError, OSError) as error:
            problems = self._restart_beside_services(stopped, error)
            if self._import.replaces_volumes:
                problems.append("the cluster's volumes were not rolled back; the next `up` asks which data to use")
            else:  # The cluster refuses to delete a copy that a service still uses.
                problems += self._roll_back_volumes(created)
        else:
            problems = [*_restart_containers(stopped), *self._roll_back_volumes(created)]
        _report_rollback(stopped, problems)

    def _restart_beside_services(self, stopped: list[Container], error: Exception) -> list[str]:
        """Restart what is safe while new services may still run, and return the problems."""
        sharing = self._select_sharing(stopped)
        return [
            f"the rollback may not have removed all new services ({error}); run `cloudless compose ps` to list the "
            "remaining services",
            *(
                f"Docker container {container.name} was not restarted because a new service may be writing to the "
                "same files"
                for container in sharing
            ),
            *_restart_containers([container for container in stopped if container not in sharing]),
        ]

    def _roll_back_volumes(self, created: list[Workload]) -> list[str]:
        """Delete the imported volumes and the anonymous volumes of the `created` workloads. Return the problems."""
        claims = list_values(self._prepared.full_conversion.manifests.values(), "volumes", "claim")
        copies = {*claims, *self._plan.map_sources()}
        try:
            self._import.roll_back()
            for name, volume in list_volumes(self._client, self._namespace).items():
                is_own = name in copies or any(mounts_volume(workload, name) for workload in created)
                if is_own and name not in self._old_volumes:
                    discard_import(self._client, volume)
        except CloudlessError as error:
            imported = " ".join(sorted(self._plan.map_sources().keys() - self._old_volumes.keys()))
            delete = (
                f"; before the next `up`, delete them with `cloudless volume delete -n {self._namespace} {imported}`"
            )
            return [f"outdated copies of the volumes may remain in the cluster ({error}){delete if imported else ''}"]
        return []

    def _list_created_workloads(self) -> list[Workload]:
        before = self._prepared.cluster.deployed.services
        services = read_deployed_project(self._client, self._namespace).services
        return [workload for service, workload in services.items() if service not in before]

    def _finish_without_rollback(self, serving: list[str], stopped: list[Container]) -> None:
        self._finalize()
        restart_command = f" and `docker start {' '.join(container.name for container in stopped)}`" if stopped else ""
        warn(
            "the migration from Docker was not rolled back because these services are already reachable "
            f"and may have new data: {', '.join(serving)}. To finish it, run `cloudless compose up`. To go back to "
            f"the old data, run `cloudless compose down -v`{restart_command}"
        )

    def _save_decision(self) -> None:
        plan, prepared = self._plan, self._prepared
        claims = plan.decided_claims.union(prepared.full_conversion.prerequisites.volumes, plan.volumes)
        save_decision(
            self._client,
            prepared.namespace,
            TakeoverDecision(plan.is_accepted, claims, prepared.inputs.initial_hostnames),
        )

    def _finalize(self) -> None:
        self._import.finish()
        try:
            docker_project.keep_stopped(self._plan.containers)
        except Unavailable as error:
            warn(f"the old containers may start again when Docker restarts: {error.message}")
        with suppress(CloudlessError):  # If this fails, the user is only asked again after the next `down`.
            self._save_decision()


def _restart_containers(stopped: list[Container]) -> list[str]:
    """Return the problems."""
    with suppress(Unavailable):  # A container that is still stopping would ignore the start command and then exit.
        docker_project.stop(stopped[:1])
    return docker_project.start(stopped)


def _report_rollback(stopped: Sequence[Container], problems: Sequence[str]) -> None:
    if problems:
        report("\n  ".join(("the takeover was rolled back, but the following problems occurred:", *problems)))
    elif stopped:
        report(
            "the takeover was rolled back: the Docker containers were restarted, and the copied volumes were removed"
        )
    else:
        report("the takeover was rolled back: the copied volumes were removed")


def _is_serving(workload: Workload) -> bool:
    spec = workload.record.spec
    is_published = any(port.published for port in spec.service.ports) or any(port.host_port for port in spec.ports)
    return workload.summary.ready > 0 and bool(is_published or spec.service.routes or spec.container.host_network)
