"""Configure the OpenSSH client, which restic runs for SFTP targets. The host's SSH settings and keys are ignored."""

from __future__ import annotations

import asyncio
import shutil
import subprocess

from cloudless.errors import TargetUnreachable, ToolMissing

CONNECT_TIMEOUT_S = 15
_SCAN_TIMEOUT_S = 4 * CONNECT_TIMEOUT_S


def build_ssh_arguments(key_path: str, known_hosts_path: str, log_path: str) -> str:
    """Return the value of restic's option `sftp.args`. Raises ToolMissing."""
    _require_program("ssh")
    settings = {
        "BatchMode": "yes",
        "IdentityFile": key_path,
        "IdentitiesOnly": "yes",
        "UserKnownHostsFile": known_hosts_path,
        "GlobalKnownHostsFile": "/dev/null",
        "StrictHostKeyChecking": "yes",
        "UpdateHostKeys": "no",
        "ConnectTimeout": CONNECT_TIMEOUT_S,
        "ServerAliveInterval": 15,
        "ServerAliveCountMax": 4,
        "LogLevel": "ERROR",
    }
    return " ".join(["-F /dev/null", f"-E {log_path}", *(f"-o {name}={value}" for name, value in settings.items())])


async def scan_host_keys(host: str, port: int = 22) -> str:
    """Return a server's host keys in the format of a known_hosts file. Raises TargetUnreachable or ToolMissing."""
    _require_program("ssh-keyscan")
    command = ["ssh-keyscan", "-T", str(CONNECT_TIMEOUT_S), "-p", str(port), "--", host]
    # ssh-keyscan would treat a comma as a list of hosts, and a slash as a network.
    output = "" if {",", "/"} & set(host) else await asyncio.to_thread(_read_output, command)
    if keys := sorted(line for line in output.splitlines() if line and not line.startswith("#")):
        return "\n".join(keys) + "\n"
    raise TargetUnreachable(
        f"cannot read the SSH host key of {host} on port {port}",
        hint="check the address, and that the coordinators can connect to the server",
    )


def _read_output(command: list[str]) -> str:
    try:
        result = subprocess.run(command, input=b"", capture_output=True, timeout=_SCAN_TIMEOUT_S, check=False)
    except subprocess.TimeoutExpired:
        return ""
    return result.stdout.decode(errors="replace")


def _require_program(name: str) -> None:
    if shutil.which(name) is None:
        raise ToolMissing(
            f"an SFTP target needs the program {name}, which is not installed",
            hint="install the OpenSSH client on every host of the cluster",
        )
