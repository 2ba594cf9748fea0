"""Read the status of deployed Compose projects and their services, for `compose ls` and `compose ps`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from cloudless.client.compose.deployed_project import DeployedProject, list_tasks, list_workloads, read_deployed_project
from cloudless.client.compose.identity.project_metadata import list_records
from cloudless.client.compose.identity.target import NamespaceRead, verify_target
from cloudless.client.compose.project_options import ProjectOptions
from cloudless.client.operations.tasks.queries import TERMINAL_STATES
from cloudless.client.transport.concurrency import map_concurrently
from cloudless.client.transport.read_cache import reuse_reads
from cloudless.client.transport.rpc_catalog import GET_STATUS, GET_WORKLOAD
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.names import NAME_ANNOTATION
from cloudless.core.compose.plan.project_workloads import get_service_name, is_stopped
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION, PROJECT_LABEL
from cloudless.errors import CloudlessError, Denied, InvalidSpec
from cloudless.rpc.v1.cluster_pb2 import GetStatusRequest
from cloudless.rpc.v1.network_pb2 import Exposure
from cloudless.rpc.v1.objects_pb2 import DESIRED_RUNNING
from cloudless.rpc.v1.problem_pb2 import ClusterProblem
from cloudless.rpc.v1.workload_pb2 import ApplyResult, GetWorkloadRequest, Task, Workload


@dataclass(frozen=True, slots=True, kw_only=True)
class ProjectSummary:
    """A deployed project. `origin` and `deployed_by` describe its last deployment, and are "" if unknown."""

    name: str
    namespace: str
    services: int
    running: int
    origin: str = ""
    deployed_by: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceStatus:
    """A service or a one-off task.

    `tasks` contains the active tasks. If a slot has no active task, it contains the slot's most recent task, provided
    that the task exited on its own.
    """

    service: str
    workload: Workload
    tasks: Sequence[Task]
    exposure: Exposure

    @property
    def state(self) -> str:
        return "STOPPED" if is_stopped(self.workload) else self.workload.summary.state


def list_projects(client: Client, namespace: str = "") -> list[ProjectSummary]:
    """Return the project in a namespace, or the projects in all namespaces if `namespace` is empty."""
    workloads = list_workloads(client, namespace)
    return list(_summarize_projects(workloads, dict(list_records(client, namespace)) if workloads else {}))


def has_project(client: Client, namespace: str) -> bool:
    """Return whether the caller can see a Compose project in a namespace."""
    try:
        return bool(read_deployed_project(client, namespace).services)
    except (Denied, InvalidSpec):
        return False


def read_project(client: Client, choice: ProjectOptions, *later_reads: NamespaceRead) -> DeployedProject:
    """Read the deployed state of a project for an operation that changes nothing. Only the project name is required.

    `later_reads` are prefetched, for a caller that is inside `reuse_reads`.
    """
    project = choice.find_project()
    name = project.name if project else choice.name
    with reuse_reads():
        verify_target(client, choice, project, list_workloads, *later_reads)
        return read_deployed_project(client, choice.resolve_namespace(project), name)


def select_workloads(deployed: DeployedProject, services: Sequence[str]) -> list[Workload]:
    """Return the workloads of the given services, or of all services, including one-off tasks. Raises NotFound."""
    selected = deployed.select(services) if services else deployed.services
    one_offs = (workload for workload in deployed.one_offs if not services or get_service_name(workload) in services)
    return [*selected.values(), *one_offs]


def list_statuses(client: Client, namespace: str, workloads: Iterable[Workload]) -> list[ServiceStatus]:
    tasks = list_tasks(client, namespace)
    return map_concurrently(partial(_read_status, client, all_tasks=tasks), workloads)


def read_problems(client: Client, namespace: str) -> Sequence[ClusterProblem]:
    try:
        return client.call(GET_STATUS, GetStatusRequest(namespace=namespace)).cluster_problems
    except CloudlessError:  # The tasks are still worth listing.
        return []


def list_problems(client: Client, namespace: str, workloads: Sequence[Workload]) -> list[ClusterProblem]:
    """Return the cluster problems that affect the workloads or their volumes, and their causes."""
    problems = read_problems(client, namespace)
    names = {f"{namespace}/{workload.record.name}" for workload in workloads}
    selected = [
        problem
        for problem in problems
        if not names.isdisjoint(problem.workloads)
        or any(_uses_volume(workload, volume) for workload in workloads for volume in problem.volumes)
    ]
    ids = {problem_id for problem in selected for problem_id in (problem.id, problem.group, *problem.causes)}
    return [problem for problem in problems if problem.id in ids]


def _uses_volume(workload: Workload, qualified_name: str) -> bool:
    from cloudless.core.volumes.names import parse_name  # Loading the model would slow down every `compose ps`.

    namespace, _, name = qualified_name.partition("/")
    record, parsed = workload.record, parse_name(name)
    is_mounted = parsed.workload == record.name if parsed else any(mount.claim == name for mount in record.spec.volumes)
    return namespace == record.namespace and is_mounted


def list_addresses(exposure: Exposure, tasks: Iterable[Task]) -> tuple[str, ...]:
    """Return the external addresses of a service: its URLs, published ports and host ports."""
    fixed = (
        f"{task.observed.host}:{port.host_port}" for task in tasks for port in task.desired.spec.ports if port.host_port
    )
    return tuple(dict.fromkeys((*(entry.address for entry in exposure.entries if entry.kind != "name"), *fixed)))


def read_addresses(client: Client, result: ApplyResult) -> tuple[str, ...]:
    """Return the external addresses of a service that `up` has deployed."""
    tasks = (task for task in list_tasks(client, result.namespace) if task.desired.workload == result.name)
    return list_addresses(result.exposure, (task for task in tasks if task.state == "RUNNING"))


def _read_status(client: Client, workload: Workload, all_tasks: Sequence[Task]) -> ServiceStatus:
    record = workload.record
    tasks = [task for task in all_tasks if task.desired.workload_uid == record.uid]
    active = [task for task in tasks if task.state not in TERMINAL_STATES]
    # After a rollback, the tasks of the current template can be older than the tasks of the failed release.
    current_last = sorted(tasks, key=lambda task: task.desired.task_generation == record.task_generation)
    last = {task.desired.slot: task for task in current_last if not task.desired.run}.values()
    exited = [task for task in last if task.state in TERMINAL_STATES and task.desired.desired == DESIRED_RUNNING]
    request = GetWorkloadRequest(namespace=record.namespace, name=record.name, with_exposure=True)
    return ServiceStatus(
        service=get_service_name(workload),
        workload=workload,
        tasks=sorted((*active, *(() if is_stopped(workload) else exited)), key=lambda task: task.desired.slot),
        exposure=client.call(GET_WORKLOAD, request).exposure if active and record.spec.ports else Exposure(),
    )


def _summarize_projects(
    workloads: Iterable[Workload], records: Mapping[str, ProjectRecord]
) -> Iterator[ProjectSummary]:
    by_namespace: dict[str, list[Workload]] = {}
    for workload in workloads:
        record = workload.record
        if record.labels.get(PROJECT_LABEL) == record.namespace and ONE_OFF_ANNOTATION not in record.annotations:
            by_namespace.setdefault(record.namespace, []).append(workload)
    for namespace, services in sorted(by_namespace.items()):
        name = services[0].record.annotations.get(NAME_ANNOTATION, namespace)
        running = sum(workload.summary.running > 0 for workload in services)
        project = ProjectSummary(name=name, namespace=namespace, services=len(services), running=running)
        origins = records[namespace].origins if namespace in records else ()
        yield replace(project, origin=str(origins[0]), deployed_by=origins[0].user) if origins else project
