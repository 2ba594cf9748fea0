"""The `workload` command group and its basic commands, such as `apply`, `list`, `scale` and `delete`."""

from __future__ import annotations

import shlex
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.logs import build_request, log_options, pop_time_range
from cloudless.cli.options.manifests import manifest_options, read_manifest_arguments
from cloudless.cli.options.name_completion import NODE, WORKLOAD
from cloudless.cli.options.request_filters import pop_request_filters, request_options
from cloudless.cli.options.risks import accept_option
from cloudless.cli.options.unsupported_options import no_names
from cloudless.cli.options.waiting import wait_options
from cloudless.cli.options.write_options import dry_run_option, if_revision_option, request_id_option, validate_dry_run

if TYPE_CHECKING:
    from cloudless.client.operations.manifests.files import Manifests
    from cloudless.rpc.v1.workload_pb2 import ApplyResult

_WAIT_TIMEOUT_S = 600.0


_LAZY = {
    "init": ("cloudless.cli.commands.workload.init:init", "Generate a starter manifest from options or prompts."),
    "wait": ("cloudless.cli.commands.workload.wait:wait", "Wait until a workload is rolled out, completed or deleted."),
    "plan": ("cloudless.cli.commands.workload.plan:plan", "Show what applying a manifest would change."),
    "validate": ("cloudless.cli.commands.workload.validate:validate", "Check manifests for errors without a cluster."),
    "schema": ("cloudless.cli.commands.workload.validate:schema", "Print the JSON Schema for manifests."),
    "example": (
        "cloudless.cli.commands.workload.example:example",
        "List or print the bundled example manifests.",
    ),
    "rollout": (
        "cloudless.cli.commands.workload.rollout:rollout",
        "Manage the rollout of a workload: status, pause, resume, promote, undo.",
    ),
    "restart": (
        "cloudless.cli.commands.workload.rollout:restart",
        "Replace all tasks of a workload, or run a finished job again.",
    ),
    "run": ("cloudless.cli.commands.workload.runs:run", "Run a workload once, now."),
    "runs": ("cloudless.cli.commands.workload.runs:runs", "List the recent runs of a workload, or show their output."),
    "port-forward": (
        "cloudless.cli.commands.workload.port_forward:port_forward",
        "Forward local TCP ports to a workload until you press Ctrl-C.",
    ),
    "history": ("cloudless.cli.commands.workload.rollout:history", "List the versions of a workload's task template."),
    "diff": ("cloudless.cli.commands.workload.rollout:diff", "Compare two versions of a workload's task template."),
}


@click.group(cls=LazyGroup, lazy=_LAZY, aliases={"create": "apply", "describe": "explain"})
def workload() -> None:
    """Create, inspect, scale and delete workloads."""


@workload.command("apply", cls=Command)
@manifest_options
@click.option("--dry-run", is_flag=True, help="Validate the manifests and show the changes without applying them.")
@if_revision_option("workload")
@request_id_option
@wait_options(_WAIT_TIMEOUT_S)
@accept_option
def apply(
    manifests: Manifests,
    dry_run: bool,
    if_revision: int,
    request_id: str,
    wait: bool,
    wait_timeout: float,
    accept: tuple[str, ...],
) -> None:
    """Create or update workloads from one or more manifests.

    The manifests are applied atomically. A manifest without metadata.namespace is applied to the namespace selected by
    -n, CLOUDLESS_NAMESPACE or the context.

    The command waits for the rollout, and exits with 10 if it fails or is rolled back.
    """
    from cloudless.cli.interaction.batch_errors import defer_errors
    from cloudless.cli.interaction.risks import review_risks
    from cloudless.cli.output.network_views import show_exposure
    from cloudless.cli.output.object_views import qualified
    from cloudless.client.operations.polling import wait_exposed, wait_for_network
    from cloudless.client.operations.workloads.apply import apply_workloads
    from cloudless.client.operations.workloads.rollouts import AWAITING_PROMOTION, wait_applied
    from cloudless.errors import RolloutFailed

    options = current()
    with options.client() as client:
        results = apply_workloads(
            client,
            manifests,
            options.namespace,
            options.namespace_source,
            dry_run=dry_run,
            if_revision=if_revision,
            request_id=request_id,
            review=partial(review_risks, client, accept, dry_run=dry_run),
        )
        _show_results(results, dry_run, with_exposure=dry_run or not wait)
        if not wait or dry_run:
            return
        with defer_errors(RolloutFailed) as attempt:
            for result in results:
                with attempt():
                    status = wait_applied(client, result, wait_timeout, until=(AWAITING_PROMOTION,))
                    name = qualified(result.namespace, result.name)
                    click.echo(f"workload/{name}: {status}", err=True)
                    if result.HasField("exposure"):
                        wait_for_network(client, result.namespace, [result.name])
                        show_exposure(wait_exposed(client, result, wait_timeout))


def _show_results(results: list[ApplyResult], dry_run: bool, with_exposure: bool) -> None:
    from cloudless.cli.output.formats import show_plain
    from cloudless.cli.output.network_views import show_exposure
    from cloudless.cli.output.object_views import qualified
    from cloudless.cli.output.serialization import to_plain

    options = current()
    if options.output in ("json", "yaml"):
        return show_plain(options, [to_plain(result) for result in results])
    for result in results:
        name = qualified(result.namespace, result.name)
        if options.output == "name":
            click.echo(f"workload/{name}")
            continue
        changed = f": {', '.join(result.changed_fields)}" if result.changed_fields else ""
        click.echo(f"workload/{name} {result.action}{changed}{' (dry run)' if dry_run else ''}")
        if with_exposure:
            show_exposure(result.exposure)


@workload.command("list", cls=Command)
@click.option("--selector", "-l", multiple=True, metavar="KEY=VALUE,…", help="List only workloads with these labels.")
def list_workloads(selector: tuple[str, ...]) -> None:
    """List workloads and their status. All namespaces are included unless you pass --namespace."""
    from cloudless.cli.options.selectors import parse_selector
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.object_views import WORKLOADS
    from cloudless.client.operations.workloads import queries

    options = current()
    labels = parse_selector(selector)
    with options.client() as client:
        workloads = queries.list_workloads(client, options.namespace, labels, read=options.read())
    empty_message = (
        "no workloads match the selector"
        if selector
        else "no workloads found; create one with `cloudless workload apply -f FILE`"
    )
    show_list(options, WORKLOADS, workloads, empty=empty_message)


@workload.command("get", cls=Command)
@click.argument("name", type=WORKLOAD)
def get(name: str) -> None:
    """Show workload NAME (or NAMESPACE/NAME). With `-o yaml`, the output is a manifest that you can apply again."""
    from cloudless.cli.output.formats import show_list, show_plain
    from cloudless.cli.output.network_views import show_exposure
    from cloudless.cli.output.object_views import WORKLOADS
    from cloudless.cli.output.serialization import to_plain
    from cloudless.cli.output.terminal import echo_lines
    from cloudless.client.operations.workloads.queries import get_workload, list_wait_reasons

    options = current()
    namespace, name = options.target(name)
    with options.client() as client:
        response = get_workload(
            client, namespace, name, with_manifest=options.output == "yaml", with_exposure=True, read=options.read()
        )
        wait_reasons = list_wait_reasons(client, response.workload, read=options.read())
    if options.output == "yaml":
        echo_lines(response.manifest)
    elif options.output == "json":
        exposure = {"exposure": to_plain(response.exposure)} if response.HasField("exposure") else {}
        show_plain(options, to_plain(response.workload) | exposure)
    else:
        show_list(options, WORKLOADS, [response.workload])
        if options.output != "name":
            show_exposure(response.exposure, with_address=True)
    for line in wait_reasons:
        click.echo(f"{namespace}/{name}: {line}", err=True)


@workload.command("scale", cls=Command)
@click.argument("name", type=WORKLOAD)
@click.argument("replicas_argument", required=False, type=click.IntRange(min=0), metavar="[REPLICAS]")
@click.option("--replicas", type=click.IntRange(min=0), help="Number of replicas.")
@if_revision_option("workload")
@request_id_option
@wait_options(_WAIT_TIMEOUT_S)
def scale(
    name: str,
    replicas_argument: int | None,
    replicas: int | None,
    if_revision: int,
    request_id: str,
    wait: bool,
    wait_timeout: float,
) -> None:
    """Change the number of replicas of workload NAME.

    The command waits until the new tasks are ready and the surplus tasks have stopped.
    """
    from cloudless.cli.interaction.rollout_waits import follow_rollouts
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.object_views import qualified
    from cloudless.client.operations.workloads.lifecycle import scale_workload
    from cloudless.client.operations.workloads.rollouts import AWAITING_PROMOTION, PAUSED

    if None not in (replicas, replicas_argument) and replicas != replicas_argument:
        raise click.UsageError(
            f"REPLICAS is {replicas_argument}, but --replicas is {replicas}; specify only one of them"
        )
    desired = replicas if replicas is not None else replicas_argument
    if desired is None:
        raise click.UsageError("specify the number of replicas: `cloudless workload scale NAME --replicas N`")
    options = current()
    namespace, name = options.target(name)
    with options.client() as client:
        scale_workload(client, namespace, name, desired, if_revision=if_revision, request_id=request_id)
        show_done(options, "workload", qualified(namespace, name), f"scaled to {desired}")
        if wait:
            follow_rollouts(client, namespace, [name], wait_timeout, until=(AWAITING_PROMOTION, PAUSED))


@workload.command("delete", cls=Command)
@click.argument("names", type=WORKLOAD, nargs=-1)
@click.option(
    "--filename", "-f", "filenames", multiple=True, metavar="FILE|DIR|-", help="Delete the workloads in this manifest."
)
@click.option("--if-revision", default=0, metavar="N", help="Delete the workload only if it is still at revision N.")
@request_id_option
@wait_options(_WAIT_TIMEOUT_S)
@accepts_yes
@dry_run_option
def delete(
    names: tuple[str, ...],
    filenames: tuple[str, ...],
    if_revision: int,
    request_id: str,
    wait: bool,
    wait_timeout: float,
    dry_run: bool,
) -> None:
    """Stop all tasks of the given workloads and then delete the workloads."""
    from cloudless.cli.interaction.batch_errors import defer_errors
    from cloudless.cli.interaction.removal_effects import describe_workload_deletion
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.object_views import qualified
    from cloudless.client.operations.polling import wait_deleted
    from cloudless.client.operations.workloads.lifecycle import delete_workload

    validate_dry_run()
    options = current()
    all_names = [*names, *(_read_workload_names(filenames) if filenames else ())]
    refs = list(dict.fromkeys(options.target(name) for name in all_names))
    if not refs:
        raise click.UsageError("specify the workload NAMES, or a manifest with -f FILE")
    if len(refs) > 1 and (if_revision or request_id):
        raise click.UsageError("--if-revision and --request-id can be used only with a single workload")
    deleted = []
    with options.client() as client, defer_errors() as attempt:
        for namespace, name in refs:
            with attempt():
                if dry_run:
                    status = describe_workload_deletion(client, namespace, name)
                    show_done(options, "workload", qualified(namespace, name), status)
                    continue
                delete_workload(client, namespace, name, if_revision=if_revision, request_id=request_id)
                deleted.append((namespace, name))
                if not wait:
                    show_done(options, "workload", qualified(namespace, name), "is being deleted")
        for namespace, name in deleted if wait else ():
            wait_deleted(client, namespace, name, wait_timeout)
            show_done(options, "workload", qualified(namespace, name), "deleted")


def _read_workload_names(filenames: tuple[str, ...]) -> list[str]:
    from cloudless.client.operations.manifests.namespace import apply_namespace
    from cloudless.client.operations.manifests.workload_names import list_workload_names

    options = current()
    manifests = apply_namespace(read_manifest_arguments(filenames), options.namespace, options.namespace_source)
    with manifests.map_errors_to_files():
        return list_workload_names(manifests.text)


@workload.command("explain", cls=Command)
@click.argument("name", type=WORKLOAD)
@no_names
def explain(name: str) -> None:
    """Explain why workload NAME is not running as specified.

    Root causes are listed first. With `-o wide`, the scheduler's details are always included.
    """
    from cloudless.cli.output.formats import show_plain
    from cloudless.cli.output.serialization import to_plain
    from cloudless.cli.output.workload_explanation import format_explanation
    from cloudless.client.operations.tasks.failed_task_logs import describe_crashes, describe_last_output, list_crashes
    from cloudless.client.operations.workloads.queries import explain_workload
    from cloudless.core.text.task_counts import format_task_counts

    options = current()
    namespace, name = options.target(name)
    with options.client() as client:
        response = explain_workload(client, namespace, name, read=options.read())
        crashes = list_crashes(client, options.read(), response.workload.record)
        if options.output in ("json", "yaml"):
            return show_plain(options, to_plain(response) | {"crashes": [to_plain(event) for event in crashes]})
        last_output = describe_last_output(client, namespace, name)
    summary = response.workload.summary
    # The verdict counts only running tasks.
    completed = f"COMPLETED: {format_task_counts(summary)}" if summary.state == "COMPLETED" else ""
    headline = response.verdict.partition("\n")[0]
    click.echo(f"{namespace}/{name}: {completed or headline}")
    details = format_explanation(response, f"{namespace}/{name}", wide=options.output == "wide")
    for line in (*details, *last_output, *describe_crashes(crashes), *response.exposure.faults):
        click.echo(f"  {line}")
    for route in response.workload.record.spec.service.routes[:1]:
        click.echo(f"  if a route does not respond, run `cloudless ingress explain {shlex.quote(route.hosts[0])}`")


@workload.command("top", cls=Command)
@click.argument("name", type=WORKLOAD, default="")
def top(name: str) -> None:
    """Show the current resource usage of the tasks of workload NAME, or of all tasks."""
    from cloudless.cli.output.top import show_task_usage

    options = current()
    show_task_usage(options, *(options.target(name) if name else (options.namespace, "")))


@workload.command("endpoints", cls=Command)
@click.argument("name", type=WORKLOAD)
@click.option("--near", type=NODE, default="", metavar="NODE", help="Sort the endpoints by proximity to NODE.")
@click.option("--watch", "-w", is_flag=True, help="Keep printing changes until interrupted.")
def endpoints(name: str, near: str, watch: bool) -> None:
    """List the addresses of the running and ready tasks of workload NAME, in order of preference."""
    from cloudless.cli.output.broken_pipe import require_reader
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.object_views import ENDPOINTS, print_endpoint_change
    from cloudless.client.operations.workloads.queries import list_endpoints, watch_endpoints

    options = current()
    namespace, name = options.target(name)
    with options.client() as client:
        if watch:
            for step in watch_endpoints(client, namespace, name, near_node_id=near):
                print_endpoint_change(options.output, step)
                require_reader()
            return
        listed = list_endpoints(client, namespace, name, near_node_id=near, read=options.read())
    show_list(
        options,
        ENDPOINTS,
        listed,
        empty=f"no task of {name} is ready; run `cloudless workload explain {name}` to see why",
    )


@workload.command("logs", cls=Command)
@click.argument("name", type=WORKLOAD)
@log_options
@request_options
def logs(name: str, **log_params: Any) -> None:
    """Print the logs of all tasks of workload NAME.

    Each line is prefixed with the task ID. With --follow, streaming continues across updates. With --since,
    earlier attempts and replaced tasks are included, in time order.
    """
    from cloudless.cli.interaction.logs import print_logs
    from cloudless.cli.interaction.request_log import print_requests
    from cloudless.client.operations.network.request_log import build_query

    options = current()
    namespace, name = options.target(name)
    filters, times = pop_request_filters(log_params), pop_time_range(log_params)
    with options.client() as client:
        if filters is None:
            return print_logs(client, build_request(times, namespace=namespace, workload=name, **log_params))
        query = build_query(namespace, [name], **filters)
        print_requests(options, client, query, times, tail=log_params["tail"], follow=log_params["follow"])


@workload.command("exec", cls=Command)
@click.argument("name", type=WORKLOAD)
@click.argument("command", nargs=-1, required=True, metavar="-- COMMAND…")
@click.option("--stdin", "-i", is_flag=True, help="Pass standard input to the command.")
@click.option("--tty", "-t", is_flag=True, help="Allocate a terminal.")
@click.option(
    "--slot",
    type=click.IntRange(min=0),
    help="Replica slot of the task to use. Default: the lowest slot that has a running task.",
)
def exec_(name: str, command: tuple[str, ...], stdin: bool, tty: bool, slot: int | None) -> None:
    """Run COMMAND in a running task of workload NAME and exit with the command's exit code."""
    from cloudless.cli.interaction.exec import run_command
    from cloudless.client.operations.tasks.queries import find_running_task

    options = current()
    namespace, name = options.target(name)
    with options.client() as client:
        task_id = find_running_task(client, namespace, name, slot)
        code = run_command(client, task_id, command, stdin=stdin, terminal=tty)
    click.get_current_context().exit(code)
