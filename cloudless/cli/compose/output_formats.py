"""Define the table and JSON output for Compose projects, services and conversion results."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import TYPE_CHECKING

from cloudless.cli.options.durations import format_age
from cloudless.cli.output.formats import Column, Listing
from cloudless.cli.output.object_views import format_exit, format_ready, now_ms, workload_state
from cloudless.client.compose.status import ProjectSummary, ServiceStatus, list_addresses
from cloudless.core.compose.plan.project_workloads import is_stopped
from cloudless.core.compose.project import format_path
from cloudless.rpc.v1.network_pb2 import Exposure
from cloudless.rpc.v1.problem_pb2 import ClusterProblem
from cloudless.rpc.v1.workload_pb2 import Task

if TYPE_CHECKING:
    from cloudless.core.compose.convert.conversion_report import SettingResult
    from cloudless.core.compose.convert.inputs_and_outputs import Conversion, SecretOrConfig
    from cloudless.core.compose.plan.placement import ServicePlacement

WAITING = "WAITING"
"""The displayed state of a replica that has no active task because it is waiting for its volume."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskRow:
    """A row of `compose ps`, which represents a task or a service without tasks.

    `state` is the API's value, and `displayed_state` replaces it in tables. `problems` lists the IDs of the cluster
    problems that affect the service. `replica` is the number for `--index`, if the service has several replicas.
    """

    service: str
    state: str
    image: str
    ports: tuple[str, ...]
    task: str = ""
    replica: str = "-"
    node: str = ""
    ready: str = "-"
    exit: str = "-"
    restarts: int = 0
    age: str = "-"
    displayed_state: str = ""
    problems: tuple[str, ...] = ()


ROWS: Listing[TaskRow] = Listing(
    kind="task",
    name=lambda row: row.task,
    plain=lambda row: _row_to_dict(row),
    columns=[
        Column("SERVICE", lambda row: row.service),
        Column("#", lambda row: row.replica, optional=True),
        Column("CONTAINER", lambda row: row.task or "-"),
        Column("STATE", lambda row: row.displayed_state or row.state),
        Column("READY", lambda row: row.ready),
        Column("EXIT", lambda row: row.exit, optional=True),
        Column("NODE", lambda row: row.node or "-"),
        Column("RESTARTS", lambda row: str(row.restarts)),
        Column("AGE", lambda row: row.age),
        Column("PORTS", lambda row: ", ".join(row.ports) or "-"),
        Column("IMAGE", lambda row: row.image, wide=True),
    ],
)
PROJECTS: Listing[ProjectSummary] = Listing(
    kind="project",
    name=lambda project: project.name,
    plain=asdict,
    columns=[
        Column("NAME", lambda project: project.name),
        Column(
            "NAMESPACE", lambda project: "-" if project.namespace == project.name else project.namespace, optional=True
        ),
        Column("SERVICES", lambda project: str(project.services)),
        Column("RUNNING", lambda project: str(project.running)),
        Column("DEPLOYED BY", lambda project: project.deployed_by or "-"),
        Column("ORIGIN", lambda project: project.origin or "-"),
    ],
)
VERDICTS: Listing[SettingResult] = Listing(
    kind="line",
    name=lambda verdict: format_path(verdict.path),
    plain=lambda verdict: {
        "file": verdict.place.file,
        "line": verdict.place.line,
        "key": format_path(verdict.path),
        "fate": verdict.outcome.value,
        "words": verdict.message,
        "field": verdict.field,
    },
    columns=[
        Column("PLACE", lambda verdict: str(verdict.place)),
        Column("KEY", lambda verdict: format_path(verdict.path)),
        Column("FATE", lambda verdict: verdict.outcome.value),
        Column("NOTE", lambda verdict: verdict.message),
    ],
)


def list_rows(statuses: Iterable[ServiceStatus], problems: Sequence[ClusterProblem]) -> Iterator[TaskRow]:
    """Yield a row for each task of the services, and a row for each service without tasks."""
    for status in statuses:
        workload, record = status.workload, status.workload.record
        name = f"{record.namespace}/{record.name}"
        ids = tuple(problem.id for problem in problems if name in problem.workloads)
        waiting = WAITING if f"workload-waiting/{name}" in ids else ""
        for task in status.tasks:
            row = _build_row(status.service, task, status.exposure)
            if any(other.desired.slot for other in status.tasks):
                row = replace(row, replica=str(task.desired.slot + 1))
            yield replace(row, problems=ids, displayed_state=waiting if task.state == "FAILED" else "")
        if not status.tasks:
            yield TaskRow(
                service=status.service,
                state=status.state,
                displayed_state="" if is_stopped(workload) else waiting or workload_state(workload),
                image=record.spec.image,
                ports=(),
                problems=ids,
            )


def list_prerequisites(conversion: Conversion) -> Iterator[str]:
    """Yield the manual steps that are required before the output of `compose convert` can be applied."""
    needs, namespace_option = conversion.prerequisites, f"-n {conversion.namespace}"
    for image in dict.fromkeys(build.image for build in needs.builds.values()):
        yield f"build image {image}, then run `cloudless image push {namespace_option} {image}`"
    for folder in needs.folders.values():
        path = shlex.quote(folder.path)
        push = f"cloudless folder push {namespace_option} {folder.name} {path}"
        if folder.missing:
            yield f"to provide the empty directory that is mounted, run `mkdir -p {path} && {push}`"
        else:
            yield f"to upload the folder to the cluster, run `{push}`"
    contents: Mapping[str, Mapping[str, SecretOrConfig]] = {"secret": needs.secrets, "config": needs.configs}
    for kind, named in contents.items():
        for content in named.values():
            value = "" if content.file else f", where FILE contains the value from {content.place}"
            yield (
                f"to create {kind} {content.name}, run `cloudless {kind} set {namespace_option} {content.name} -f "
                f"{shlex.quote(content.file or 'FILE')}`{value}"
            )


def _row_to_dict(row: TaskRow) -> dict[str, object]:
    fields = asdict(row) | {"ports": list(row.ports), "problems": list(row.problems)}
    del fields["displayed_state"], fields["replica"]
    return fields


def _build_row(service: str, task: Task, exposure: Exposure) -> TaskRow:
    return TaskRow(
        service=service,
        state=task.state,
        image=task.desired.spec.image,
        ports=list_addresses(exposure, [task]) if task.state == "RUNNING" else (),
        task=task.desired.id,
        node=task.desired.node_id,
        ready=format_ready(task),
        exit=format_exit(task) if task.state != "RUNNING" else "-",
        restarts=task.observed.restarts,
        age=format_age(task.desired.created_at_ms, now_ms()),
    )


def format_placements(placements: Mapping[str, ServicePlacement], node_count: int) -> Iterator[str]:
    """Yield the lines of a table, unless there is only one node. The reasons are not truncated."""
    if node_count == 1:
        return
    rows = [(service, ", ".join(placement.nodes) or "-", placement.reason) for service, placement in placements.items()]
    rows = [("SERVICE", "NODE", "PLACEMENT"), *rows] if rows else []
    widths = [max((len(row[column]) for row in rows), default=0) for column in (0, 1)]
    for service, nodes, reason in rows:
        yield f"{service:<{widths[0]}}  {nodes:<{widths[1]}}  {reason}"


def to_placement_document(placement: ServicePlacement) -> dict[str, object]:
    return {"placement": {"nodes": list(placement.nodes), "reason": placement.reason}}
