"""Read the backup target and the recovery key of `node add --restore`, and test them before any host is contacted."""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

import click

from cloudless.adapters.restic.binary_lookup import find_restic
from cloudless.adapters.restic.ssh import scan_host_keys
from cloudless.cli.local_admin.state_restore import fetch_state
from cloudless.cli.options.operating_system import is_linux
from cloudless.core.backups.volumes.targets import find_ssh_server, is_directory, is_s3, parse_target, validate_target
from cloudless.core.text.encodings import decode_key_file
from cloudless.core.text.recovery_keys import explain_malformed_key, normalize_recovery_key
from cloudless.errors import FieldViolation, InvalidSpec, ToolMissing
from cloudless.etcd.progress import report_to_stderr
from cloudless.offline.state_repositories import RecoverySource
from cloudless.offline.target_restore import DownloadedState, find_volume_times

SSH_KEY_VARIABLE, CA_VARIABLE = "SFTP_KEY_FILE", "AWS_CA_BUNDLE"


def read_source(url: str, key_file: Path | None, environ: Mapping[str, str]) -> RecoverySource:
    """Combine the options with the endpoint and the credentials in the environment. Raises InvalidSpec."""
    target, credentials = parse_target(url, environ)
    key = read_key(key_file, "--key-file") if key_file else ""
    server = find_ssh_server(target.url)
    if server and (path := environ.get(SSH_KEY_VARIABLE)):
        credentials = replace(credentials, ssh_private_key=_read_text(Path(path), SSH_KEY_VARIABLE))
    if is_s3(target.url) and (path := environ.get(CA_VARIABLE)):
        target = replace(target, ca_pem=_read_text(Path(path), CA_VARIABLE))
    if problems := validate_target(target, credentials):
        variables = SSH_KEY_VARIABLE if server else "AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL"
        raise InvalidSpec(problems, hint=f"check {variables} in the environment")
    if server:  # The recovery key authenticates the data, so another server could not forge a backup.
        target = replace(target, ssh_known_hosts=asyncio.run(scan_host_keys(*server)))
    return RecoverySource(target, credentials, key or prompt_for_key())


def check_source(source: RecoverySource) -> DownloadedState | None:
    """Verify and describe the cluster state, or return None if this machine cannot check it. Raises BackupError."""
    url = source.target.url
    if not is_linux():
        reason = "checking a backup requires Linux"
    elif is_directory(url) and not _is_readable(Path(url)):
        reason = f"{url} does not exist on this machine, or you cannot read it"
    else:
        try:
            with report_to_stderr() as report:
                find_restic(report=report)  # `fetch_state` would download restic without showing the progress.
            with tempfile.TemporaryDirectory(prefix="cloudless-recovery-") as directory:
                state = fetch_state(source, Path(directory))
                return replace(state, volume_times_ms=asyncio.run(find_volume_times(source, state)))
        except ToolMissing as error:
            reason = error.message
    click.echo(f"note: {reason}; the first host checks the backup before any service is installed", err=True)
    return None


def _is_readable(directory: Path) -> bool:
    """The cluster writes its repositories as root, and denies access to all other users."""
    mode = os.R_OK | os.X_OK
    return os.access(directory, mode) and all(os.access(path, mode) for path in directory.glob("cluster*/"))


def read_key(key_file: Path, option: str) -> str:
    key = normalize_recovery_key(_read_text(key_file, option))
    if len(key.split()) != 1:
        message = f"{key_file} must contain the recovery key and nothing else: {explain_malformed_key(key)}"
        raise InvalidSpec([FieldViolation(option, message)])
    return key


def prompt_for_key() -> str:
    while True:
        key = normalize_recovery_key(click.prompt("Recovery key", hide_input=True, err=True))
        if len(key.split()) == 1:
            return key
        click.echo(f"Enter the recovery key and nothing else: {explain_malformed_key(key)}", err=True)


def _read_text(path: Path, origin: str) -> str:
    try:
        return decode_key_file(path.read_bytes())
    except ValueError as error:
        raise InvalidSpec([FieldViolation(origin, f"{path} {error}")]) from error
    except OSError as error:
        raise InvalidSpec([FieldViolation(origin, f"cannot read {path}: {error.strerror}")]) from error
