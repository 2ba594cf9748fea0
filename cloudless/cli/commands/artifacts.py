"""`image push|list|delete` and `folder push|list|delete`: what the cluster keeps itself, without a registry."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING

import click

from cloudless.cli.lazy import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.names import FOLDER, IMAGE

if TYPE_CHECKING:
    from cloudless.cli.client.sync_client import Client
    from cloudless.cli.operations.pushing import Pushed, Say
    from cloudless.rpc.v1.objects_pb2 import ArtifactKind


@click.group(cls=LazyGroup)
def image() -> None:
    """Manage images that the cluster keeps itself. A workload of the namespace that names one needs no registry."""


@image.command("push", cls=Command)
@click.argument("name")
def push_image(name: str) -> None:
    """Push image NAME from Docker on this machine. The next `workload apply` rolls it out."""
    from cloudless.cli.operations import pushing

    namespace = current().namespace or "default"
    _push("image", name, lambda client, say: pushing.push_image(client, namespace, name, say))


@image.command("list", cls=Command)
def list_images() -> None:
    """List the pushed images of all namespaces, or of --namespace."""
    _list("image", "no images: `cloudless image push NAME`")


@image.command("delete", cls=Command)
@click.argument("names", type=IMAGE, nargs=-1, required=True)
@accepts_yes
def delete_images(names: tuple[str, ...]) -> None:
    """Delete pushed images with all their versions. Refused while a workload uses one."""
    _delete("image", ((given, current().namespace or "default", given) for given in names))


@click.group(cls=LazyGroup)
def folder() -> None:
    """Manage folders that the cluster keeps. Workloads of the same namespace name them in `volumes`."""


@folder.command("push", cls=Command)
@click.argument("name", type=FOLDER)
@click.argument("path", type=click.Path(exists=True, path_type=Path))
def push_folder(name: str, path: Path) -> None:
    """Push the directory PATH, or one file, as folder NAME. The next `workload apply` rolls it out."""
    from cloudless.cli.operations import pushing

    namespace, bare = current().target(name)
    _push("folder", name, lambda client, say: pushing.push_folder(client, namespace, bare, path, say))


@folder.command("list", cls=Command)
def list_folders() -> None:
    """List the pushed folders of all namespaces, or of --namespace."""
    _list("folder", "no folders: `cloudless folder push NAME DIRECTORY`")


@folder.command("delete", cls=Command)
@click.argument("names", type=FOLDER, nargs=-1, required=True)
@accepts_yes
def delete_folders(names: tuple[str, ...]) -> None:
    """Delete pushed folders with all their versions. Refused while a workload uses one."""
    _delete("folder", ((given, *current().target(given)) for given in names))


def _push(kind: str, given: str, push: Callable[[Client, Say], Pushed]) -> None:
    from cloudless.cli.output.artifact_view import format_size
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.progress import Progress
    from cloudless.core.artifacts.names import shorten

    options, progress = current(), Progress()
    with options.client() as client, progress.step(f"push {kind} {given}") as detail:
        pushed = push(client, detail)
    for warning in (*pushed.left_out, *filter(None, [pushed.warning])):
        progress.say(f"warning: {warning}")
    sizes = f"{format_size(pushed.sent_bytes)} of {format_size(pushed.size_bytes)} sent"
    done = f"{'pushed' if pushed.changed else 'unchanged'} ({shorten(pushed.digest)}, {sizes})"
    waiting = f"; apply to roll it out: {', '.join(pushed.used_by)}" if pushed.changed and pushed.used_by else ""
    show_done(options, kind, given, f"{done} on {', '.join(pushed.node_ids)}{waiting}")


def _list(kind: str, empty: str) -> None:
    from cloudless.cli.client.methods import LIST_ARTIFACTS
    from cloudless.cli.output.artifact_view import FOLDERS, IMAGES
    from cloudless.cli.output.formats import show_list
    from cloudless.rpc.v1.artifact_pb2 import ListArtifactsRequest

    options = current()
    request = ListArtifactsRequest(read=options.read(), namespace=options.namespace, kind=_on_wire(kind))
    with options.client() as client:
        found = client.call(LIST_ARTIFACTS, request).artifacts
    show_list(options, IMAGES if kind == "image" else FOLDERS, found, empty=empty)


def _delete(kind: str, targets: Iterable[tuple[str, str, str]]) -> None:
    """`targets` are what was typed, the namespace and the name."""
    from cloudless.cli.client.methods import DELETE_ARTIFACT
    from cloudless.cli.operations.several import several
    from cloudless.cli.output.formats import show_done
    from cloudless.rpc.v1.artifact_pb2 import DeleteArtifactRequest

    options = current()
    with options.client() as client, several() as attempt:
        for given, namespace, name in targets:
            with attempt():
                client.call(DELETE_ARTIFACT, DeleteArtifactRequest(namespace=namespace, kind=_on_wire(kind), name=name))
                show_done(options, kind, given, "deleted")


def _on_wire(kind: str) -> ArtifactKind.ValueType:
    from cloudless.rpc.v1.objects_pb2 import ARTIFACT_KIND_FOLDER, ARTIFACT_KIND_IMAGE

    return ARTIFACT_KIND_IMAGE if kind == "image" else ARTIFACT_KIND_FOLDER
