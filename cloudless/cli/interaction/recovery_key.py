"""Give the recovery key to the user. The cluster withholds the key afterwards, but only if it was really delivered.

The key opens every backup and secret, so only `backup key` prints it without a terminal, where it could reach a log.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from cloudless.cli.options import volume_names
from cloudless.cli.options.client_options import Options
from cloudless.cli.output.formats import show_result
from cloudless.cli.output.wrapping import echo_wrapped
from cloudless.client.operations.backups.volumes.backups import KEY_PENDING_WARNING
from cloudless.client.operations.backups.volumes.targets import (
    confirm_recovery_key,
    fetch_recovery_key,
    is_recovery_key_unsaved,
)
from cloudless.client.progress import warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.resolve.project_discovery import DEFAULT_FILES
from cloudless.errors import BackupError, Denied, UserError

_ADVICE = (
    "Store the recovery key outside the cluster now, for example in a password manager. It is not shown again. "
    "If you lose the cluster, you cannot restore any backup without the key."
)
_FILE_HINT = "add `--save-key FILE` with the name of a new file"
_BRIEF_ADVICE = "Store it outside the cluster now. No later command shows it."


def show_result_with_key(
    client: Client,
    options: Options,
    lines: Sequence[str],
    document: Mapping[str, Any],
    key_file: Path | None,
    *,
    is_pending: bool,
) -> None:
    """Print a command's result, and deliver the recovery key if it `is_pending` and the user is an admin."""
    key = ""
    if is_pending and (key_file is not None or volume_names.is_attended()):
        with suppress(Denied):
            key = fetch_recovery_key(client)
    if key and key_file is not None:
        _write_key(key_file, key)
    elif key:
        lines = [*lines, "", f"Recovery key: {key}", ""]
    show_result(options, lines, document)
    if key:
        _confirm_delivery(client, key, key_file, _ADVICE)
    elif is_pending:
        warn(KEY_PENDING_WARNING)
    elif key_file is not None:
        warn(f"{key_file} was not written, because an admin has already received the recovery key")


def print_key(client: Client, key: str) -> None:
    """Print the key on request, even to a pipe."""
    click.echo(key)
    if _is_output_discarded():
        raise BackupError("the recovery key was not delivered, because the output is discarded", hint=_FILE_HINT)
    _confirm_delivery(client, key, None, _ADVICE)


def prepare_key_delivery(client: Client, key_file: Path | None) -> None:
    """Call `require_key_destination` if the user is an admin, and the key is pending or does not exist yet."""
    try:
        is_unsaved = is_recovery_key_unsaved(client)
    except Denied:
        return
    if is_unsaved:
        require_key_destination(client, key_file)


def require_key_destination(client: Client, key_file: Path | None) -> None:
    """Fail before any change if the key could not be delivered."""
    key, hint = fetch_recovery_key(client), _FILE_HINT
    if key_file is None:
        if not volume_names.is_attended():
            problem = "nothing was changed, because the recovery key is printed only as text in a terminal"
            raise UserError(problem, hint=hint)
    elif os.path.lexists(key_file):
        if not _contains_key(key_file, key):
            raise UserError(f"{key_file} already exists, and may contain the key of another cluster", hint=hint)
    elif not os.access(key_file.parent, os.W_OK):
        raise UserError(f"cannot create {key_file}, because its directory is missing or not writable", hint=hint)


def deliver_key(client: Client, key_file: Path | None, *, is_brief: bool) -> str:
    """Deliver and return a pending key before a command continues."""
    if not (key := fetch_recovery_key(client)):
        warn("another admin has received the recovery key in the meantime")
        return ""
    if key_file is None:
        for line in ("", f"Recovery key: {key}", ""):
            click.echo(line)
    else:
        _write_key(key_file, key)
    _confirm_delivery(client, key, key_file, _BRIEF_ADVICE if is_brief else _ADVICE)
    return key


def create_key_file(path: Path, key: str) -> None:
    """An existing file is never replaced, because it may contain the key of another cluster. Raises OSError."""
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.write(f"{key}\n".encode())
        file.flush()
        os.fsync(file.fileno())


def warn_about_key_location(key_file: Path) -> Iterator[str]:
    """Commands often run in a build context, where `COPY . .` would add the key to the next image."""
    for directory in Path(os.path.realpath(key_file)).parents:
        if any(os.path.exists(directory / name) for name in (*DEFAULT_FILES, "Dockerfile", ".git")):
            yield f"Warning: move {key_file} out of {directory}, or your next build or commit may include the key."
            return


def _confirm_delivery(client: Client, key: str, key_file: Path | None, advice: str) -> None:
    echo_wrapped([f"The recovery key was written to {key_file}. {advice}" if key_file else advice], err=True)
    confirm_recovery_key(client, key)


def _contains_key(path: Path, key: str) -> bool:
    with suppress(OSError):
        return bool(key) and path.is_file() and path.read_bytes() == f"{key}\n".encode()
    return False


def _is_output_discarded() -> bool:
    with suppress(OSError, ValueError):
        if os.path.samestat(os.fstat(sys.stdout.fileno()), Path(os.devnull).stat()):
            return True
    return bool(getattr(sys.stdout, "is_broken", False))


def _write_key(path: Path, key: str) -> None:
    if _contains_key(path, key):  # An interrupted attempt has written the file.
        return
    try:
        create_key_file(path, key)
    except OSError as error:
        raise BackupError(
            f"backups are configured, but the recovery key cannot be written to {path}: {error.strerror}",
            hint="run `cloudless backup key --save-key FILE` with the name of a new file",
        ) from error
