"""The request to run a check or restore command, and the result of a user's command."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from cloudless.core.model import TaskSpec
from cloudless.core.text.control_characters import escape_controls
from cloudless.errors import BackupError
from cloudless.observability.secret_filter import redact_registered
from cloudless.ports import ImageLogin

OUTPUT_LENGTH_MAX = 2_000
_BUFFER_BYTES = 16 * OUTPUT_LENGTH_MAX
"""Secrets are redacted before the output is cut to its final length, so that a cut does not expose a part of one."""


@dataclass(frozen=True, slots=True)
class CommandRequest:
    """A command to run on `directory`, which is empty or has the layout of the volume `volume_name`.

    `spec` belongs to a workload that mounts that volume. `stdin` is a private file or pipe outside of `directory`. A
    timeout of 0 selects the default.
    """

    namespace: str
    volume_name: str
    spec: TaskSpec
    command: tuple[str, ...]
    directory: Path
    stdin: Path | None = None
    login: ImageLogin | None = None
    timeout_s: float = 0.0
    owns_directory: bool = False
    """Give the mounted directories to a container's numeric user, instead of to their owner in the image."""


@dataclass(frozen=True, slots=True)
class CommandResult:
    """`output` is the end of the command's output. `exit_code` is -1 if the command timed out."""

    exit_code: int
    output: str
    timed_out: bool = False

    def require_success(self, subject: str) -> None:
        """Raise BackupError if the command failed. `subject` is a noun such as "check command"."""
        if self.exit_code != 0:
            outcome = "exceeded its timeout" if self.timed_out else f"exited with code {self.exit_code}"
            output = " ".join(self.output.split())
            raise BackupError(f"the {subject} {outcome}" + (f": {output}" if output else ""))


class OutputTail:
    """Keeps the end of a command's output."""

    def __init__(self) -> None:
        self._data = b""

    def add(self, data: bytes) -> None:
        self._data = (self._data + data)[-_BUFFER_BYTES:]

    def build_result(self, exit_code: int | None) -> CommandResult:
        """`exit_code` is None after a timeout."""
        text = escape_controls(redact_registered(self._data.decode(errors="replace")).strip(), lines=True)
        return CommandResult(-1 if exit_code is None else exit_code, text[-OUTPUT_LENGTH_MAX:], exit_code is None)
