"""The `image` and `folder` commands, which manage the artifacts in the cluster and the updates of registry images."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes, yes_option
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import DESTINATION, FOLDER, IMAGE
from cloudless.cli.options.risks import accept_option
from cloudless.cli.options.unsupported_options import cluster_wide
from cloudless.cli.options.waiting import wait_options

if TYPE_CHECKING:
    from cloudless.client.operations.artifacts.artifact_push import PushedArtifact
    from cloudless.client.operations.artifacts.stored_artifacts import KindName
    from cloudless.client.transport.sync_client import Client


@click.group(cls=LazyGroup)
def image() -> None:
    """Store images in the cluster, so that workloads need no registry, and update the images from registries."""


@image.command("outdated", cls=Command)
@click.option("--all", "shows_all", is_flag=True, help="Also list the images that are current or cannot change.")
def list_outdated(shows_all: bool) -> None:
    """List the deployed tags that point to a new digest in their registry, and those that cannot be checked.

    Nothing is pulled or changed. All namespaces are included unless --namespace, CLOUDLESS_NAMESPACE or the context
    selects a namespace.
    """
    from cloudless.cli.interaction.image_updates import show_outdated

    show_outdated(current(), shows_all=shows_all)


@image.command("update", cls=Command)
@click.argument("tag")
@click.option("--dry-run", is_flag=True, help="Only show which workloads would change.")
@click.option("--yes", "-y", is_flag=True, help="Do not prompt for confirmation.")
@wait_options(600.0)
@accept_option
def update_image(tag: str, dry_run: bool, yes: bool, accept: tuple[str, ...], wait: bool, wait_timeout: float) -> None:
    """Deploy the registry's current digest of TAG, such as postgres:17, to the namespace's workloads that use it.

    In a Compose project, this creates a release that you can roll back. The exit code is 10 if a rollout fails.
    """
    from cloudless.cli.interaction import image_updates

    timeout_s = wait_timeout if wait else None
    image_updates.update_image(current(), tag, timeout_s, dry_run=dry_run, assume_yes=yes, accepted=accept)


@image.command("notify", cls=Command)
@click.argument("destination", type=DESTINATION)
@click.option("--off", is_flag=True, help="Stop the daily check for this destination.")
@cluster_wide
def set_notices(destination: str, off: bool) -> None:
    """Check for image updates daily, and send a summary of new ones to DESTINATION. Requires the admin role."""
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.workloads.image_updates import set_image_notices

    options = current()
    with options.client() as client:
        set_image_notices(client, destination, enabled=not off)
    show_done(options, "destination", destination, f"{'no longer ' if off else ''}receives image updates")


@image.command("push", cls=Command)
@click.argument("name")
def push_image(name: str) -> None:
    """Push image NAME from the local Docker daemon to the cluster. The next `workload apply` rolls out the image."""
    from cloudless.cli.compose.signal_handling import clean_up_before_termination
    from cloudless.client.operations.artifacts import image_push

    namespace = current().namespace or "default"
    with clean_up_before_termination():
        _push("image", name, lambda client: image_push.push_image(client, namespace, name))


@image.command("list", cls=Command)
def list_images() -> None:
    """List the images stored in the cluster.

    All namespaces are included unless --namespace, CLOUDLESS_NAMESPACE or the context selects a namespace.
    """
    _list("image", "no images found; push an image with `cloudless image push NAME`")


@image.command("delete", cls=Command)
@click.argument("names", type=IMAGE, nargs=-1, required=True)
@yes_option
def delete_images(names: tuple[str, ...], yes: bool) -> None:
    """Delete images from the cluster, including all their versions. An image cannot be deleted while a workload uses
    it. Unlike `image prune`, this also deletes an image that a rollback or a database's backup needs. It names such
    backups and asks first.
    """
    from cloudless.cli.interaction.image_prune import confirm_dependent_backups

    targets = ((name, current().namespace or "default", name) for name in names)
    _delete("image", targets, None if yes else confirm_dependent_backups)


@image.command("prune", cls=Command)
@click.option(
    "--older-than",
    "older_than_s",
    type=Duration(),
    default="1h",
    show_default=True,
    help="Delete only the images that were pushed at least this long ago, such as 12h or 30d.",
)
@click.option(
    "--keep-releases",
    type=click.IntRange(2, 10),
    metavar="N",
    help="Keep only the images of each project's N newest releases, now and after every later release. The last "
    "healthy release and the backups always keep theirs. A project starts with 10.",
)
@click.option("--dry-run", is_flag=True, help="Only show what would be deleted.")
@click.option("--yes", "-y", is_flag=True, help="Do not prompt for confirmation.")
def prune_images(older_than_s: int, keep_releases: int | None, dry_run: bool, yes: bool) -> None:
    """Delete the pushed images that no workload, revision, release, task or database backup references.

    The cluster may have the only copy of these images. All namespaces are included unless --namespace,
    CLOUDLESS_NAMESPACE or the context selects a namespace.
    """
    from cloudless.cli.interaction import image_prune

    if keep_releases is None:
        image_prune.prune_images(current(), older_than_s, dry_run=dry_run, assume_yes=yes)
    else:
        image_prune.prune_releases(current(), keep_releases, older_than_s, dry_run=dry_run, assume_yes=yes)


@click.group(cls=LazyGroup)
def folder() -> None:
    """Manage folders stored in the cluster. Workloads in the same namespace can mount these folders under `volumes`."""


@folder.command("push", cls=Command)
@click.argument("name", type=FOLDER)
@click.argument("path", type=click.Path(exists=True, path_type=Path))
def push_folder(name: str, path: Path) -> None:
    """Push the directory or file PATH to the cluster as folder NAME. The next `workload apply` rolls out the folder."""
    from cloudless.client.operations.artifacts import artifact_push

    namespace, folder_name = current().target(name)
    _push("folder", name, lambda client: artifact_push.push_folder(client, namespace, folder_name, path))


@folder.command("list", cls=Command)
def list_folders() -> None:
    """List the folders that were uploaded to the cluster. All namespaces are included unless you pass --namespace."""
    _list("folder", "no folders found; push a folder with `cloudless folder push NAME DIRECTORY`")


@folder.command("delete", cls=Command)
@click.argument("names", type=FOLDER, nargs=-1, required=True)
@accepts_yes
def delete_folders(names: tuple[str, ...]) -> None:
    """Delete uploaded folders from the cluster, including all their versions. A folder cannot be deleted while a
    workload uses it.
    """
    _delete("folder", ((name, *current().target(name)) for name in names))


def _push(kind: str, name: str, push: Callable[[Client], PushedArtifact]) -> None:
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.artifacts.artifact_push import report_push_warnings
    from cloudless.client.progress import report_step
    from cloudless.core.artifacts.names import shorten_digest
    from cloudless.core.text.quantities import format_size

    options = current()
    with options.client() as client, report_step(f"push {kind} {name}"):
        pushed = push(client)
    report_push_warnings(pushed)
    sizes = f"{format_size(pushed.sent_bytes)} of {format_size(pushed.size_bytes)} sent"
    result = f"{'pushed' if pushed.changed else 'unchanged'} ({shorten_digest(pushed.digest)}, {sizes})"
    rollout_hint = (
        f"; to roll out the new version, reapply the manifests of these workloads: {', '.join(pushed.used_by)}"
        if pushed.changed and pushed.used_by
        else ""
    )
    show_done(options, kind, name, f"{result} on {', '.join(pushed.node_ids)}{rollout_hint}")


def _list(kind: KindName, empty: str) -> None:
    from cloudless.cli.output.artifact_view import FOLDERS, IMAGES
    from cloudless.cli.output.formats import show_list
    from cloudless.client.operations.artifacts.stored_artifacts import list_artifacts

    options = current()
    with options.client() as client:
        artifacts = list_artifacts(client, kind, options.namespace, read=options.read())
    show_list(options, IMAGES if kind == "image" else FOLDERS, artifacts, empty=empty)


def _delete(
    kind: KindName, targets: Iterable[tuple[str, str, str]], confirm: Callable[[Client, str, str], None] | None = None
) -> None:
    """Delete pushed images or folders from the cluster. Each target is a tuple of the command-line argument, the
    namespace and the artifact name.
    """
    from cloudless.cli.interaction.batch_errors import defer_errors
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.artifacts.stored_artifacts import delete_artifact

    options = current()
    with options.client() as client, defer_errors() as attempt:
        for argument, namespace, name in targets:
            with attempt():
                if confirm is not None:
                    confirm(client, namespace, name)
                delete_artifact(client, kind, namespace, name)
                show_done(options, kind, argument, "deleted")
