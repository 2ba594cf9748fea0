"""Define the table and JSON output for nodes, workloads, tasks and other core resources. Each resource type has one
`Listing`.
"""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.options.durations import format_age, format_duration
from cloudless.cli.output.formats import Column, Listing
from cloudless.cli.output.serialization import format_enum, to_plain
from cloudless.client.operations.volumes.move_progress import describe_move
from cloudless.core.cluster.seeds.addresses import join_address
from cloudless.core.text.folder_names import describe_volume_name, replace_folder_names
from cloudless.core.text.qualified_names import qualified as qualified
from cloudless.core.text.workload_state import display_state
from cloudless.rpc.v1.objects_pb2 import (
    EventRecord,
    NodeInfo,
    Resources,
    RolloutStrategy,
    Severity,
    Taint,
    TaintEffect,
    WorkloadSpec,
)

if TYPE_CHECKING:
    from cloudless.client.transport.endpoint_watch import EndpointChange
    from cloudless.rpc.v1.cluster_pb2 import CoordinatorStatus, Joiner, Member, Namespace
    from cloudless.rpc.v1.names_pb2 import Endpoint
    from cloudless.rpc.v1.node_pb2 import Node
    from cloudless.rpc.v1.volume_pb2 import PersistentVolume
    from cloudless.rpc.v1.workload_pb2 import Revision, Task, Workload, WorkloadSummary


def now_ms() -> int:
    return int(time.time() * 1000)


def format_cpu(millicores: int) -> str:
    """Format millicores as a number of cores, such as `2`, `0.25` or `1.5`."""
    return f"{millicores / 1000:g}"


def format_mb(megabytes: int) -> str:
    return f"{megabytes / 1024:.4g}G" if megabytes >= 1024 else f"{megabytes}M"


def format_labels(labels: Any) -> str:
    return ",".join(f"{key}={labels[key]}" for key in sorted(labels)) or "-"


def format_taint(taint: Taint) -> str:
    """Format a taint in the syntax that `node taint` accepts."""
    value = f"={taint.value}" if taint.value else ""
    return f"{taint.key}{value}:{format_enum(TaintEffect.DESCRIPTOR, taint.effect)}"


def format_resources(amounts: Resources) -> str:
    """Format resource quantities, such as CPU and memory, as a comma-separated list. Zero values are omitted."""
    parts = (
        (amounts.cpu_millicores, f"cpu {format_cpu(amounts.cpu_millicores)}"),
        (amounts.memory_mb, f"memory {format_mb(amounts.memory_mb)}"),
        (amounts.storage_mb, f"storage {format_mb(amounts.storage_mb)}"),
        (amounts.bandwidth_mbps, f"bandwidth {amounts.bandwidth_mbps}Mbps"),
        (amounts.gpus, f"gpus {amounts.gpus}"),
    )
    return ", ".join(text for amount, text in parts if amount) or "none"


def _format_last_seen(node: Node) -> str:
    return format_duration(node.last_heard_s) if node.last_heard_s >= 0 else "-"


def get_total_memory_mb(info: NodeInfo) -> int:
    """Return the memory of a node including its system reserve, because the usage includes the system too."""
    return info.capacity.memory_mb + info.memory_reserve_mb


def _resource(field: str, formatter: Any) -> Any:
    def cell(node: Node) -> str:
        return f"{formatter(getattr(node.reserved, field))}/{formatter(getattr(node.info.capacity, field))}"

    return cell


NAMESPACES: Listing[Namespace] = Listing(
    kind="namespace",
    name=lambda n: n.settings.name,
    plain=to_plain,
    columns=[
        Column("NAME", lambda n: n.settings.name),
        Column("WORKLOADS", lambda n: str(n.workloads)),
        Column("PRIVILEGED", lambda n: "yes" if n.settings.privileged else "no"),
        Column("PRIORITY-MAX", lambda n: str(n.settings.priority_max)),
    ],
)


def _describe_restore(volume: PersistentVolume) -> str:
    restore = volume.restore
    if volume.state != "RESTORING":
        return f"{'undo failed' if restore.displaced_id else 'failed'}: {restore.message}" if restore.message else "-"
    if restore.displaced_id:
        return "undoing"
    return restore.message or f"{100 * restore.restored_bytes // max(1, restore.source.size_bytes)}%"


def describe_standby(volume: PersistentVolume) -> str:
    """Return the standby's node and lag, as in "on h2, 4s behind", and its state unless the standby is ready."""
    standby = volume.standby
    parts = (
        standby.state if standby.state != "READY" else "",
        f"on {standby.node_id}" if standby.node_id else "",
        f"{format_duration(round(standby.lag_s)).replace('.0s', 's')} behind" if standby.HasField("lag_s") else "",
    )
    return ", ".join(filter(None, parts)) or "-"


VOLUMES: Listing[PersistentVolume] = Listing(
    kind="volume",
    name=lambda v: qualified(v.namespace, v.name),
    plain=to_plain,
    columns=[
        Column("PROJECT", lambda v: v.namespace),
        Column("NAME", lambda v: describe_volume_name(v.name)),
        Column("STATE", lambda v: v.state),
        Column("NODE", lambda v: v.node_id or "-"),
        Column("CONTAINER", lambda v: ",".join(v.task_ids) or "-", secondary=True),
        Column("AGE", lambda v: format_age(v.created_at_ms, now_ms())),
        Column("EXPIRES", lambda v: format_expiry(v) if v.expires_at_ms else "-", optional=True),
        Column("DRIVE", lambda v: v.drive or "-", wide=True),
        Column("MOVE", describe_move, optional=True),
        Column("BACKUP", lambda v: format_age(v.last_backup_at_ms, now_ms())),
        Column("VERIFIED", lambda v: format_age(v.last_verified_at_ms, now_ms()), secondary=True),
        Column("RESTORE", _describe_restore, optional=True),
        Column("STANDBY", describe_standby, optional=True),
        Column("ID", lambda v: v.id or "-", wide=True),
        Column("REVISION", lambda v: str(v.revision or "-"), wide=True),
    ],
)


def format_expiry(volume: PersistentVolume) -> str:
    """Format the time until a deleted volume is purged, or an expiring copy is deleted.

    The retention period of a deleted volume starts when the node receives the deletion.
    """
    if not volume.expires_at_ms:
        return "waiting for the node"
    remaining_s = (volume.expires_at_ms - now_ms()) / 1000
    if remaining_s > 0:
        return f"in {format_duration(remaining_s)}"
    return "now" if volume.state == "COPY" else "waiting for the node"


DELETED_VOLUMES: Listing[PersistentVolume] = Listing(
    kind="volume",
    name=lambda v: qualified(v.namespace, v.name),
    plain=to_plain,
    columns=[
        Column("PROJECT", lambda v: v.namespace),
        Column("NAME", lambda v: describe_volume_name(v.name)),
        Column("NODE", lambda v: v.node_id),
        Column("AGE", lambda v: format_age(v.created_at_ms, now_ms())),
        Column("DELETED", lambda v: f"{format_age(v.deleted_at_ms, now_ms())} ago" if v.deleted_at_ms else "-"),
        Column("EXPIRES", format_expiry),
        Column("ID", lambda v: v.id),
    ],
)

NODES: Listing[Node] = Listing(
    kind="node",
    name=lambda n: n.id,
    plain=to_plain,
    columns=[
        Column("NAME", lambda n: n.id),
        Column("PHASE", lambda n: n.phase),
        Column("ZONE", lambda n: n.info.zone or "-"),
        Column("CPU", _resource("cpu_millicores", format_cpu)),
        Column("MEM", _resource("memory_mb", format_mb)),
        Column("TASKS", lambda n: str(n.tasks_live)),
        Column("LAST SEEN", _format_last_seen),
        Column("AGE", lambda n: format_age(n.info.enrolled_at_ms, now_ms())),
        Column("PROBLEMS", lambda n: ",".join(problem.kind for problem in n.cluster_problems) or "-"),
        Column("TYPE", lambda n: n.info.type or "-", wide=True),
        Column("REGION", lambda n: n.info.region or "-", wide=True),
        Column("STORAGE", _resource("storage_mb", format_mb), wide=True),
        Column("BANDWIDTH", lambda n: f"{n.info.capacity.bandwidth_mbps}Mbps", wide=True),
        Column("EXECUTORS", lambda n: ",".join(n.info.executors) or "-", wide=True),
        Column("ADDRESS", lambda n: n.info.address or "-", wide=True),
        Column("VERSION", lambda n: n.info.version or "-", wide=True),
        Column("LABELS", lambda n: format_labels({**n.info.labels, **n.spec.labels}), wide=True),
    ],
)


def _format_command(spec: WorkloadSpec) -> str:
    command = spec.image or " ".join([*spec.command, *spec.args])
    line = (command.splitlines() or ["-"])[0][:40]
    return line if line == command or not command else f"{line.rstrip()}…"


def _strategy(workload: Workload) -> str:
    return format_enum(RolloutStrategy.DESCRIPTOR, workload.record.spec.rollout.strategy)


def workload_state(workload: Workload) -> str:
    summary = workload.summary
    state = display_state(summary.state, summary.running, summary.restarting)
    return "DELETING" if workload.record.deleted_at_ms else state or "-"


def count_pending(summary: WorkloadSummary) -> int:
    """Return the number of tasks that are starting or waiting for a suitable node.

    `summary.pending` counts only the tasks that are already assigned to a node.
    """
    settled = summary.running + summary.completed + summary.unknown + summary.failed
    return max(summary.pending, summary.desired - settled, summary.runs.pending)


def _count_failed(summary: WorkloadSummary) -> int:
    return summary.failed + bool(summary.runs.last_failed or summary.runs.pre_deploy_error)


def format_running(summary: WorkloadSummary) -> str:
    """Format the running and desired task counts, for example as `2/3`.

    The completed tasks of a job are not missing, so they are shown separately, as in `3/3 completed`.
    """
    if summary.state == "SCHEDULED":
        runs = summary.runs
        if runs.running:
            return "1 run" if runs.running == 1 else f"{runs.running} runs"
        return f"next in {format_age(now_ms(), runs.next_due_ms)}" if runs.next_due_ms else "-"
    if summary.completed and not summary.running:
        return f"{summary.completed}/{summary.desired} completed"
    done = f", {summary.completed} completed" if summary.completed else ""
    return f"{summary.running}/{summary.desired}{done}"


WORKLOADS: Listing[Workload] = Listing(
    kind="workload",
    name=lambda w: qualified(w.record.namespace, w.record.name),
    plain=to_plain,
    columns=[
        Column("NAMESPACE", lambda w: w.record.namespace),
        Column("NAME", lambda w: w.record.name),
        Column("STATE", workload_state),
        Column("RUNNING", lambda w: format_running(w.summary)),
        Column("READY", lambda w: str(w.summary.ready)),
        Column("UPDATED", lambda w: str(w.summary.updated)),
        Column("PENDING", lambda w: str(count_pending(w.summary))),
        Column("UNKNOWN", lambda w: str(w.summary.unknown)),
        Column("FAILED", lambda w: str(_count_failed(w.summary))),
        Column("AGE", lambda w: format_age(w.record.created_at_ms, now_ms())),
        Column("READY/DESIRED", lambda w: f"{w.summary.ready}/{w.summary.desired}", wide=True),
        Column("COMPLETED", lambda w: str(w.summary.completed), wide=True),
        Column("GEN", lambda w: str(w.record.generation), wide=True),
        Column("REVISION", lambda w: str(w.revision), wide=True),
        Column("STRATEGY", _strategy, wide=True),
        Column("COMMAND", lambda w: _format_command(w.record.spec), wide=True),
        Column("LABELS", lambda w: format_labels(w.record.labels), wide=True),
    ],
)


REVISIONS: Listing[Revision] = Listing(
    kind="revision",
    name=lambda r: str(r.generation),
    plain=to_plain,
    columns=[
        Column("GENERATION", lambda r: str(r.generation)),
        Column("CURRENT", lambda r: "yes" if r.current else "-"),
        Column("REPLACED", lambda r: "-" if r.current else f"{format_age(r.replaced_at_ms, now_ms())} ago"),
        Column("CHANGES", lambda r: ", ".join(r.changes) or "-"),
        Column("REASON", lambda r: r.reason or "-"),
    ],
)


def _ports(task: Task) -> str:
    host = task.observed.host
    return ",".join(f"{name}={host}:{port}" for name, port in sorted(task.observed.ports.items())) or "-"


def format_ready(task: Task) -> str:
    """Format a task's readiness as "yes" or "no", or as "-" if the task is not running."""
    if task.state != "RUNNING":
        return "-"
    return "yes" if task.observed.ready else "no"


TASKS: Listing[Task] = Listing(
    kind="task",
    name=lambda t: t.desired.id,
    plain=to_plain,
    columns=[
        Column("ID", lambda t: t.desired.id),
        Column("WORKLOAD", lambda t: f"{t.desired.namespace}/{t.desired.workload}"),
        Column("SLOT", lambda t: str(t.desired.slot)),
        Column("STATE", lambda t: t.state),
        Column("READY", format_ready),
        Column("NODE", lambda t: t.desired.node_id),
        Column("RESTARTS", lambda t: str(t.observed.restarts)),
        Column("PORTS", _ports),
        Column("AGE", lambda t: format_age(t.desired.created_at_ms, now_ms())),
        Column("PID", lambda t: str(t.observed.pid or "-"), wide=True),
        Column("ATTEMPT", lambda t: str(t.observed.attempt), wide=True),
        Column("EXIT", lambda t: format_exit(t), wide=True),
        Column("GEN", lambda t: str(t.desired.task_generation), wide=True),
        Column("TERM", lambda t: str(t.desired.term), wide=True),
        Column("MESSAGE", lambda t: t.observed.message or t.desired.reason or "-", wide=True),
    ],
)


def format_exit(task: Task) -> str:
    """Format the exit code or signal from the last completed run of a task. Return "-" if no attempt has finished."""
    observed = task.observed
    if observed.signal:
        return f"signal {observed.signal}"
    return str(observed.exit_code) if observed.attempt > 0 and observed.exit_code >= 0 else "-"


def severity(event: EventRecord) -> str:
    return Severity.Name(event.severity).removeprefix("SEVERITY_")


EVENTS: Listing[EventRecord] = Listing(
    kind="event",
    name=lambda e: e.id,
    plain=to_plain,
    columns=[
        Column("AGE", lambda e: format_age(e.at_ms, now_ms())),
        Column("SEVERITY", severity),
        Column("KIND", lambda e: e.kind),
        Column("SUBJECT", lambda e: e.subject),
        Column("MESSAGE", lambda e: replace_folder_names(e.message)),
        Column("ACTOR", lambda e: e.actor or "-", wide=True),
        Column("SOURCE", lambda e: e.source or "-", wide=True),
        Column("TERM", lambda e: str(e.term or "-"), wide=True),
        Column("ID", lambda e: e.id, wide=True),
    ],
)

MEMBERS: Listing[Member] = Listing(
    kind="member",
    name=lambda m: m.name or f"{m.id:x}",
    plain=to_plain,
    columns=[
        Column("NAME", lambda m: m.name or "-"),
        Column("ID", lambda m: f"{m.id:x}"),
        Column("ROLE", lambda m: "learner" if m.learner else "voter"),
        Column("HEALTH", lambda m: m.health or "-"),
        Column("RAFT", lambda m: "leader" if m.raft_leader else "follower"),
        Column("LAG", lambda m: str(m.raft_lag) if m.health and m.raft_lag >= 0 else "-"),
        Column("PEER URL", lambda m: ",".join(m.peer_urls) or "-"),
        Column("NOTE", lambda m: m.note or "-"),
        Column("STARTED", lambda m: "yes" if m.started else "no", wide=True),
        Column("CLIENT URL", lambda m: ",".join(m.client_urls) or "-", wide=True),
    ],
)

JOINERS: Listing[Joiner] = Listing(
    kind="joiner",
    name=lambda j: j.record.id,
    plain=to_plain,
    columns=[
        Column("JOINING", lambda j: j.record.id),
        Column("RAFT ADDRESS", lambda j: j.record.raft_address),
        Column("API", lambda j: j.record.api_address or "-"),
        Column("AGE", lambda j: format_age(j.record.asked_at_ms, now_ms())),
        Column("NOTE", lambda j: j.note or "waiting for the leader"),
    ],
)

COORDINATORS: Listing[CoordinatorStatus] = Listing(
    kind="coordinator",
    name=lambda c: c.record.id,
    plain=to_plain,
    columns=[
        Column("COORDINATOR", lambda c: c.record.id),
        Column("ROLE", lambda c: "leader" if c.leader else "follower" if c.linked or c.record.api_address else "-"),
        Column("MEMBER", lambda c: c.member_role or "-"),
        Column("CONNECTED", lambda c: "yes" if c.linked else "no"),
        Column("API", lambda c: c.record.api_address or "-"),
        Column("HTTP", lambda c: c.record.http_address or "-"),
        Column("UPTIME", lambda c: format_age(c.record.started_at_ms, now_ms())),
        Column("METRICS", lambda c: c.record.metrics_address or "-", wide=True),
        Column("RAFT", lambda c: c.record.raft_address or "-", wide=True),
        Column("VERSION", lambda c: c.record.version or "-", wide=True),
        Column("ETCD", lambda c: c.record.etcd_version or "-", wide=True),
        Column("PID", lambda c: str(c.record.pid or "-"), wide=True),
    ],
)


def format_endpoint_address(endpoint: Endpoint) -> str:
    """Format an endpoint's address as `host:port`, or as `host` if the endpoint has no port."""
    host = endpoint.host.strip("[]")
    return join_address(host, endpoint.port) if endpoint.port else host


ENDPOINTS: Listing[Endpoint] = Listing(
    kind="endpoint",
    name=lambda e: f"{e.task_id}/{e.port_name}" if e.port_name else e.task_id,
    plain=to_plain,
    columns=[
        Column("ADDRESS", format_endpoint_address),
        Column("PORT", lambda e: e.port_name or "-"),
        Column("PROTOCOL", lambda e: e.protocol),
        Column("TASK", lambda e: e.task_id),
        Column("NODE", lambda e: e.node_id),
        Column("ZONE", lambda e: e.zone or "-"),
        Column("DISTANCE", lambda e: "?" if e.doubtful else e.distance),
        Column("REGION", lambda e: e.region or "-", wide=True),
    ],
)


def print_endpoint_change(output: str, change: EndpointChange) -> None:
    """Print a change to a workload's endpoints. Text output has one line per endpoint, and JSON output has one object
    per change.
    """
    if output in ("json", "yaml"):  # One object per line, because an endless stream cannot be printed as a list.
        removed = [{"taskId": endpoint.task_id, "portName": endpoint.port_name} for endpoint in change.gone]
        click.echo(json.dumps({"put": [to_plain(endpoint) for endpoint in change.put], "gone": removed}))
        return
    for sign, changed in (("-", change.gone), ("+", change.put)):
        for endpoint in changed:
            node = f"{endpoint.node_id}, unreachable" if endpoint.doubtful else endpoint.node_id
            click.echo(
                f"{sign} {format_endpoint_address(endpoint):<24} {endpoint.port_name or '-':<10} {endpoint.task_id} "
                f"on node {node}"
            )
