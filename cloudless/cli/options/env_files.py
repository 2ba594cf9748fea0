"""The `--env-file` option, which reads NAME=VALUE files in the formats used by systemd and Docker.

Files may use any of the encodings that common editors write.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import click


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


def read_env_files(
    files: tuple[Path, ...], inherited: Mapping[str, str] | None = None, unset: set[str] | None = None
) -> dict[str, str]:
    """Read variables from env files, with later files overriding earlier files. Raises BadSettings.

    By default, the files contain cloudless settings. If `inherited` is given, they contain a program's environment, and
    a name without `=` takes its value from `inherited`. Names that end up without a value are added to `unset`.
    """
    from cloudless.core.text.encodings import decode_text
    from cloudless.core.text.environment import parse_env_file
    from cloudless.core.text.task_env_file import list_inherited, parse_task_env_file
    from cloudless.errors import BadSettings, FieldViolation

    variables: dict[str, str] = {}
    for file in files:
        try:
            text = decode_text(file.read_bytes())
            variables |= parse_env_file(text) if inherited is None else parse_task_env_file(text, inherited)
            if unset is not None:
                unset.update(list_inherited(text))
        except OSError as error:
            raise BadSettings([FieldViolation(str(file), error.strerror or str(error))]) from error
        except ValueError as error:
            raise BadSettings([FieldViolation(str(file), str(error))]) from error
    if unset is not None:
        unset.difference_update(variables)
    return variables
