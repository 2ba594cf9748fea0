"""The `compose cp` command, which copies files between this machine and a service's containers."""

from __future__ import annotations

import functools
import os
import sys
from typing import TYPE_CHECKING

import click

from cloudless.cli.commands.compose.options import (
    ProjectCommand,
    index_option,
    open_selected_project,
    same_project_option,
)
from cloudless.cli.options.global_options import current
from cloudless.cli.options.unsupported_options import text_only

if TYPE_CHECKING:
    from cloudless.client.compose.service_tasks.copy_selection import CopyArguments
    from cloudless.client.transport.sync_client import Client

_READ_BYTES = 64 * 1024


@click.command("cp", cls=ProjectCommand)
@click.argument("source", metavar="[SERVICE:]SOURCE")
@click.argument("destination", metavar="[SERVICE:]DESTINATION")
@index_option("Default: upload to all running replicas, and download from the first one.")
@click.option("--all", "with_one_offs", is_flag=True, help="Include the one-off containers of `compose run`.")
@click.option("--archive", "-a", is_flag=True, help="Make the container's user the owner of uploaded files.")
@click.option("--follow-link", "-L", is_flag=True, help="If SOURCE is a symlink, copy its target.")
@same_project_option
@text_only
def cp(source: str, destination: str, index: int | None, with_one_offs: bool, archive: bool, follow_link: bool) -> None:
    """Copy a file or directory between this machine and a running service.

    To copy only the contents of a directory, end SOURCE with `/.`. Use `-` as the local path to read or write a tar
    archive. The image does not need `tar` or a shell.
    """
    from cloudless.client.compose.service_tasks.copy_selection import (
        STREAM,
        parse_arguments,
        require_reachable_replicas,
        select_tasks,
    )
    from cloudless.client.compose.service_tasks.selection import list_active_tasks
    from cloudless.client.operations.tasks.queries import list_tasks
    from cloudless.client.transport.read_cache import reuse_reads

    arguments = parse_arguments(source, destination)
    if destination == STREAM and sys.stdout.isatty():
        raise click.UsageError("cannot write a tar archive to a terminal; redirect the output to a file or a pipe")
    with current().client() as client:
        with reuse_reads():
            deployed = open_selected_project(client, list_tasks)
            tasks = select_tasks(client, deployed, arguments, index, with_one_offs=with_one_offs)
            replicas = list_active_tasks(client, deployed.select([arguments.service]).values())
        for task in tasks:
            if arguments.is_upload:
                _upload(client, task.id, arguments, follow_link=follow_link, archive=archive)
                click.echo(f"copied {source} to {task.id}:{arguments.container_path}", err=True)
            else:
                _download(client, task.id, arguments, follow_link=follow_link)
                click.echo(f"copied {task.id}:{arguments.container_path} to {destination}", err=True)
        if arguments.is_upload and index is None:
            require_reachable_replicas(replicas)


def _upload(client: Client, task_id: str, arguments: CopyArguments, *, follow_link: bool, archive: bool) -> None:
    from cloudless.client.compose.service_tasks.copy_selection import STREAM
    from cloudless.client.operations.file_copy.transfer import upload_archive, upload_path

    local, remote = arguments.local_path, arguments.container_path
    if local != STREAM:
        return upload_path(client, task_id, local, remote, follow_symlink=follow_link, as_task_user=archive)
    # Another thread reads the input. If that thread held the lock of `sys.stdin`, Python could not exit.
    chunks = iter(functools.partial(os.read, sys.stdin.fileno(), _READ_BYTES), b"")
    upload_archive(client, task_id, chunks, remote, as_task_user=archive)


def _download(client: Client, task_id: str, arguments: CopyArguments, *, follow_link: bool) -> None:
    from cloudless.client.compose.service_tasks.copy_selection import STREAM
    from cloudless.client.operations.file_copy.transfer import download_archive, download_path

    local, remote = arguments.local_path, arguments.container_path
    if local != STREAM:
        return download_path(client, task_id, remote, local, follow_symlink=follow_link)
    for chunk in download_archive(client, task_id, remote, follow_symlink=follow_link):
        sys.stdout.buffer.write(chunk)
    sys.stdout.buffer.flush()
