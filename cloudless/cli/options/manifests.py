"""The options shared by all commands that read manifests."""

from __future__ import annotations

import functools
import re
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

if TYPE_CHECKING:
    from cloudless.client.operations.manifests.files import Manifests


def manifest_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the FILE arguments and the -f and -R options to a command that reads manifests. The command receives the file
    contents as `manifests`.
    """

    @functools.wraps(command)
    def read(*, files: tuple[str, ...], filenames: tuple[str, ...], recursive: bool, **others: Any) -> Any:
        return command(manifests=read_manifest_arguments((*filenames, *files), recursive=recursive), **others)

    return manifest_name_options(read)


def manifest_name_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the FILE arguments and the -f and -R options to a command that reads the files itself."""
    for option in (
        click.option("--recursive", "-R", is_flag=True, help="Also read manifests from subdirectories."),
        click.option(
            "--filename",
            "-f",
            "filenames",
            multiple=True,
            metavar="FILE|DIR|-",
            help="YAML or JSON manifest to read, as an alternative to the argument. For a directory, all "
            ".yaml, .yml and .json files are read. Use - for standard input, or example:hello for a "
            "bundled example. May be repeated.",
        ),
        click.argument("files", nargs=-1, metavar="[FILE|DIR|-]…"),
    ):
        command = option(command)
    return command


def read_manifest_arguments(names: tuple[str, ...], *, recursive: bool = False) -> Manifests:
    """Read the manifests that are named on the command line. Raises UsageError or InvalidSpec."""
    from cloudless.client.operations.manifests.files import read_manifests

    check_manifest_names(names)
    return read_manifests(names, recursive=recursive, read_stdin=lambda: sys.stdin.buffer.read())


def check_manifest_names(names: tuple[str, ...]) -> None:
    """Raise UsageError unless the arguments name files, directories or standard input."""
    from cloudless.client.operations.manifests.files import STDIN

    if not names:
        raise click.UsageError("specify a manifest FILE, a directory, or - for standard input")
    for name in names:
        if re.match(r"https?://", name):
            raise click.UsageError(
                f"{name} is not a file; to read a manifest from a URL, run `curl -fsS {name} | cloudless … -f -`"
            )
    if names.count(STDIN) > 1:
        raise click.UsageError("standard input can only be read once; specify - only once")
