"""Read the settings and credentials of a backup target from the environment and from files, never from arguments."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any

import click

from cloudless.cli.options.secret_input import read_value
from cloudless.cli.options.unsupported_options import is_given
from cloudless.core.text.encodings import decode_key_file

FILE_BYTES_MAX = 64 << 10
_SCHEMES = {
    **dict.fromkeys(("endpoint", "region", "ca_file"), "s3://"),
    **dict.fromkeys(("ssh_key_file", "prune_ssh_key_file", "known_hosts_file"), "sftp://"),
}
_OPTIONS = (
    click.option(
        "--endpoint",
        envvar=["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"],
        show_envvar=True,
        metavar="URL",
        help="URL of an S3-compatible server. Default: Amazon S3.",
    ),
    click.option(
        "--region", envvar=["AWS_REGION", "AWS_DEFAULT_REGION"], show_envvar=True, help="Region of the bucket."
    ),
    click.option("--ca-file", metavar="FILE", help="Certificates to trust for the S3 server, in PEM format."),
    click.option("--ssh-key-file", metavar="FILE", help="Private key for SFTP, without a passphrase."),
    click.option("--prune-ssh-key-file", metavar="FILE", help="Separate private key that may delete data."),
    click.option(
        "--known-hosts-file", metavar="FILE", help="Host keys of the SFTP server. Default: trust on first use."
    ),
)


def target_options(command: Any) -> Any:
    """Add the flags that `read_target_settings` reads."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def read_target_settings(url: str, flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of SetBackupTargetRequest that apply to the type of `url`, given the command's flags."""
    for name, scheme in _SCHEMES.items():
        if is_given(name) and not url.startswith(scheme):
            raise click.UsageError(f"--{name.replace('_', '-')} applies only to {scheme} targets")
    if url.startswith("s3://"):
        return {
            "s3_endpoint": flags["endpoint"],
            "s3_region": flags["region"],
            "ca_pem": _read_text(flags["ca_file"]),
            "credentials": _read_s3_credentials("", is_required=True),
            "pruning_credentials": _read_s3_credentials("PRUNE_", is_required=False),
        }
    if url.startswith("sftp://"):
        if not flags["ssh_key_file"]:
            raise click.UsageError("an SFTP target requires --ssh-key-file with a private key that has no passphrase")
        pruning_key = _read_text(flags["prune_ssh_key_file"])
        return {
            "ssh_known_hosts": _read_text(flags["known_hosts_file"]),
            "credentials": {"ssh_private_key": _read_text(flags["ssh_key_file"])},
            "pruning_credentials": {"ssh_private_key": pruning_key} if pruning_key else None,
        }
    return {}


def _read_s3_credentials(prefix: str, *, is_required: bool) -> dict[str, str] | None:
    id_variable, secret_variable = f"{prefix}AWS_ACCESS_KEY_ID", f"{prefix}AWS_SECRET_ACCESS_KEY"
    key_id, secret = os.environ.get(id_variable), os.environ.get(secret_variable)
    if key_id and secret:
        token = os.environ.get(f"{prefix}AWS_SESSION_TOKEN", "")
        return {"s3_access_key_id": key_id, "s3_secret_access_key": secret, "s3_session_token": token}
    if is_required or key_id or secret:
        raise click.UsageError(f"set both environment variables {id_variable} and {secret_variable} for the S3 target")
    return None


def _read_text(file: str | None) -> str:
    try:
        return decode_key_file(read_value("", file, FILE_BYTES_MAX)) if file else ""
    except ValueError as error:
        raise click.UsageError(f"{file} {error}") from error
