"""Give the recovery key to the user. The cluster withholds the key afterwards, but only if it was really delivered."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from cloudless.cli.options.client_options import Options
from cloudless.cli.output.formats import show_result
from cloudless.client.operations.volume_backups.backups import KEY_PENDING_WARNING
from cloudless.client.operations.volume_backups.targets import confirm_recovery_key, fetch_recovery_key
from cloudless.client.progress import warn
from cloudless.client.transport.sync_client import Client
from cloudless.errors import BackupError, Denied

_ADVICE = (
    "Store the recovery key outside the cluster now, for example in a password manager. It is not shown again. "
    "If you lose the cluster, you cannot restore any backup without the key."
)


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
    if is_pending and (key_file is not None or (options.output != "name" and not _is_output_discarded())):
        with suppress(Denied):
            key = fetch_recovery_key(client)
    if key and key_file is not None:
        _write_key(key_file, key)
    elif key:
        lines = [*lines, "", f"Recovery key: {key}", ""] if lines else [key]
        document = {**document, "recoveryKey": key}
    show_result(options, lines, document)
    if key and (key_file is not None or not _is_output_discarded()):
        click.echo(f"The recovery key was written to {key_file}. {_ADVICE}" if key_file else _ADVICE, err=True)
        confirm_recovery_key(client, key)
    elif is_pending:
        warn(KEY_PENDING_WARNING)
    elif key_file is not None:
        warn(f"{key_file} was not written, because an admin has already received the recovery key")


def _is_output_discarded() -> bool:
    with suppress(OSError, ValueError):
        if os.path.samestat(os.fstat(sys.stdout.fileno()), Path(os.devnull).stat()):
            return True
    return bool(getattr(sys.stdout, "is_broken", False))


def _write_key(path: Path, key: str) -> None:
    """Create the key file. An existing file is never replaced, because it may contain the key of another cluster."""
    try:
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            file.write(f"{key}\n".encode())
            file.flush()
            os.fsync(file.fileno())
    except OSError as error:
        raise BackupError(
            f"backups are configured, but the recovery key cannot be written to {path}: {error.strerror}",
            hint="run `cloudless backup key --save-key FILE` with the name of a new file",
        ) from error
