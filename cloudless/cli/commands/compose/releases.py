"""The `compose history` and `rollback` commands. With `-p`, these commands do not need the Compose files."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.commands.compose.options import (
    ProjectCommand,
    accept_option,
    get_project_selection,
    open_selected_project,
    same_project_option,
    wait_option,
)
from cloudless.cli.options.global_options import current

if TYPE_CHECKING:
    from cloudless.cli.output.formats import Listing
    from cloudless.rpc.v1.objects_pb2 import ReleaseSummary


@click.command("history", cls=ProjectCommand)
def history() -> None:
    """List the last ten releases of the project, newest first.

    Every `up` that changes a service adds a release, and so does every rollback. Use `-o wide` to see the changed
    fields and the reason for a failure. A release with a restore point has saved the data from just before it, which
    `rollback --with-data` can restore.
    """
    from cloudless.cli.output.formats import show_list
    from cloudless.client.compose.identity.target import verify_target
    from cloudless.client.compose.releases.history import list_releases

    options, selection = current(), get_project_selection()
    project = selection.find_project()
    namespace = selection.resolve_namespace(project)
    with options.client() as client:
        verify_target(client, selection, project)
        releases = list_releases(client, namespace, read=options.read())
    show_list(options, _build_listing(releases, namespace), releases, empty=f"project {namespace} has no releases")


@click.command("rollback", cls=ProjectCommand)
@click.option(
    "--to",
    "release",
    type=click.IntRange(min=1, max=2**62),
    metavar="RELEASE",
    help="The release to restore. Default: the last healthy release before the current release.",
)
@click.option(
    "--with-data",
    is_flag=True,
    help="Also restore the data that the release last had. Later writes remain only in a copy.",
)
@click.option("--dry-run", is_flag=True, help="Show the changes without making them.")
@click.option("--run-jobs", is_flag=True, help="Run completed jobs, such as migrations, again.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation of --with-data.")
@accept_option
@same_project_option
@wait_option
def rollback(release: int | None, with_data: bool, dry_run: bool, run_jobs: bool, yes: bool, **params: Any) -> None:
    """Restore all services of an earlier release, and wait until they are running.

    The services get their earlier images, settings and configs. Secrets that were rotated with `cloudless secret set`
    are kept. So is the data in volumes, unless only the migration of an unfinished release has changed it.

    With --with-data, the cluster also holds requests, stops the services that use the data, and restores the volumes
    from the restore point of the following release. It continues if you disconnect, and you can undo it.

    Exits with 10 if a service fails or keeps crashing, and with 3 if services are still starting after --wait-timeout
    or cannot start until you act.
    """
    from cloudless.cli.compose.terminal_hooks import TerminalHooks
    from cloudless.cli.output.formats import show_result
    from cloudless.cli.output.serialization import to_plain
    from cloudless.client.compose.releases.rollback import RollbackOptions, roll_back_project
    from cloudless.client.operations.network.maintenance import warn_about_maintenance

    options = RollbackOptions(
        timeout_s=params["wait_timeout"],
        release=release or 0,
        run_jobs=run_jobs,
        with_data=with_data,
        assume_yes=yes,
        dry_run=dry_run,
        accepted_risks=get_project_selection().accepted_risks,
    )
    with current().client() as client:
        namespace = open_selected_project(client).namespace
        result = roll_back_project(client, namespace, options, TerminalHooks())
        warn_about_maintenance(client, namespace)
    if current().output == "name":
        text = f"release/{result.number or result.replaced_number}"
    elif not result.number:
        text = f"the project already matches release {result.restored_number}"
    else:
        subject = f"release {result.restored_number}{' with its data' if result.HasField('data') else ''}"
        text = f"{subject} {'would be ' if dry_run else ''}restored as release {result.number}"
    # `fields` can contain the values of variables, which must not appear in the logs of CI jobs.
    document = {key: value for key, value in to_plain(result).items() if key not in ("header", "fields")}
    show_result(current(), text, {**document, "dry_run": dry_run})


def _build_listing(releases: Sequence[ReleaseSummary], namespace: str) -> Listing[ReleaseSummary]:
    from cloudless.cli.output.formats import Column, Listing
    from cloudless.cli.output.serialization import format_enum, to_plain
    from cloudless.client.compose.releases.history import describe_change
    from cloudless.client.compose.releases.memory_kills import describe_kills
    from cloudless.core.identity.identity_uri import describe_actor
    from cloudless.core.text.durations import format_age
    from cloudless.rpc.v1.objects_pb2 import ReleaseStatus

    now_ms = round(time.time() * 1000)
    restored = {release.restored_point_number for release in releases}
    columns: list[Column[ReleaseSummary]] = [
        Column("RELEASE", lambda release: str(release.number)),
        Column("STATUS", lambda release: format_enum(ReleaseStatus.DESCRIPTOR, release.status)),
        Column("AGE", lambda release: format_age(release.created_at_ms, now_ms)),
        Column("RESTORE POINT", lambda release: _describe_point(release, release.number in restored), optional=True),
        Column("COMMIT", _describe_commit, optional=True),
        Column("BY", lambda release: describe_actor(release.created_by) or "-"),
        Column("CHANGES", _summarize_changes),
        Column("WARNING", lambda release: "; ".join(describe_kills(release, namespace)) or "-", optional=True),
        Column("FIELDS", lambda release: "; ".join(describe_change(c) for c in release.changes if c.fields), wide=True),
        Column("REASON", _describe_reason, wide=True),
    ]
    return Listing("release", lambda release: str(release.number), columns, to_plain)


def _describe_commit(release: ReleaseSummary) -> str:
    from cloudless.client.compose.releases.history import format_commit

    suffix = "-dirty" if release.source.is_modified else ""
    return format_commit(release.source.commit) + suffix or "-"


def _describe_point(release: ReleaseSummary, is_restored: bool) -> str:
    from cloudless.client.compose.releases.restore_points import has_point
    from cloudless.rpc.v1.objects_pb2 import POINT_STATE_FAILED, POINT_STATE_PENDING, POINT_STATE_TAKEN

    if is_restored:
        return "restored"
    if has_point(release) and release.restored_point_number:
        return "replaced data"
    if has_point(release):
        return "partial" if release.restore_point.omitted else "yes"
    if release.restore_point.state == POINT_STATE_TAKEN and release.restore_point.volumes:
        return "deleted"
    return {POINT_STATE_PENDING: "pending", POINT_STATE_FAILED: "failed"}.get(release.restore_point.state, "-")


def _describe_reason(release: ReleaseSummary) -> str:
    from cloudless.core.compose.compose_terms import to_compose_terms

    notes = () if release.restored_number else release.auto_rollback.notes
    return to_compose_terms("; ".join(filter(None, (release.reason, *notes))))


def _summarize_changes(release: ReleaseSummary) -> str:
    from cloudless.rpc.v1.objects_pb2 import RELEASE_KIND_ADOPTION

    if release.kind == RELEASE_KIND_ADOPTION:
        return "deployed before releases were recorded"
    if release.restored_number:
        kind = "partial rollback" if release.auto_rollback.is_partial else "rollback"
        return f"{kind} to release {release.restored_number}{', with data' if release.restored_point_number else ''}"
    by_action: dict[str, list[str]] = {}
    for change in release.changes:
        by_action.setdefault(change.action, []).append(change.service)
    return "; ".join(f"{action} {', '.join(services)}" for action, services in by_action.items()) or "none"
