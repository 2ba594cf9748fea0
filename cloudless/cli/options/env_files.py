"""The `--env-file` option, which reads settings from files of NAME=VALUE lines."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TypeVar

import click

T = TypeVar("T")


def env_file_option(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the --env-file option, which is passed to the command as `env_files`."""
    return click.option(
        "--env-file",
        "env_files",
        multiple=True,
        type=click.Path(path_type=Path),
        metavar="FILE",
        help="Read additional settings from a file of NAME=VALUE lines. Variables that are already set take "
        "precedence.",
    )(command)


def read_env_files(files: tuple[Path, ...]) -> dict[str, str]:
    """Read settings files, with later files overriding earlier files. Raises BadSettings."""
    from cloudless.core.text.environment import parse_env_file

    return dict(parse_env_files(files, parse_env_file))


def parse_env_files(files: tuple[Path, ...], parse: Callable[[str], dict[str, T]]) -> Iterator[tuple[str, T]]:
    """Yield the variables of the files in order. `parse` may raise ValueError. Raises BadSettings."""
    from cloudless.core.text.encodings import decode_text
    from cloudless.errors import BadSettings, FieldViolation

    for file in files:
        try:
            yield from parse(decode_text(file.read_bytes())).items()
        except OSError as error:
            raise BadSettings([FieldViolation(str(file), error.strerror or str(error))]) from error
        except ValueError as error:
            raise BadSettings([FieldViolation(str(file), str(error))]) from error
