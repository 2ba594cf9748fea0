"""Run the steps of `compose down --hand-back`."""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Sequence
from dataclasses import replace

from cloudless.client.compose.deployed_project import DeployedProject, list_volumes, read_deployed_project
from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.down import DownOptions, remove_services
from cloudless.client.compose.migration.hand_back import checks
from cloudless.client.compose.migration.hand_back.archives import Archives
from cloudless.client.compose.migration.hand_back.differences import list_differences, list_uncopied_data
from cloudless.client.compose.migration.hand_back.installation import Installation
from cloudless.client.compose.migration.hand_back.plan import HandBackPlan, plan_hand_back
from cloudless.client.compose.migration.hand_back.resumption import list_changed_volumes, record_sources, reopen_steps
from cloudless.client.compose.migration.local_docker import docker_storage
from cloudless.client.compose.migration.project_lock import lock_project
from cloudless.client.compose.migration.stored_record import RecordChanged, RecordStore, find_hand_back
from cloudless.client.compose.service_lifecycle import remove_workloads, stop_workloads
from cloudless.client.compose.service_startup import start_services
from cloudless.client.progress import report, warn
from cloudless.core.compose.hand_back.phases import (
    Action,
    Command,
    Phase,
    build_handed_back_error,
    find_phase,
    get_action,
)
from cloudless.core.compose.hand_back.record import HandBackRecord
from cloudless.core.compose.plan.project_workloads import get_service_name, has_pending_start, is_stopped
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.errors import CloudlessError, Conflict, NotFound, Unavailable
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from cloudless.rpc.v1.workload_pb2 import Workload

_REPEAT = "run `cloudless compose down --hand-back` again"


def hand_back_project(invocation: Invocation, prepared: PreparedProject, options: DownOptions) -> list[tuple[str, str]]:
    """Return the kind and name of each copied volume and removed service."""
    with lock_project(prepared.project.name):
        earlier = find_hand_back(invocation.client, prepared.cluster)
        if earlier is not None:
            phase = find_phase(earlier, has_services=bool(prepared.cluster.deployed.services))
            if get_action(phase, Command.HAND_BACK) is Action.REFUSE:
                raise build_handed_back_error(prepared.namespace, earlier)
        return _HandBack(invocation, prepared, options, earlier).run()


class _HandBack:
    def __init__(
        self, invocation: Invocation, prepared: PreparedProject, options: DownOptions, earlier: HandBackRecord | None
    ) -> None:
        self._invocation = invocation
        self._client = invocation.client
        self._namespace = invocation.namespace
        self._prepared = prepared
        self._cluster = prepared.cluster
        self._project = prepared.project.name
        self._options = options
        self._is_resumed = earlier is not None
        self._store = RecordStore(self._client, self._namespace, earlier)
        self._engine = docker_storage.inspect_engine()
        self._plan = plan_hand_back(invocation.client, prepared.cluster, prepared.full_conversion)
        self._directory = os.path.realpath(prepared.project.directory)
        self._record = earlier or HandBackRecord(
            id=time.strftime("%Y%m%d-%H%M%S", time.gmtime()),
            host=socket.gethostname(),
            directory=self._directory,
            engine_id=self._engine.id,
        )
        self._archives = Archives(invocation.namespace, self._record.id)

    @property
    def _remaining(self) -> HandBackPlan:
        return self._plan.omit_steps(self._record.installed)

    @property
    def _is_handed_back(self) -> bool:
        return find_phase(self._record) is Phase.HANDED_BACK

    @property
    def _is_destination(self) -> bool:
        return (self._record.engine_id, self._record.directory) == (self._engine.id, self._directory)

    def run(self) -> list[tuple[str, str]]:
        if self._is_handed_back and not (self._is_destination and self._remaining.list_filled()):
            report(f"project {self._project} has already been handed back to {self._record.location}")
            for data in list_uncopied_data(self._client, self._cluster, self._plan):
                warn(f"the hand-back may not have included {data}")
            _report_kept_data(self._record)
            return []
        self._check()
        for volume, destination in self._remaining.list_filled():
            report(f"volume {volume} {'would be' if self._options.dry_run else 'is'} copied to {destination}")
        self._confirm_uncopied_data()
        differences = list(list_differences(self._cluster, self._prepared.full_conversion, self._plan))
        if not self._options.dry_run:
            with self._invocation.hooks.raise_on_interrupt():
                if self._is_resumed:
                    self._resume()
                else:
                    self._download()
                self._finish()
        if differences:
            report("\n  ".join(("Docker Compose will not:", *differences)))
        if not self._options.dry_run:
            report("the hand-back is complete, and the cluster keeps its volumes; run `docker compose up -d` now")
        services = (*self._cluster.deployed.services.values(), *self._cluster.deployed.one_offs)
        copied = [("volume", name) for name in self._plan.destinations]
        return [*copied, *(("service", get_service_name(workload)) for workload in services)]

    def _check(self) -> None:
        plan = self._plan
        if not self._cluster.deployed.services and not plan.destinations and not self._is_resumed:
            raise NotFound(
                f"namespace {self._namespace} has no services or volumes of project {self._project}",
                hint="run `cloudless compose ls` to list the deployed projects",
            )
        if not self._is_destination:
            raise Conflict(f"a hand-back to {self._record.location} is unfinished", hint=f"{_REPEAT} there")
        if (orphans := self._cluster.deployed.services.keys() - plan.specs.keys()) and not self._options.orphans:
            raise Conflict(
                f"service {', '.join(sorted(orphans))} is deployed, but missing or disabled in the Compose files",
                hint="enable its profile to hand it back too, or add --remove-orphans",
            )
        if self._cluster.origin_warning:
            warn(self._cluster.origin_warning)
        checks.require_reachable_data(self._cluster, plan, self._engine)
        checks.require_no_local_user(self._project, self._remaining)
        if not self._is_resumed or self._is_handed_back:  # Otherwise, the earlier attempt uses part of the space.
            if not self._options.dry_run:
                self._archives.delete()
            checks.require_space(self._client, self._cluster, self._remaining, self._engine, self._archives.directory)

    def _confirm_uncopied_data(self) -> None:
        if not (uncopied := "; ".join(list_uncopied_data(self._client, self._cluster, self._plan))):
            return
        problem = f"this data is not copied, so Docker Compose would start without it: {uncopied}"
        if self._options.dry_run or self._is_resumed:
            warn(problem)
            return
        remedy = "enable the profiles that use the data, run the command on its node, or copy it yourself"
        self._invocation.review.confirm([Risk(RiskKind.DETACHED_DATA, problem, remedy)])

    def _download(self) -> None:
        """Stop the services, download their data and store the record. A failure starts the services again."""
        client, options = self._client, self._options
        deployed = self._read_deployed()
        active = [name for name, workload in deployed.services.items() if _is_active(workload)]
        try:
            remove_workloads(client, deployed.one_offs, options.timeout_s, stop_timeout=options.stop_timeout)
            workloads = list(deployed.services.values())
            stop_workloads(client, workloads, options.timeout_s, stop_timeout=options.stop_timeout)
            self._record = record_sources(self._record, *self._read_idle_state())
            self._archives.download(self._client, self._namespace, self._plan.destinations)
            checks.require_no_local_user(self._project, self._plan)
            self._store.save(self._record)
            self._require_unchanged_sources()
        except BaseException as error:
            with self._invocation.hooks.ignore_interrupts():
                self._roll_back(active)
            if isinstance(error, OSError):
                raise Unavailable(f"cannot store the archives in {self._archives.directory}: {error}") from error
            raise

    def _resume(self) -> None:
        """Discard what was copied from volumes that have changed since. A complete hand-back only gets new volumes."""
        deployed, volumes = self._read_idle_state()
        changed = set() if self._is_handed_back else list_changed_volumes(self._record, deployed, volumes)
        for volume in sorted(changed & self._plan.destinations.keys()):
            report(f"volume {volume} may have changed since the interruption, so it is downloaded again")
        self._archives.discard(changed)
        record = record_sources(reopen_steps(self._record, self._plan, changed), deployed, volumes)
        self._record = replace(record, is_complete=False)
        self._store.save(self._record)

    def _read_idle_state(self) -> tuple[DeployedProject, dict[str, PersistentVolume]]:
        """Raises Conflict if a service is running or a volume is in use."""
        volumes = list_volumes(self._client, self._namespace)
        deployed = self._read_deployed()
        if volumes.keys() != self._cluster.volumes.keys():
            raise Conflict("another command changed the project's volumes during the hand-back", hint=_REPEAT)
        if active := ", ".join(name for name, workload in deployed.services.items() if _is_active(workload)):
            hint = f"run `cloudless compose down`, and {_REPEAT}" if self._is_resumed else _REPEAT
            raise Conflict(f"another command started service {active} during the hand-back", hint=hint)
        for name in self._plan.destinations:
            if users := volumes[name].task_ids:
                hint = f"stop the service of that container, and {_REPEAT}"
                raise Conflict(f"cannot hand back volume {name}, because container {users[0]} still uses it", hint=hint)
        return deployed, volumes

    def _require_unchanged_sources(self) -> None:
        changed = list_changed_volumes(self._record, *self._read_idle_state())
        if names := ", ".join(sorted(changed & self._plan.destinations.keys())):
            raise Conflict(f"another command may have changed volume {names} during the hand-back", hint=_REPEAT)

    def _roll_back(self, services: Sequence[str]) -> None:
        self._archives.delete()
        try:
            self._store.delete()
            if services:
                start_services(self._client, self._read_deployed(), services, self._options.timeout_s)
        except RecordChanged:
            report("this hand-back was canceled because another one has started: the local data is unchanged")
        except CloudlessError as error:
            warn(
                f"the hand-back was canceled, but the services may still be stopped ({error.message}); to start them, "
                "run `cloudless compose up --no-take-over`"
            )
        else:
            restarted = ", and the cluster's services are running again" if services else ""
            report(f"the hand-back was canceled: the local data is unchanged{restarted}")

    def _finish(self) -> None:
        plan = self._remaining
        installation = Installation(
            self._client, self._prepared, plan, self._record, self._store, self._archives, self._engine
        )
        try:
            self._archives.download(self._client, self._namespace, plan.destinations)
            installation.run()
            self._store.require_unchanged()
            self._require_unchanged_sources()
            deployed = self._read_deployed()
            workloads = [*deployed.services.values(), *deployed.one_offs]
            remove_services(
                self._client,
                self._namespace,
                self._project,
                workloads,
                self._options,
            )
            self._store.save(replace(installation.record, is_complete=True))
        except RecordChanged:
            warn("the hand-back was abandoned, so do not start Docker Compose: the local data is incomplete")
            raise
        except BaseException as error:
            warn(
                f"the hand-back is unfinished, so do not start Docker Compose yet. To finish it, {_REPEAT}. To start "
                "the cluster's services instead, run `cloudless compose up --no-take-over`"
            )
            if isinstance(error, OSError):
                raise Unavailable(f"cannot put the data in place: {error}") from error
            raise
        finally:
            _report_kept_data(installation.record)
        self._archives.delete()

    def _read_deployed(self) -> DeployedProject:
        return read_deployed_project(self._client, self._namespace)


def _is_active(workload: Workload) -> bool:
    return not is_stopped(workload) or has_pending_start(workload)


def _report_kept_data(record: HandBackRecord) -> None:
    for source, volume in record.kept:
        report(f"the old data of {source} is kept in Docker volume {volume}")
