"""The `task` commands, which inspect and control individual tasks."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.logs import build_request, log_options, pop_time_range
from cloudless.cli.options.name_completion import NODE, TASK, WORKLOAD
from cloudless.cli.options.unsupported_options import text_only
from cloudless.cli.options.waiting import wait_options
from cloudless.cli.options.write_options import request_id_option

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client
    from cloudless.rpc.v1.workload_pb2 import Task

_WAIT_TIMEOUT_S = 120.0


@click.group(cls=LazyGroup, aliases={"describe": "get"})
def task() -> None:
    """Inspect, restart and stop tasks. A task is one instance of a workload."""


@task.command("list", cls=Command)
@click.option(
    "--workload",
    "-w",
    type=WORKLOAD,
    default="",
    metavar="NAME",
    help="Show only the tasks of this workload (NAME or NAMESPACE/NAME).",
)
@click.option("--node", "node_id", type=NODE, default="", metavar="ID", help="Show only the tasks on this node.")
@click.option("--all", "-a", "include_ended", is_flag=True, help="Include terminated tasks.")
def list_tasks(workload: str, node_id: str, include_ended: bool) -> None:
    """List tasks and their current state."""
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.object_views import TASKS
    from cloudless.client.operations.tasks import queries

    options = current()
    namespace, workload = options.target(workload) if workload else (options.namespace, "")
    with options.client() as client:
        tasks = queries.list_tasks(
            client,
            namespace,
            workload,
            node_id=node_id,
            include_terminated=include_ended,
            check_filters=True,
            read=options.read(),
        )
    show_list(options, TASKS, tasks)


def _complete_task_id(client: Client, prefix: str, *, allow_removed: bool = False) -> str:
    """Expand a task ID prefix in the selected namespace. Only `-n` restricts a complete ID to that namespace."""
    from cloudless.client.operations.tasks.queries import complete_task_id

    options = current()
    return complete_task_id(
        client,
        prefix,
        options.namespace,
        require_namespace=bool(options.namespace_option),
        allow_removed=allow_removed,
        read=options.read(),
    )


@task.command("top", cls=Command)
@click.option(
    "--workload",
    "-w",
    type=WORKLOAD,
    default="",
    metavar="NAME",
    help="Show only the tasks of this workload (NAME or NAMESPACE/NAME).",
)
def top(workload: str) -> None:
    """Show the current resource usage of tasks."""
    from cloudless.cli.output.top import show_task_usage

    options = current()
    show_task_usage(options, *(options.target(workload) if workload else (options.namespace, "")))


@task.command("get", cls=Command)
@click.argument("task_id", type=TASK)
def get(task_id: str) -> None:
    """Show the details of a task. TASK_ID can be any unique prefix of the task ID."""
    from cloudless.cli.output.formats import show_plain
    from cloudless.cli.output.serialization import to_plain
    from cloudless.client.operations.tasks.queries import get_task

    options = current()
    with options.client() as client:
        task_id = _complete_task_id(client, task_id)
        task = get_task(client, task_id, read=options.read())
    if options.output in ("json", "yaml"):
        show_plain(options, to_plain(task))
    elif options.output == "name":
        click.echo(f"task/{task.desired.id}")
    else:
        _show_details(task)


def _show_details(task: Task) -> None:
    from cloudless.cli.options.durations import format_age
    from cloudless.cli.output.formats import show_fields
    from cloudless.cli.output.object_views import format_exit, format_resources, now_ms

    desired, observed = task.desired, task.observed
    show_fields(
        current(),
        [
            ("task", desired.id),
            ("state", task.state),
            ("message", observed.message),
            (
                "workload",
                f"{desired.namespace}/{desired.workload}, replica {desired.slot}, generation {desired.task_generation}",
            ),
            ("node", desired.node_id),
            ("desired", "running" if desired.desired == 1 else f"stopped: {desired.reason}"),
            (
                "scheduled",
                f"{format_age(desired.created_at_ms, now_ms())} ago (leader election term: {desired.term}, reason: "
                f"{desired.reason})",
            ),
            ("attempt", f"{observed.attempt}, {observed.restarts} restarts" if observed.attempt else ""),
            ("pid", str(observed.pid or "")),
            ("ready", _format_readiness(task) if task.state == "RUNNING" else ""),
            ("probe failures", str(observed.probe_failures or "")),
            ("started", f"{format_age(observed.started_at_ms, now_ms())} ago" if observed.started_at_ms else ""),
            ("last exit", format_exit(task).replace("-", "")),
            ("ports", "\n".join(f"{name} {observed.host}:{observed.ports[name]}" for name in sorted(observed.ports))),
            ("gpus", "\n".join(observed.gpus)),
            ("requests", format_resources(desired.spec.requests)),
            ("runs", desired.spec.image or "\n".join([*desired.spec.command, *desired.spec.args])),
        ],
    )


def _format_readiness(task: Task) -> str:
    from cloudless.cli.options.durations import format_age
    from cloudless.cli.output.object_views import format_ready, now_ms

    since_ms = task.observed.ready_since_ms
    return format_ready(task) + (f", for {format_age(since_ms, now_ms())}" if since_ms else "")


@task.command("logs", cls=Command)
@click.argument("task_id", type=TASK)
@log_options
@click.option("--attempt", type=click.IntRange(min=1), metavar="NUMBER", help="Show only the output of this attempt.")
@text_only
def logs(task_id: str, **log_params: Any) -> None:
    """Print the logs of TASK_ID, including its earlier attempts.

    With a complete ID, this also works for a task that has been removed, as long as its node retains the logs.
    """
    from cloudless.cli.interaction.logs import print_logs

    options = current()
    times = pop_time_range(log_params)
    request = build_request(times, task_id=task_id, namespace=options.namespace_option, **log_params)
    with options.client() as client:
        request.task_id = _complete_task_id(client, task_id, allow_removed=request.history)
        print_logs(client, request)


@task.command("restart", cls=Command)
@click.argument("task_ids", type=TASK, nargs=-1, required=True, metavar="TASK_ID…")
@request_id_option
@wait_options(_WAIT_TIMEOUT_S)
def restart(task_ids: tuple[str, ...], request_id: str, wait: bool, wait_timeout: float) -> None:
    """Restart tasks in place, one at a time.

    Each task keeps its node, ports and volumes. To replace all tasks of a workload without downtime, use `cloudless
    workload restart`.
    """
    from cloudless.client.operations.tasks.restart_and_stop import restart_task

    _run_task_action(restart_task, task_ids, request_id, wait_timeout if wait else 0.0)


@task.command("stop", cls=Command)
@click.argument("task_ids", type=TASK, nargs=-1, required=True, metavar="TASK_ID…")
@request_id_option
@wait_options(_WAIT_TIMEOUT_S)
@accepts_yes
def stop(task_ids: tuple[str, ...], request_id: str, wait: bool, wait_timeout: float) -> None:
    """Stop tasks, one at a time.

    Each stopped task is replaced by a new task on the same node or another node. To run fewer tasks, use `cloudless
    workload scale`. To stop all tasks permanently, use `cloudless workload delete`.
    """
    from cloudless.client.operations.tasks.restart_and_stop import stop_task

    _run_task_action(stop_task, task_ids, request_id, wait_timeout if wait else 0.0)


def _run_task_action(
    action: Callable[[Client, str, str, float], str], task_ids: tuple[str, ...], request_id: str, timeout_s: float
) -> None:
    from cloudless.cli.interaction.batch_errors import defer_errors
    from cloudless.cli.output.formats import show_done

    if request_id and len(task_ids) > 1:
        raise click.UsageError("--request-id can be used only with a single task")
    resolved_ids = []
    with current().client() as client, defer_errors() as attempt:
        for prefix in task_ids:
            with attempt():
                resolved_ids.append(_complete_task_id(client, prefix))
        for task_id in dict.fromkeys(resolved_ids):
            with attempt():
                show_done(current(), "task", task_id, action(client, task_id, request_id, timeout_s))


@task.command("exec", cls=Command)
@click.argument("task_id", type=TASK)
@click.argument("command", nargs=-1, required=True, metavar="-- COMMAND…")
@click.option("--stdin", "-i", is_flag=True, help="Pass standard input to the command.")
@click.option("--tty", "-t", is_flag=True, help="Allocate a terminal.")
def exec_(task_id: str, command: tuple[str, ...], stdin: bool, tty: bool) -> None:
    """Run COMMAND in the environment of TASK_ID and exit with the command's exit code.

    For example, `cloudless task exec -it web-0-a1b2 -- sh` opens a shell in the task. COMMAND is terminated when the
    CLI exits.
    """
    from cloudless.cli.interaction.exec import run_command

    with current().client() as client:
        code = run_command(client, _complete_task_id(client, task_id), command, stdin=stdin, terminal=tty)
    click.get_current_context().exit(code)
