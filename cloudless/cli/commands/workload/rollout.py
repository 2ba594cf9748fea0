"""The `workload rollout`, `restart`, `history` and `diff` commands, which manage the rollouts and revision history of a
workload.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import GENERATION, WORKLOAD
from cloudless.cli.options.risks import accept_option
from cloudless.cli.options.unsupported_options import no_names
from cloudless.cli.options.waiting import wait_options, wait_timeout_option
from cloudless.cli.options.write_options import request_id_option

if TYPE_CHECKING:
    from cloudless.client.operations.workloads.rollouts import RolloutControl
    from cloudless.rpc.v1.workload_pb2 import GetRolloutResponse, Revision, Workload

_WAIT_TIMEOUT_S = 600.0


@click.group(cls=LazyGroup)
def rollout() -> None:
    """Manage the rollout of a workload: status, pause, resume, promote, undo."""


@rollout.command("status", cls=Command)
@click.argument("name", type=WORKLOAD)
@click.option(
    "--wait",
    is_flag=True,
    help="Wait until the rollout finishes. The exit code is 10 if the rollout fails or is rolled back.",
)
@wait_timeout_option(_WAIT_TIMEOUT_S)
@no_names
def status(name: str, wait: bool, wait_timeout: float) -> None:
    """Show the progress of the latest rollout of workload NAME."""
    from cloudless.cli.output.formats import show_plain
    from cloudless.cli.output.serialization import to_plain
    from cloudless.client.operations.workloads.rollouts import get_rollout, wait_rolled_out

    options = current()
    namespace, name = options.target(name)
    with options.client() as client:
        if wait:
            wait_rolled_out(client, namespace, name, wait_timeout)
        response = get_rollout(client, namespace, name, read=options.read())
    if options.output in ("json", "yaml"):
        return show_plain(options, to_plain(response))
    _show_rollout(f"{namespace}/{name}", response)


def _show_rollout(name: str, response: GetRolloutResponse) -> None:
    from cloudless.cli.options.durations import format_age
    from cloudless.cli.output.object_views import now_ms
    from cloudless.cli.output.serialization import format_enum
    from cloudless.core.text.task_counts import format_task_counts
    from cloudless.rpc.v1.objects_pb2 import RolloutPhase

    record, progress = response.workload.record, response.rollout
    if response.HasField("rollout"):
        since = format_age(progress.since_ms, now_ms())
        rollback_note = f" (reverts generation {progress.rollback_of})" if progress.rollback_of else ""
        click.echo(
            f"{name}: the rollout of generation {progress.generation}{rollback_note} has been in phase "
            f"{format_enum(RolloutPhase.DESCRIPTOR, progress.phase)} for {since}: {progress.reason}"
        )
    elif record.rollout_generation:
        click.echo(f"{name}: the leader has not started the rollout of generation {record.task_generation} yet")
    else:
        click.echo(f"{name}: never updated")
    click.echo(f"  {format_task_counts(response.workload.summary)}")
    for line in response.waiting:
        if line != f"rollout: {progress.reason}":  # Already printed above.
            click.echo(f"  {line}")


@rollout.command("pause", cls=Command)
@click.argument("name", type=WORKLOAD)
@request_id_option
def pause(name: str, request_id: str) -> None:
    """Pause the rollout of workload NAME. All replicas keep running."""
    _update_rollout(name, request_id, "pause", "paused")


@rollout.command("resume", cls=Command)
@click.argument("name", type=WORKLOAD)
@request_id_option
@wait_options(_WAIT_TIMEOUT_S)
def resume(name: str, request_id: str, wait: bool, wait_timeout: float) -> None:
    """Resume the paused rollout of workload NAME."""
    _update_rollout(name, request_id, "resume", "resumed")
    if wait:
        _wait_for_rollout(name, wait_timeout)


@rollout.command("promote", cls=Command)
@click.argument("name", type=WORKLOAD)
@request_id_option
@wait_options(_WAIT_TIMEOUT_S)
def promote(name: str, request_id: str, wait: bool, wait_timeout: float) -> None:
    """Promote a CANARY or BLUE_GREEN rollout of workload NAME. The remaining tasks are then updated."""
    _update_rollout(name, request_id, "promote", "promoted")
    if wait:
        _wait_for_rollout(name, wait_timeout, is_promoted=True)


@rollout.command("undo", cls=Command)
@click.argument("name", type=WORKLOAD)
@click.option(
    "--to",
    "generation",
    type=GENERATION,
    metavar="GENERATION",
    help="Generation to roll back to. Use `workload history` to list generations.",
)
@request_id_option
@wait_options(_WAIT_TIMEOUT_S)
@accepts_yes
def undo(name: str, generation: int | None, request_id: str, wait: bool, wait_timeout: float) -> None:
    """Roll back workload NAME to an earlier version of its task template.

    By default, the last template that was rolled out completely is used. Use --to GENERATION to select another
    template.
    """
    _update_rollout(name, request_id, "undo", "is being rolled back", generation or 0)
    if wait:
        _wait_for_rollout(name, wait_timeout)


@click.command("restart", cls=Command)
@click.argument("name", type=WORKLOAD)
@click.option(
    "--new-values", is_flag=True, help="Use the latest secrets and configuration files, even after a rollback."
)
@request_id_option
@wait_options(_WAIT_TIMEOUT_S)
@accept_option
def restart(
    name: str, new_values: bool, accept: tuple[str, ...], request_id: str, wait: bool, wait_timeout: float
) -> None:
    """Restart workload NAME by replacing all its tasks through a rollout. A finished job runs again."""
    from cloudless.client.operations.workloads.rollouts import restart_workload

    options = current()
    target = options.target(name)
    with options.client() as client:
        workload = restart_workload(client, *target, new_values=new_values, accepted=accept, request_id=request_id)
    _show_update(*target, workload, "is restarting")
    if wait:
        _wait_for_rollout(name, wait_timeout)


def _wait_for_rollout(name: str, timeout_s: float, *, is_promoted: bool = False) -> None:
    from cloudless.cli.interaction.rollout_waits import follow_rollouts
    from cloudless.client.operations.workloads.rollouts import AWAITING_PROMOTION

    options = current()
    namespace, name = options.target(name)
    with options.client() as client:
        follow_rollouts(client, namespace, [name], timeout_s, until=() if is_promoted else (AWAITING_PROMOTION,))


def _update_rollout(name: str, request_id: str, action: RolloutControl, result: str, generation: int = 0) -> None:
    from cloudless.client.operations.workloads.rollouts import update_rollout

    options = current()
    target = options.target(name)
    with options.client() as client:
        workload = update_rollout(client, *target, action, to_generation=generation, request_id=request_id)
    _show_update(*target, workload, result)


def _show_update(namespace: str, name: str, workload: Workload, result: str) -> None:
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.object_views import qualified

    generation = workload.record.task_generation
    show_done(current(), "workload", qualified(namespace, name), f"{result} (generation {generation})")


@click.command("history", cls=Command)
@click.argument("name", type=WORKLOAD)
def history(name: str) -> None:
    """List the versions of the task template of workload NAME, newest first."""
    from cloudless.cli.output.formats import show_list, show_plain
    from cloudless.cli.output.object_views import REVISIONS
    from cloudless.cli.output.serialization import to_plain

    revisions = _list_revisions(name)
    if current().output in ("json", "yaml"):
        return show_plain(current(), [to_plain(revision) for revision in revisions])
    show_list(current(), REVISIONS, revisions)


@click.command("diff", cls=Command)
@click.argument("name", type=WORKLOAD)
@click.option(
    "--from",
    "before",
    type=GENERATION,
    metavar="GENERATION",
    help="Generation to compare from. Default: the previous generation.",
)
@click.option(
    "--to",
    "after",
    type=GENERATION,
    metavar="GENERATION",
    help="Generation to compare to. Default: the current generation.",
)
@no_names
def diff(name: str, before: int | None, after: int | None) -> None:
    """Compare two versions of the task template of workload NAME."""
    import difflib

    from cloudless.cli.output.formats import show_plain

    revisions = _list_revisions(name)
    new = _select_revision(revisions, after, revisions[0])
    older = next((revision for revision in revisions if revision.generation < new.generation), revisions[-1])
    old = _select_revision(revisions, before, older)
    before_lines, after_lines = ([*revision.manifest.splitlines(), *revision.versions] for revision in (old, new))
    lines = difflib.unified_diff(
        before_lines,
        after_lines,
        f"generation {old.generation}",
        f"generation {new.generation}",
        lineterm="",
    )
    if current().output in ("json", "yaml"):
        return show_plain(current(), {"from": old.generation, "to": new.generation, "diff": list(lines)})
    if before_lines == after_lines:
        return click.echo("no difference", err=True)
    for line in lines:
        click.echo(click.style(line, fg={"+": "green", "-": "red"}.get(line[:1])))


def _list_revisions(name: str) -> list[Revision]:
    from cloudless.client.operations.workloads.rollouts import list_revisions

    options = current()
    namespace, name = options.target(name)
    with options.client() as client:
        return list_revisions(client, namespace, name, read=options.read())


def _select_revision(revisions: list[Revision], generation: int | None, default: Revision) -> Revision:
    from cloudless.errors import NotFound

    if generation is None:
        return default
    for revision in revisions:
        if revision.generation == generation:
            return revision
    raise NotFound(
        f"generation {generation} is not in the workload's history",
        hint=f"stored generations: {', '.join(str(r.generation) for r in revisions)}",
    )
