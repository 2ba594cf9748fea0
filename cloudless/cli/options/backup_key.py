"""Read a backup's encryption key from a key file or a passphrase prompt."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import click

from cloudless.errors import BackupError

F = TypeVar("F", bound=Callable[..., Any])

KEY_FILE_VARIABLE = "CLOUDLESS_BACKUP_KEY_FILE"


def key_file_option(command: F) -> F:
    """Add --key-file to a command."""
    return click.option(
        "--key-file",
        "-k",
        type=click.Path(path_type=Path, dir_okay=False),
        envvar=KEY_FILE_VARIABLE,
        show_envvar=True,
        metavar="FILE",
        help="File that contains the backup passphrase. Default: prompt for the passphrase.",
    )(command)


def read_key(key_file: Path | None) -> bytes | None:
    """Return the contents of the key file, or None if no file is given. Raises BackupError."""
    if key_file is None:
        return None
    try:
        return key_file.read_bytes()
    except OSError as error:
        raise BackupError(f"the key file {key_file} cannot be read: {error.strerror}") from error


def read_encryption_key(key_file: Path | None, unencrypted: bool) -> bytes | None:
    """Read the key or passphrase for encrypting a backup. Return None if the user requested an unencrypted backup.

    Raises BackupError if there is neither a key file nor a terminal for a prompt.
    """
    from cloudless.adapters.state_backups.encryption import normalize_secret

    if unencrypted:
        return None
    key = read_key(key_file)
    if key is not None:
        return normalize_secret(key)
    if not sys.stdin.isatty():
        raise BackupError(
            "you must choose how to encrypt the backup, because it contains all of the cluster's secrets",
            hint=f"specify a key file with --key-file or {KEY_FILE_VARIABLE}, or pass --unencrypted. To "
            "generate a key, run `openssl rand -base64 32`",
        )
    passphrase = click.prompt("Passphrase for the backup", hide_input=True, confirmation_prompt=True, err=True)
    return normalize_secret(passphrase.encode())


def read_decryption_key(key_file: Path | None, encrypted: bool) -> bytes | None:
    """Read the key or passphrase for decrypting a backup.

    Prompt for a passphrase if the backup is encrypted, no key file is given, and there is a terminal.
    """
    if not encrypted:
        return None
    if key_file is None and sys.stdin.isatty():
        passphrase: str = click.prompt("Passphrase of the backup", hide_input=True, err=True)
        return os.fsencode(passphrase)
    return read_key(key_file)
