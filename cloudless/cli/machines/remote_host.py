"""Track the installation status of a remote host that is being added to the cluster."""

from __future__ import annotations

import shlex
import time
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

import click

from cloudless.cli.machines.host_inspection import INSPECT_SCRIPT, Host, parse_host
from cloudless.cli.machines.install_bundle import PROGRAM
from cloudless.cli.machines.ssh import CommandResult, Ssh
from cloudless.errors import CloudlessError, FieldViolation, InvalidSpec, Unavailable

OPEN, LOCAL, REFUSED = "open", "local", "refused"
_PRINT_PORT_STATES = f"""import socket, sys
from concurrent.futures import ThreadPoolExecutor

def is_local(host):
    try:
        socket.create_server((host, 0), family=socket.AF_INET6 if ":" in host else socket.AF_INET).close()
    except OSError:
        return False
    return True

def probe(address):
    host, _, port = address.rpartition(":")
    host = host.strip("[]")
    try:
        socket.create_connection((host, int(port)), timeout=3).close()
    except ConnectionRefusedError:
        return "{LOCAL}" if is_local(host) else "{REFUSED}"
    except (OSError, ValueError):
        return "silent"
    return "{OPEN}"

with ThreadPoolExecutor(16) as pool:
    for address, state in zip(sys.argv[1:], pool.map(probe, sys.argv[1:])):
        print(address, state)"""


@dataclass(slots=True)
class Machine:
    """A remote host that is being added to the cluster.

    `host` is the result of inspecting the host, and `id` is its node ID. `error` is the reason why it could not be
    added. `skipped_packages` are the optional packages that could not be installed, which has been reported.
    """

    ssh: Ssh
    host: Host | None = None
    id: str = ""
    error: CloudlessError | None = None
    skipped_packages: tuple[str, ...] = ()
    _warnings: set[str] = field(default_factory=set, init=False, compare=False)

    def report(self, text: str) -> None:
        """Print a progress line, prefixed with the host's SSH target. Each warning is printed once."""
        if text in self._warnings:
            return
        if text.startswith("warning: "):
            self._warnings.add(text)
        if text.strip():
            click.echo(f"{self.ssh.target}: {text}", err=True)

    def fail(self, error: CloudlessError) -> None:
        """Mark the installation on this host as failed, and print the error."""
        self.error = error
        problems = getattr(error, "problems", ())
        self.report(f"error: {'; '.join(map(str, problems)) or error.message}")
        if error.hint:
            self.report(f"hint: {error.hint}")

    def inspect(self, name: str, roles: Sequence[str], fallback: str = "") -> Host:
        """Inspect the host and determine its node ID. Raises BadSettings or InvalidSpec.

        Unless `name` is given, the ID is the name under which one of `roles` was installed, or else the name of the
        host's other service, the host name or `fallback`.
        """
        self.host = host = parse_host(self.ssh.run("sh -s", INSPECT_SCRIPT.encode()).out, time.time())
        known_ids = {**host.former, **host.installed}
        ids = (name, *(known_ids.get(role) for role in roles), *host.installed.values(), host.name)
        self.id = next(filter(None, ids), fallback)
        if not self.id:
            problem = FieldViolation(
                "--name", "cannot derive a unique node name from the remote host name; specify a name"
            )
            raise InvalidSpec([problem])
        return host

    def probe_ports(self, addresses: Collection[str]) -> dict[str, str]:
        """Connect from the inspected host to HOST:PORT addresses, and return their states. Raises Unavailable.

        The state is OPEN, LOCAL (a closed port of the inspected host), REFUSED (a closed port of another machine) or
        "silent".
        """
        assert self.host is not None
        if not addresses:
            return {}
        result = self.ssh.run(shlex.join([self.host.python.path, "-c", _PRINT_PORT_STATES, *sorted(addresses)]))
        if result.code:
            raise Unavailable(f"cannot test connections from the remote host: {result.err.strip()}")
        lines = (line.partition(" ") for line in result.out.splitlines())
        return {address: state for address, _, state in lines if address in addresses}

    def run(self, arguments: Sequence[str]) -> CommandResult:
        """Run cloudless as root on the remote host, and return its exit code and output."""
        return self.ssh.run(self.as_root([PROGRAM, *arguments]))

    def run_script(self, script: str, action: str) -> str:
        """Run a shell script as root and return its output. Raises Unavailable with the message "cannot `action`"."""
        result = self.ssh.run(self.as_root(["sh", "-ec", script]))
        if result.code:
            reason = result.err.strip() or f"the exit code is {result.code}"
            raise Unavailable(f"cannot {action} on {self.ssh.target}: {reason}")
        return result.out

    def as_root(self, arguments: Sequence[str]) -> str:
        """Return a shell command line that runs `arguments` as root, using sudo if necessary."""
        by_sudo = self.host is not None and self.host.needs_sudo
        return shlex.join([*(("sudo", "-nH", "--") if by_sudo else ()), *arguments])
