"""How projects, their services and what they need look."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass, replace
from typing import TYPE_CHECKING

from cloudless.cli.client.methods import GET_WORKLOAD
from cloudless.cli.client.sync_client import Client
from cloudless.cli.compose.deployed import NAME_ANNOTATION, is_stopped, list_tasks, service_of
from cloudless.cli.operations.task_orders import ENDED
from cloudless.cli.options.durations import format_age
from cloudless.cli.output.formats import Column, Listing
from cloudless.cli.output.views import format_exit, format_ready, now_ms
from cloudless.core.compose.project import format_path
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION, PROJECT_LABEL
from cloudless.rpc.v1.network_pb2 import Exposure
from cloudless.rpc.v1.objects_pb2 import DESIRED_RUNNING
from cloudless.rpc.v1.workload_pb2 import GetWorkloadRequest, Task, Workload

if TYPE_CHECKING:
    from cloudless.cli.compose.identity.record import ProjectRecord
    from cloudless.core.compose.convert.ledger import Verdict
    from cloudless.core.compose.convert.values import Content, Conversion


@dataclass(frozen=True, slots=True, kw_only=True)
class Row:
    """A task of a service, or a service that has none."""

    service: str
    state: str
    image: str
    ports: tuple[str, ...]
    task: str = ""
    node: str = ""
    ready: str = "-"
    exit: str = "-"
    restarts: int = 0
    age: str = "-"


@dataclass(frozen=True, slots=True, kw_only=True)
class Listed:
    """A project in a cluster."""

    name: str
    namespace: str
    services: int
    running: int
    origin: str = ""
    deployed_by: str = ""


ROWS: Listing[Row] = Listing(
    kind="task",
    name=lambda row: row.task,
    plain=lambda row: asdict(row) | {"ports": list(row.ports)},
    columns=[
        Column("SERVICE", lambda row: row.service),
        Column("TASK", lambda row: row.task or "-"),
        Column("STATE", lambda row: row.state),
        Column("READY", lambda row: row.ready),
        Column("EXIT", lambda row: row.exit),
        Column("NODE", lambda row: row.node or "-"),
        Column("RESTARTS", lambda row: str(row.restarts)),
        Column("AGE", lambda row: row.age),
        Column("PORTS", lambda row: ", ".join(row.ports) or "-"),
        Column("IMAGE", lambda row: row.image, wide=True),
    ],
)
PROJECTS: Listing[Listed] = Listing(
    kind="project",
    name=lambda one: one.name,
    plain=asdict,
    columns=[
        Column("NAME", lambda one: one.name),
        Column("NAMESPACE", lambda one: one.namespace),
        Column("SERVICES", lambda one: str(one.services)),
        Column("RUNNING", lambda one: str(one.running)),
        Column("DEPLOYED BY", lambda project: project.deployed_by or "-"),
        Column("ORIGIN", lambda project: project.origin or "-"),
    ],
)
VERDICTS: Listing[Verdict] = Listing(
    kind="line",
    name=lambda one: format_path(one.path),
    plain=lambda one: {
        "file": one.place.file,
        "line": one.place.line,
        "key": format_path(one.path),
        "fate": one.fate.value,
        "words": one.words,
        "field": one.field,
    },
    columns=[
        Column("PLACE", lambda one: str(one.place)),
        Column("KEY", lambda one: format_path(one.path)),
        Column("FATE", lambda one: one.fate.value),
        Column("NOTE", lambda one: one.words),
    ],
)


def list_rows(client: Client, namespace: str, workloads: Iterable[Workload]) -> Iterator[Row]:
    """Yield the tasks that have not ended, and of a slot without one the last that ended by itself."""
    tasks = list_tasks(client, namespace)
    for workload in workloads:
        record = workload.record
        own = [one for one in tasks if one.desired.workload_uid == record.uid]
        living = [one for one in own if one.state not in ENDED]
        last = {one.desired.slot: one for one in own}.values()
        ended = [one for one in last if one.state in ENDED and one.desired.desired == DESIRED_RUNNING]
        shown = sorted((*living, *(() if is_stopped(workload) else ended)), key=lambda one: one.desired.slot)
        request = GetWorkloadRequest(namespace=namespace, name=record.name, with_exposure=True)
        exposure = client.call(GET_WORKLOAD, request).exposure if living and record.spec.ports else Exposure()
        yield from (_build_row(service_of(workload), one, exposure) for one in shown)
        if not shown:
            state = "STOPPED" if is_stopped(workload) else workload.summary.state
            yield Row(service=service_of(workload), state=state, image=record.spec.image, ports=())


def list_addresses(exposure: Exposure, tasks: Iterable[Task]) -> tuple[str, ...]:
    """Return where a service is reached from outside: its URLs, its published ports, its tasks' own."""
    fixed = (
        f"{one.observed.host}:{port.host_port}" for one in tasks for port in one.desired.spec.ports if port.host_port
    )
    return tuple(dict.fromkeys((*(one.address for one in exposure.entries if one.kind != "name"), *fixed)))


def list_projects(workloads: Iterable[Workload], records: Mapping[str, ProjectRecord]) -> Iterator[Listed]:
    found: dict[str, list[Workload]] = {}
    for one in workloads:
        record = one.record
        if record.labels.get(PROJECT_LABEL) == record.namespace and ONE_OFF_ANNOTATION not in record.annotations:
            found.setdefault(record.namespace, []).append(one)
    for namespace, own in sorted(found.items()):
        name = own[0].record.annotations.get(NAME_ANNOTATION, namespace)
        running = sum(one.summary.running > 0 for one in own)
        project = Listed(name=name, namespace=namespace, services=len(own), running=running)
        origins = records[namespace].origins if namespace in records else ()
        yield replace(project, origin=str(origins[0]), deployed_by=origins[0].user) if origins else project


def list_first_steps(conversion: Conversion) -> Iterator[str]:
    """Yield what has to be done before the manifests can be applied by hand."""
    needs, where = conversion.needs, f"-n {conversion.namespace}"
    for image in dict.fromkeys(one.image for one in needs.builds.values()):
        yield f"build {image}, then `cloudless image push {where} {image}`"
    for folder in needs.folders.values():
        made = "make the folder, then " if folder.missing else ""
        yield f"{made}`cloudless folder push {where} {folder.name} {shlex.quote(folder.path)}`"
    contents: Mapping[str, Mapping[str, Content]] = {"secret": needs.secrets, "config": needs.configs}
    for kind, named in contents.items():
        for one in named.values():
            value = "" if one.file else f", with the value of {one.place}"
            yield f"`cloudless {kind} set {where} {one.name} -f {shlex.quote(one.file or 'FILE')}`{value}"


def _build_row(service: str, task: Task, exposure: Exposure) -> Row:
    return Row(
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
