"""Confirm the deletion of pushed images, and print the result of `image prune`."""

from __future__ import annotations

from collections.abc import Sequence

import click

from cloudless.cli.interaction.batch_errors import defer_errors
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.confirmation import confirm_plan, describe_cluster
from cloudless.cli.options.durations import format_age, format_duration
from cloudless.cli.output.artifact_view import IMAGES
from cloudless.cli.output.formats import show_list
from cloudless.cli.output.object_views import now_ms
from cloudless.client.operations.artifacts.stored_artifacts import (
    limit_kept_releases,
    list_dependent_backups,
    list_unreferenced_images,
    preview_release_limit,
    prune_image,
)
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.names import shorten_digest
from cloudless.core.text.quantities import format_size
from cloudless.rpc.v1.artifact_pb2 import Artifact


def prune_images(options: Options, older_than_s: int, *, dry_run: bool, assume_yes: bool) -> None:
    """Delete the unreferenced images, and print the deleted images in the format of `image list`."""
    with options.client() as client:
        images = list_unreferenced_images(client, options.namespace, older_than_s, read=options.read())
        if not images:
            age = f" that were pushed at least {format_duration(older_than_s)} ago" if older_than_s else ""
            show_list(options, IMAGES, (), empty=f"nothing to delete: there are no unreferenced images{age}")
        elif dry_run:
            show_list(options, IMAGES, images)
            click.echo(f"would delete {_count_images(images)} (dry run)", err=True)
        else:
            if not assume_yes:
                _confirm_deletion(images)
            _delete_images(options, client, images)


def prune_releases(options: Options, count: int, older_than_s: int, *, dry_run: bool, assume_yes: bool) -> None:
    """Like `prune_images`, but first limit the number of releases that keep their images."""
    with options.client() as client:
        preview = preview_release_limit(client, options.namespace, count, older_than_s)
        images = [*preview.expired, *preview.unreferenced]
        setting = f"the images of {count} releases of {', '.join(preview.namespaces)}"
        if dry_run:
            show_list(options, IMAGES, images, empty="nothing to delete")
            click.echo(f"would delete {_count_images(images)}, and from then on keep {setting} (dry run)", err=True)
            return
        if images and not assume_yes:
            _confirm_deletion(images, f", and from now on keep only {setting}")
        limit_kept_releases(client, options.namespace, count)
        click.echo(f"the cluster now keeps {setting}", err=True)
        confirmed = set(map(_identify, preview.unreferenced))
        unreferenced = list_unreferenced_images(client, options.namespace, older_than_s)
        remaining = [image for image in unreferenced if _identify(image) in confirmed]
        _delete_images(options, client, remaining, preview.expired)


def confirm_dependent_backups(client: Client, namespace: str, name: str) -> None:
    """Ask before an image that a backup needs is deleted. Raises Abort or Conflict."""
    if not (backups := list_dependent_backups(client, namespace, name)):
        return
    click.echo(f"These backups were written by image {name}, and may not be restorable without it:", err=True)
    for backup in backups:
        click.echo(f"  {backup}", err=True)
    confirm_plan(f"Permanently delete image {name} from cluster {describe_cluster()}?", yes=False)


def _identify(image: Artifact) -> tuple[str, str, str]:
    return image.namespace, image.name, image.digest


def _confirm_deletion(images: Sequence[Artifact], consequence: str = "") -> None:
    for image in images:
        age = format_age(image.pushed_at_ms, now_ms())
        details = f"{shorten_digest(image.digest)}, {format_size(image.size_bytes)}, pushed {age} ago"
        click.echo(f"{image.name} in namespace {image.namespace} ({details})", err=True)
    question = f"Permanently delete {_count_images(images)} from cluster {describe_cluster()}{consequence}?"
    confirm_plan(question, yes=False)


def _delete_images(
    options: Options, client: Client, images: Sequence[Artifact], expired: Sequence[Artifact] = ()
) -> None:
    deleted = list(expired)
    with defer_errors() as attempt:
        try:
            for image in images:
                with attempt():
                    if prune_image(client, image):
                        deleted.append(image)
        finally:
            show_list(options, IMAGES, deleted, empty="no images were deleted")
    if deleted:
        click.echo(f"deleted {_count_images(deleted)}", err=True)


def _count_images(images: Sequence[Artifact]) -> str:
    return "1 image" if len(images) == 1 else f"{len(images)} images"
