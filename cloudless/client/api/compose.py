"""The public API for Compose projects. The Compose modules are imported on first use, because they are large."""

from __future__ import annotations

import os
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from datetime import datetime
from os import PathLike
from typing import TYPE_CHECKING

from cloudless.client.api.compose_results import (
    ComposeChange,
    ComposeLogLine,
    ComposePlan,
    ComposeProject,
    ComposeRelease,
    ComposeRollback,
    ComposeService,
)
from cloudless.client.api.logs import build_request, to_log_line
from cloudless.client.api.session import SessionBound
from cloudless.client.api.stream import Stream
from cloudless.client.api.tasks import ExecResult, to_exec_result, to_task, validate_command
from cloudless.client.api.timestamps import to_datetime, to_unix_ms
from cloudless.client.compose.project_options import ProjectOptions
from cloudless.client.identity.namespace_source import NamespaceSource
from cloudless.client.operations.tasks.exec import execute_command
from cloudless.client.operations.tasks.queries import find_running_task
from cloudless.client.operations.timeouts import UP_TIMEOUT_S
from cloudless.client.transport.read_cache import reuse_reads
from cloudless.client.transport.sync_client import Client
from cloudless.errors import FieldViolation, InvalidSpec

if TYPE_CHECKING:
    from cloudless.client.compose.logs import ServiceOutput
    from cloudless.client.compose.status import ServiceStatus
    from cloudless.core.compose.plan.placement import ServicePlacement
    from cloudless.rpc.v1.workload_pb2 import ApplyResult, PlannedWorkload


class Compose(SessionBound):
    """The Compose projects of a cluster.

    Each project uses the namespace with the project's name, unless you pass a `namespace` to a method or to `connect`.
    The default namespace of a context does not apply.
    """

    def up(
        self,
        *files: str | PathLike[str],
        name: str | None = None,
        namespace: str | None = None,
        services: Sequence[str] = (),
        profiles: Sequence[str] = (),
        variables: Mapping[str, str] | None = None,
        ignore: Sequence[str] = (),
        build: bool | None = None,
        same_project: bool = False,
        bind_mounts: bool | None = None,
        recreate: bool = False,
        remove_orphans: bool = False,
        assume_yes: bool = False,
        update_secrets: bool | None = None,
        accept: Sequence[str] = (),
        timeout: float = UP_TIMEOUT_S,
    ) -> tuple[ComposeChange, ...]:
        """Build, upload and deploy a project, and wait until its services are running, like `cloudless compose up -d`.

        Images are built with the local `docker` CLI, and each line of its output is a progress event. The method does
        not copy data from a project that has run in the local Docker; use `cloudless compose up --take-over` for that.

        Args:
            files: The Compose files, which are merged in order. Default: the files that the CLI finds in the working
                directory or its parents.
            name: The project name. Default: the `name` in the Compose file, or the name of its directory.
            services: Deploy only these services and their dependencies.
            profiles: Enable the services in these profiles.
            variables: Values for `${NAME}` in the Compose files. They override the environment and the `.env` file.
            ignore: Compose settings to ignore, such as `runtime` or `web.cpuset`.
            build: `True` builds all images, and `False` builds none. Default: build the images that the cluster does
                not have.
            same_project: Update the deployed project even if it was deployed from a different location.
            bind_mounts: `True` mounts local paths such as `./data` directly from this machine, which must be a node.
                `False` copies them to the cluster. The project remembers the choice. Default: the remembered choice,
                or `False` for a new project.
            recreate: Replace the tasks even if nothing has changed.
            remove_orphans: Remove the services that are no longer in the Compose files.
            assume_yes: Has no effect, because only `accept` confirms a risk.
            update_secrets: `True` replaces the secrets that have a different value in the cluster, and confirms
                nothing else. `False` keeps the values in the cluster. Default: a replacement raises `Conflict`.
            accept: The [kinds of risk](../guides/safeguards.md#risks) to accept, such as `password`.
            timeout: The seconds to wait. If you omit it, the wait continues for up to an hour while a migration is
                making progress.

        Raises:
            InvalidSpec: A Compose file is invalid, or contains a setting that cloudless does not support.
            Conflict: The deployment has a risk that is not in `accept`, would endanger data, or conflicts with another
                project.
            RolloutFailed: A service failed or keeps crashing.
            WaitTimeout: A service is not running after `timeout`.
        """
        from cloudless.client.compose.deployment.conversion import ServiceSelection
        from cloudless.client.compose.deployment.preparation import prepare_deployment
        from cloudless.client.compose.hooks import Hooks
        from cloudless.client.compose.placement.service_nodes import read_placements
        from cloudless.client.compose.up import UpOptions, deploy_project
        from cloudless.core.compose.safeguards.risk import parse_kinds

        selection = ServiceSelection(services=_to_names("services", services), build=build, bind_mounts=bind_mounts)
        options = UpOptions(timeout_s=timeout, recreate=recreate, remove_orphans=remove_orphans, assume_yes=assume_yes)
        with self._session.operation() as client, reuse_reads():
            choice = self._select_files(files, name, namespace, profiles, variables, ignore, same_project)
            choice.update_secrets = update_secrets
            choice.accepted_risks = parse_kinds(_to_names("accept", accept))
            invocation, prepared = prepare_deployment(client, choice, selection, Hooks())
            results = deploy_project(invocation, prepared, options)
            placements = read_placements(client, prepared)
        return tuple(_to_change(service, result, placements[service]) for service, result in results.items())

    def plan(
        self,
        *files: str | PathLike[str],
        name: str | None = None,
        namespace: str | None = None,
        services: Sequence[str] = (),
        profiles: Sequence[str] = (),
        variables: Mapping[str, str] | None = None,
        ignore: Sequence[str] = (),
        build: bool | None = None,
        same_project: bool = False,
        bind_mounts: bool | None = None,
    ) -> ComposePlan:
        """Return the changes that `up` would make with the same arguments, without building or changing anything.

        Notes and warnings, such as data that a service would lose access to, are progress events.

        Raises:
            InvalidSpec: A Compose file is invalid, or contains a setting that cloudless does not support.
            Conflict: The project conflicts with another project or workload.
        """
        from cloudless.client.compose.deployment.conversion import ServiceSelection
        from cloudless.client.compose.deployment.preparation import prepare_deployment
        from cloudless.client.compose.dry_run import dry_run_deployment
        from cloudless.client.compose.hooks import Hooks
        from cloudless.client.compose.placement.service_nodes import predict_placements

        selection = ServiceSelection(services=_to_names("services", services), build=build, bind_mounts=bind_mounts)
        with self._session.operation() as client, reuse_reads():
            choice = self._select_files(files, name, namespace, profiles, variables, ignore, same_project)
            choice.is_read_only = True
            invocation, prepared = prepare_deployment(client, choice, selection, Hooks())
            steps, workloads, port_conflict = dry_run_deployment(invocation, prepared)
            if port_conflict:
                raise port_conflict
            placements = predict_placements(client, prepared, workloads)
        changes = tuple(
            _to_change(service, workload, placements[service])
            for service, workload in zip(prepared.conversion.manifests, workloads, strict=True)
        )
        has_changes = bool(steps) or any(change.action != "unchanged" for change in changes)
        return ComposePlan(changes=changes, steps=tuple(steps), has_changes=has_changes)

    def down(
        self,
        name: str,
        *,
        namespace: str | None = None,
        services: Sequence[str] = (),
        volumes: bool = False,
        same_project: bool = False,
        timeout: float = 600.0,
    ) -> None:
        """Stop and remove the services of a project. Its secrets and configuration files are kept.

        Args:
            services: Remove only these services.
            volumes: Also delete the volumes that the services have mounted, with their data. Unless
                `services` is set, this also deletes the project's releases.
            same_project: Remove the project even if the working directory contains a different project with its name.

        Raises:
            NotFound: One of `services` is not deployed.
            Conflict: The namespace contains a different project.
            WaitTimeout: A service still has tasks after `timeout`. Call the method again to finish the removal.
        """
        from cloudless.client.compose.down import DownOptions, remove_project
        from cloudless.client.compose.hooks import Hooks

        selected = _to_names("services", services)
        options = DownOptions(timeout_s=timeout, services=selected, volumes=volumes, assume_yes=volumes)
        with self._session.operation() as client:
            choice = replace(self._select_deployed(name, namespace), same_project=same_project)
            remove_project(client, choice, options, Hooks())

    def history(self, name: str, *, namespace: str | None = None) -> tuple[ComposeRelease, ...]:
        """Return the retained releases of a project, newest first."""
        from cloudless.client.compose.releases.history import list_releases
        from cloudless.client.compose.releases.restore_points import has_point
        from cloudless.rpc.v1.objects_pb2 import ReleaseStatus

        with self._session.operation() as client:
            releases = list_releases(client, self._select_deployed(name, namespace).resolve_namespace(None))
        return tuple(
            ComposeRelease(
                number=release.number,
                status=ReleaseStatus.Name(release.status).removeprefix("RELEASE_STATUS_"),
                created_at=to_datetime(release.created_at_ms),
                created_by=release.created_by or None,
                restored=release.restored_number or None,
                changes={change.service: change.action for change in release.changes},
                commit=release.source.commit or None,
                restore_point=tuple(release.restore_point.volumes) if has_point(release) else (),
                restored_data=bool(release.restored_point_number),
            )
            for release in releases
        )

    def rollback(
        self,
        name: str,
        *,
        namespace: str | None = None,
        to: int | None = None,
        with_data: bool = False,
        dry_run: bool = False,
        run_jobs: bool = False,
        same_project: bool = False,
        assume_yes: bool = False,
        accept: Sequence[str] = (),
        timeout: float = 600.0,
    ) -> ComposeRollback:
        """Restore all services of an earlier release, and wait until they are running.

        Secrets that were rotated outside of `up` are kept. So is the data in volumes, unless you set `with_data`.

        Args:
            to: The number of the release to restore. Default: the last healthy release before the newest release.
            with_data: Also restore the data that the release last had, from the restore point of the following
                release. Later writes remain only in a copy. No further confirmation is needed.
            dry_run: Return the changes without making them.
            run_jobs: Run completed jobs, such as migrations, again.
            same_project: Continue even if the working directory contains a different project with the same name.
            assume_yes: Has no effect, because only `accept` confirms a risk.
            accept: The [kinds of risk](../guides/safeguards.md#risks) to accept, such as `empty-volume`.

        Raises:
            NotFound: The release does not exist.
            Conflict: The rollback has a risk that is not in `accept`, a part of the release is no longer available, or
                the newest release is itself a rollback and `to` is not set. With `with_data`, also if the data cannot
                be restored.
            RolloutFailed: A service failed or keeps crashing.
            WaitTimeout: A service is not running after `timeout`.
        """
        from cloudless.client.compose.hooks import Hooks
        from cloudless.client.compose.identity.project_name_conflicts import open_project
        from cloudless.client.compose.releases.rollback import RollbackOptions, roll_back_project
        from cloudless.core.compose.safeguards.risk import parse_kinds

        if to is not None and not 0 < to < 2**63:
            raise InvalidSpec(
                [FieldViolation("to", "must be a release number")], hint="call `history` to list the releases"
            )
        accepted = parse_kinds(_to_names("accept", accept))
        options = RollbackOptions(
            timeout_s=timeout,
            release=to or 0,
            run_jobs=run_jobs,
            with_data=with_data,
            assume_yes=with_data,
            dry_run=dry_run,
            accepted_risks=accepted,
        )
        with self._session.operation() as client:
            choice = replace(self._select_deployed(name, namespace), same_project=same_project)
            deployed, _ = open_project(client, choice, None)
            result = roll_back_project(client, deployed.namespace, options, Hooks())
        return ComposeRollback(
            restored=result.restored_number,
            release=result.number or None,
            changes={change.service: change.action for change in result.changes},
            replaced=result.replaced_number,
            volumes=tuple(result.data.volumes),
            data_time=to_datetime(result.data.captured_at_ms) if with_data else None,
            reverted_seconds=float(result.data.reverted_s),
            stopped_services=tuple(result.data.stopped_services),
            notes=tuple(result.notes),
        )

    def ps(self, name: str, *, namespace: str | None = None) -> tuple[ComposeService, ...]:
        """Return the services of a project in start order, including the services that are stopped or have exited.

        Raises:
            NotFound: The project is not deployed.
        """
        from cloudless.client.compose.deployed_project import list_tasks
        from cloudless.client.compose.status import list_statuses, read_project

        with self._session.operation() as client, reuse_reads():
            choice = replace(self._select_deployed(name, namespace), is_read_only=True)
            deployed = read_project(client, choice, list_tasks)
            return tuple(map(_to_service, list_statuses(client, deployed.namespace, deployed.select(()).values())))

    def exec(
        self,
        name: str,
        service: str,
        command: Sequence[str],
        *,
        namespace: str | None = None,
        at: float | datetime | None = None,
        stdin: bytes | None = None,
    ) -> ExecResult:
        """Run a command in a service, and wait until it exits. A nonzero exit code does not raise an exception.

        Args:
            command: The program and its arguments. The command does not run in a shell.
            at: Run it in a temporary copy of the service as it was at this time, which must have a time zone, or this
                many seconds ago. The result's `data_at` is the time of the copy's data.
            stdin: The complete standard input of the command.

        Raises:
            NotFound: The service is not deployed, has no running task, or has no backup that is as old as `at`.
            Conflict: The service cannot be copied, or no node has the memory or the disk space for the copy.
            RolloutFailed: The copy did not start.
            Unavailable: The connection was lost, which also stops the command.
        """
        from cloudless.client.compose.status import read_project
        from cloudless.client.operations import service_copies

        validate_command(command)
        if isinstance(at, datetime) and at.utcoffset() is None:
            raise InvalidSpec([FieldViolation("at", "must have a time zone, such as datetime.UTC")])
        with self._session.operation() as client:
            project = read_project(client, self._select_deployed(name, namespace))
            record = (project.select([service])[service] if at is None else project.select_for_copy(service)).record
            if at is None:
                task_id = find_running_task(client, record.namespace, record.name)
                return to_exec_result(execute_command(client, task_id, command, stdin=stdin))
            with service_copies.open_copy(client, record.namespace, record.name, to_unix_ms(at)) as copy:
                result = execute_command(client, service_copies.wait_until_usable(client, copy), command, stdin=stdin)
                if result.exit_code:
                    service_copies.warn_if_stopped(client, copy)
                return replace(to_exec_result(result), data_at=to_datetime(copy.data_at_ms))

    def logs(
        self,
        name: str,
        *,
        namespace: str | None = None,
        services: Sequence[str] = (),
        follow: bool = False,
        tail: int | None = None,
        since: float | datetime | None = None,
        until: float | datetime | None = None,
        previous: bool = False,
    ) -> Stream[ComposeLogLine]:
        """Return the output of all services, or of the given `services`. The options are as for `Workloads.logs`.

        Raises:
            NotFound: The project or one of `services` is not deployed.
            Unavailable: The output of a task cannot be read. This error is raised at the end of the iteration.
        """
        from cloudless.client.compose.logs import read_service_logs
        from cloudless.client.compose.status import read_project

        def open_lines(client: Client) -> Iterator[ComposeLogLine]:
            deployed = read_project(client, replace(self._select_deployed(name, namespace), is_read_only=True))
            requests = {
                service: build_request(
                    namespace=deployed.namespace,
                    workload=workload.record.name,
                    follow=follow,
                    tail=tail,
                    since=since,
                    until=until,
                    previous=previous,
                )
                for service, workload in deployed.select(_to_names("services", services)).items()
            }
            return _to_lines(read_service_logs(client, requests))

        return self._session.stream(open_lines)

    def list(self, *, namespace: str | None = None) -> tuple[ComposeProject, ...]:
        """Return the deployed projects, sorted by namespace."""
        from cloudless.client.compose.status import list_projects

        with self._session.operation() as client:
            projects = list_projects(client, self._select_namespace(namespace))
        return tuple(
            ComposeProject(
                name=project.name,
                namespace=project.namespace,
                services=project.services,
                running=project.running,
                origin=project.origin or None,
                deployed_by=project.deployed_by or None,
            )
            for project in projects
        )

    def _select_files(
        self,
        files: Sequence[str | PathLike[str]],
        name: str | None,
        namespace: str | None,
        profiles: Sequence[str],
        variables: Mapping[str, str] | None,
        ignore: Sequence[str],
        same_project: bool,
    ) -> ProjectOptions:
        return ProjectOptions(
            files=tuple(os.fspath(file) for file in files),
            name=name or "",
            namespace=self._select_namespace(namespace),
            profiles=_to_names("profiles", profiles),
            variables=_validate_variables(variables or {}),
            ignored=_to_names("ignore", ignore),
            same_project=same_project,
        )

    def _select_deployed(self, name: str, namespace: str | None) -> ProjectOptions:
        if not name:  # An empty name would select the project in the working directory.
            raise InvalidSpec(
                [FieldViolation("name", "must not be empty")], hint="pass the name of the Compose project"
            )
        return ProjectOptions(name=name, namespace=self._select_namespace(namespace))

    def _select_namespace(self, namespace: str | None) -> str:
        """Return the explicitly selected namespace, or "". A context's default would put all projects in one place."""
        is_default = self._session.find_namespace_source(namespace) is NamespaceSource.CONTEXT
        return "" if is_default else self._session.select_namespace(namespace)


def _validate_variables(variables: Mapping[str, str]) -> Mapping[str, str]:
    if problems := [
        FieldViolation(f"variables[{name!r}]", f"must be a string, not {type(value).__name__}")
        for name, value in variables.items()
        if not isinstance(value, str)
    ]:
        raise InvalidSpec(problems, hint="convert the value with `str()`")
    return variables


def _to_names(argument: str, names: Sequence[str]) -> tuple[str, ...]:
    if isinstance(names, str):
        raise InvalidSpec([FieldViolation(argument, "must be a list of names, not a string")], hint=f"pass [{names!r}]")
    return tuple(names)


def _to_change(service: str, result: ApplyResult | PlannedWorkload, placement: ServicePlacement) -> ComposeChange:
    return ComposeChange(
        service=service,
        namespace=result.namespace,
        workload=result.name,
        action=result.action,
        nodes=placement.nodes,
        placement_reason=placement.reason,
        overwritten_edits=tuple(edit.field for edit in getattr(result, "overwritten_edits", ())),
    )


def _to_service(status: ServiceStatus) -> ComposeService:
    from cloudless.client.compose.status import list_addresses

    running = [task for task in status.tasks if task.state == "RUNNING"]
    return ComposeService(
        name=status.service,
        namespace=status.workload.record.namespace,
        workload=status.workload.record.name,
        state=status.state,
        addresses=list_addresses(status.exposure, running) if running else (),
        tasks=tuple(map(to_task, status.tasks)),
    )


def _to_lines(outputs: Generator[ServiceOutput, None, None]) -> Iterator[ComposeLogLine]:
    with closing(outputs):
        for output in outputs:
            for line in map(to_log_line, output.lines):
                yield ComposeLogLine(
                    service=output.service, text=line.text, task_id=line.task_id, stream=line.stream, time=line.time
                )
