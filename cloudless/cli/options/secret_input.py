"""Read sensitive values from a hidden prompt, a file or standard input. This keeps the values out of command-line
arguments.
"""

from __future__ import annotations

import sys
from pathlib import Path

import click

from cloudless.errors import FieldViolation, InvalidSpec


def read_value(prompt: str, file: str | None, bytes_max: int, *, twice: bool = False) -> bytes:
    """Read a sensitive value from `file` (`-` for standard input), or prompt for it if no file is given.

    File contents are returned unchanged. If `twice` is true, the prompt asks for the value twice to catch typos. Raises
    InvalidSpec without reading further if the file is larger than `bytes_max`.
    """
    if file is not None:
        value = _read(file, bytes_max + 1)
        if len(value) > bytes_max:
            raise InvalidSpec([FieldViolation("value", f"the value exceeds the limit of {bytes_max} bytes")])
        return value
    if not sys.stdin.isatty():
        raise click.UsageError(
            "cannot prompt for the value without a terminal; use `--file FILE`, or `--file -` to read from a pipe"
        )
    entered: str = click.prompt(prompt, hide_input=True, confirmation_prompt=twice, err=True)
    return entered.encode()


def read_text_value(prompt: str, file: str | None, bytes_max: int) -> str:
    """Like `read_value`, but decode the value as UTF-8."""
    from cloudless.core.text.encodings import InvalidTextError, decode_text

    try:
        return decode_text(read_value(prompt, file, bytes_max))
    except InvalidTextError as error:
        raise click.UsageError(f"{'standard input' if file == '-' else file} {error}") from error


def _read(file: str, count: int) -> bytes:
    if file == "-":
        return sys.stdin.buffer.read(count)
    try:
        with Path(file).open("rb") as stream:
            return stream.read(count)
    except OSError as error:
        raise click.UsageError(f"cannot read {file}: {error.strerror}") from error
