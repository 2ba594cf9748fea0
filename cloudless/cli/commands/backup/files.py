"""The `backup files` and `backup download` commands."""

from __future__ import annotations

import sys
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import Any

import click

from cloudless.cli.commands.backup.selection import parse_selection, selection_options
from cloudless.cli.options.confirmation import confirm_plan
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import VOLUME
from cloudless.cli.options.volume_names import resolve_volume


@click.command(cls=Command)
@click.argument("volume", type=VOLUME)
@click.argument("path", default="")
@selection_options
def files(volume: str, path: str, at: str | None, id: str | None) -> None:
    """List the directory PATH in a backup of VOLUME. By default, the newest backup is used.

    PATH starts at the root of the volume, which is also the default.
    """
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.volume_backup_views import BACKUP_FILES
    from cloudless.client.operations.backups.volumes.files import list_files

    options, selection = current(), _select_path(volume, path, at, id)
    with options.client() as client:
        show_list(options, BACKUP_FILES, list_files(client, selection), empty="the directory is empty")


@click.command(cls=Command)
@click.argument("volume", type=VOLUME)
@click.argument("path", default="")
@click.option(
    "--file",
    "-f",
    "destination",
    required=True,
    type=click.Path(dir_okay=False, readable=False, allow_dash=True),
    metavar="FILE|-",
    help="File to create, or - for standard output.",
)
@selection_options
@click.option("--yes", "-y", is_flag=True, help="Replace an existing file without asking.")
def download(volume: str, path: str, destination: str, at: str | None, id: str | None, yes: bool) -> None:
    """Download PATH from a backup of VOLUME, without changing the volume. By default, the newest backup is used.

    Write PATH as `backup files` prints it. Omit it to download the whole backup, such as a database dump. A directory
    is saved as a tar archive, which is compressed if FILE ends in .gz, .bz2 or .xz.
    """
    from cloudless.cli.compose.signal_handling import clean_up_before_termination
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.terminal import echo_bytes
    from cloudless.client.operations.backups.volumes.files import download_file
    from cloudless.client.operations.volumes.volume_export import Write, create_archive, create_file
    from cloudless.core.text.quantities import format_size

    options, to_stdout = current(), destination == "-"
    selection = _select_path(volume, path, at, id, exact=yes and Path(destination).is_file())
    if to_stdout and sys.stdout.isatty():
        raise click.UsageError("cannot write a download to a terminal; redirect the output, or specify a file")
    if not to_stdout and Path(destination).is_file():
        confirm_plan(f"Replace the file {destination}?", yes=yes)

    def open_output(is_directory: bool) -> AbstractContextManager[Write]:
        create = create_archive if is_directory else create_file
        return nullcontext(echo_bytes) if to_stdout else create(Path(destination))

    with clean_up_before_termination(), options.client() as client:
        summary = download_file(client, selection, open_output)
    if not to_stdout:
        form = " as a tar archive" if summary.is_directory else ""
        result = f"downloaded to {destination} ({format_size(summary.size_bytes)}{form})"
        show_done(options, "file", selection["path"].strip("/") or ".", result)


def _select_path(
    volume: str, path: str, at: str | None, backup_id: str | None, *, exact: bool = False
) -> dict[str, Any]:
    from cloudless.core.text.file_names import escape_unprintable

    namespace, name = resolve_volume(volume, exact=exact)
    return {"namespace": namespace, "name": name, "path": escape_unprintable(path), **parse_selection(at, backup_id)}
