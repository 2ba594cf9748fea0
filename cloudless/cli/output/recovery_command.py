"""Format the command that recovers a cluster from a backup target."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from cloudless.cli.output.wrapping import wrap_command, wrap_line
from cloudless.rpc.v1.volume_backup_pb2 import BackupTargetInfo


def describe_recovery(target: BackupTargetInfo, key_file: Path | None, flags: Mapping[str, Any]) -> list[str]:
    options = [shlex.join(["--restore", target.url]), shlex.join(["--key-file", str(key_file or "KEY_FILE")])]
    variables, credentials = {}, ""
    if target.url.startswith("s3://"):
        variables = {
            "AWS_ENDPOINT_URL": target.s3_endpoint,
            "AWS_REGION": target.s3_region,
            "AWS_CA_BUNDLE": flags["ca_file"] or ("CA_FILE" if target.has_ca else ""),
        }
        credentials = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and "
    elif target.url.startswith("sftp://"):
        variables = {"SFTP_KEY_FILE": flags["ssh_key_file"] or "SSH_KEY_FILE"}
        credentials = "" if flags["ssh_key_file"] else "replace SSH_KEY_FILE with the target's SSH key, and "
    assignments = [f"{name}={shlex.quote(value)}" for name, value in variables.items() if value]
    note = "" if key_file else " (KEY_FILE contains the recovery key)"
    command = wrap_command("  ", [*assignments, "cloudless cluster create", *options, "USER@HOST..."])
    return [*wrap_line("", f"To recover on new hosts, {credentials}run this command{note}:"), *command]
