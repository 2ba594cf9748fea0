"""Run commands on a remote host with the system's `ssh` client.

The user's SSH configuration, agent, keys and jump hosts apply as usual. All commands for a host share one connection.
The first command opens the connection and may prompt the user at the terminal. Without a terminal there are no prompts,
and a connection that needs input fails.
"""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from cloudless.errors import StartupError, Unavailable

CONNECT_TIMEOUT_S = 20
KEEPALIVE_INTERVAL_S = 15
_SSH_FAILED = 255
_LOGIN_MESSAGE_LENGTH_MAX = 400
_HOST_KEY_CHANGED = "REMOTE HOST IDENTIFICATION HAS CHANGED"
_CONTROL_PERSIST_S = 60
"""The time for which a shared connection stays open after `node add` is killed."""
_OPTIONS_WITH_VALUE = frozenset("BbcDEeFIiJLlmOopPQRSWw")
"""The single-letter ssh options that take a value."""
_LONG_OPTION_NAMES = {
    "J": "ProxyJump",
    "l": "User",
    "b": "BindAddress",
    "B": "BindInterface",
    "c": "Ciphers",
    "m": "MACs",
}


@dataclass(frozen=True, slots=True)
class CommandResult:
    """The exit code and output of a remote command."""

    code: int
    out: str
    err: str


@dataclass(frozen=True, slots=True)
class Ssh:
    """An SSH connection to one host.

    `options` holds additional arguments for ssh. `socket_dir` contains the control socket and must have a short path.
    """

    target: str
    options: tuple[str, ...]
    socket_dir: Path
    interactive: bool = field(default_factory=lambda: sys.stdin.isatty())

    def open(self) -> None:
        """Open the SSH connection to the remote host. Raises Unavailable with the error message from ssh."""
        result = self.run("true", first=True)
        if result.code == _SSH_FAILED and _HOST_KEY_CHANGED in result.err:
            raise _changed_host_key_error(result.err, self.target, self.options)
        if result.code == _SSH_FAILED:
            raise Unavailable(
                f"ssh cannot connect: {_last_line(result.err)}",
                hint=_suggest_fix(result.err, self.target, self.options),
            )
        if result.code:
            raise _rejected_login_error(result, self.target)

    def run(self, command: str, stdin: bytes = b"", *, first: bool = False) -> CommandResult:
        """Run a command on the remote host, and return its exit code and output."""
        result = subprocess.run(
            self._build_command(command, first=first), input=stdin, capture_output=True, check=False
        )
        return CommandResult(
            result.returncode, result.stdout.decode(errors="replace"), result.stderr.decode(errors="replace")
        )

    def follow(self, command: str, stdin: bytes, on_line: Callable[[str], None]) -> int:
        """Run a command on the remote host and stream its output. Each line is passed to `on_line`. Return the exit
        code.
        """
        with subprocess.Popen(
            self._build_command(command), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        ) as process:
            assert process.stdin is not None
            assert process.stdout is not None
            feeder = threading.Thread(target=_write_stdin, args=(process.stdin, stdin), daemon=True)
            feeder.start()
            for line in process.stdout:
                on_line(line.decode(errors="replace").rstrip())
        return process.returncode

    def pipe(self, command: str, receiver: Ssh, receiver_command: str) -> CommandResult:
        """Stream the output of a command through this machine into a command on another host."""
        with (
            tempfile.TemporaryFile() as errors,
            subprocess.Popen(
                self._build_command(command), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=errors
            ) as sender,
        ):
            assert sender.stdout is not None
            arguments = receiver._build_command(receiver_command)
            code = subprocess.call(arguments, stdin=sender.stdout, stdout=errors, stderr=errors)
            sender.stdout.close()
            if code:
                sender.terminate()
            code = code or sender.wait()
            errors.seek(0)
            return CommandResult(code, "", errors.read().decode(errors="replace"))

    def close(self) -> None:
        """Close the SSH connection if it is open."""
        arguments = ["ssh", *self._connection_options(), "-O", "exit", "--", self.target]
        subprocess.run(arguments, stdin=subprocess.DEVNULL, capture_output=True, check=False)

    def _build_command(self, command: str, *, first: bool = False) -> list[str]:
        batch = "no" if first and self.interactive else "yes"
        # These options override the user's SSH configuration, because ssh uses the first value of each option.
        required = [f"BatchMode={batch}", "ControlMaster=auto", f"ControlPersist={_CONTROL_PERSIST_S}", "RequestTTY=no"]
        defaults = [
            f"ConnectTimeout={CONNECT_TIMEOUT_S}",
            f"ServerAliveInterval={KEEPALIVE_INTERVAL_S}",
            "ServerAliveCountMax=4",
        ]
        arguments = [argument for option in required for argument in ("-o", option)]
        arguments += [*self._connection_options(), *(argument for option in defaults for argument in ("-o", option))]
        return ["ssh", "-x", "-T", *arguments, "--", self.target, command]

    def _connection_options(self) -> list[str]:
        return ["-o", f"ControlPath={self.socket_dir}/%C", *self.options]


def read_options(texts: Sequence[str]) -> tuple[str, ...]:
    """Convert options such as `-p 2222`, `-i key` or `Port=2222` to ssh arguments."""
    arguments: list[str] = []
    for text in texts:
        arguments += shlex.split(text) if text.startswith("-") else ["-o", text]
    return tuple(arguments)


@contextmanager
def create_socket_dir() -> Iterator[Path]:
    """Create a temporary directory for the SSH control sockets. Socket paths must be short."""
    with tempfile.TemporaryDirectory(prefix="cl-", dir="/tmp", ignore_cleanup_errors=True) as name:
        yield Path(name)


def require_ssh(find: Callable[[str], str | None]) -> None:
    """Raise StartupError if ssh is not installed on this machine."""
    if find("ssh") is None:
        raise StartupError(
            "ssh is not installed on this machine", hint="install the openssh-client or openssh-clients package"
        )


def _write_stdin(stream: object, data: bytes) -> None:
    try:
        with stream:  # type: ignore[attr-defined]
            stream.write(data)  # type: ignore[attr-defined]
    except (BrokenPipeError, OSError):
        pass  # The remote command has exited, and its exit code reports the error.


def _last_line(text: str) -> str:
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    return lines[-1] if lines else "no error message was printed"


def _rejected_login_error(result: CommandResult, target: str) -> Unavailable:
    """Build the error for an account that cannot run commands. cloud-init's message names the user that can."""
    output = " ".join(f"{result.err} {result.out}".split())[-_LOGIN_MESSAGE_LENGTH_MAX:]
    if user := re.search(r'login as the user "(?!NONE")([\w.-]+)"', output):
        hint = f"use {user[1]}@{target.rpartition('@')[2]} instead; cloudless then runs its commands with sudo"
    else:
        hint = "log in with ssh to check the account, or use another user (USER@HOST) who has passwordless sudo"
    reason = output or f"the exit code is {result.code}"
    return Unavailable(f"ssh connects, but the host does not let this user run commands: {reason}", hint=hint)


def _changed_host_key_error(text: str, target: str, options: Sequence[str]) -> Unavailable:
    """Build the error for a changed host key from the output of ssh.

    The old key is not removed automatically, because the host that responded would receive a join token.
    """
    file = re.search(r"Offending .*key in (.+):\d+", text)
    host = re.search(r"[Hh]ost key for (\S+) has changed", text)
    fingerprint = re.search(r"SHA256:[\w+/]+", text)
    remove = ["ssh-keygen", *(["-f", file[1]] if file else []), "-R", host[1] if host else target.rpartition("@")[2]]
    return Unavailable(
        "ssh refuses to connect because the host's SSH key has changed"
        + (f" (the new fingerprint is {fingerprint[0]})" if fingerprint else ""),
        hint=f"if you have reinstalled or replaced the host, remove the old key with `{shlex.join(remove)}`, accept "
        f"the new key with `{shlex.join(['ssh', *options, target, 'true'])}`, and run this command again",
    )


def _suggest_fix(text: str, target: str, options: Sequence[str]) -> str:
    """Return a hint for an SSH error. Suggested commands use the same options as the failed connection."""
    ssh_command = shlex.join(["ssh", *options, target])
    if "Host key verification failed" in text:
        return f"connect manually with `{ssh_command}` and verify the host key"
    if "Permission denied" in text:
        copy_command = shlex.join(["ssh-copy-id", *_to_copy_id_options(options), target])
        return (
            f"authorize your key with `{copy_command}`, or use another key (--ssh-option '-i FILE') or user (USER@HOST)"
        )
    return f"check that `{ssh_command} true` works, then try again"


def _to_copy_id_options(options: Sequence[str]) -> Iterator[str]:
    """Convert ssh options to ssh-copy-id options.

    ssh-copy-id supports fewer single-letter options, so the others are passed by name with `-o`.
    """
    arguments = iter(options)
    for argument in arguments:
        letter = argument[1:2]
        if letter not in _OPTIONS_WITH_VALUE:
            continue  # Flags such as -4, -C and -v are not needed.
        value = argument[2:] or next(arguments, "")
        if letter in "Fiop":
            yield from (f"-{letter}", value)
        elif letter in _LONG_OPTION_NAMES:
            yield from ("-o", f"{_LONG_OPTION_NAMES[letter]}={value}")
