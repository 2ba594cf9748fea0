"""Read and update the `NAME=VALUE` settings file of a service.

Both the installer and operators edit the file, so only lines whose value changes are rewritten. The file is replaced
atomically and is readable only by its owner.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path

from cloudless.adapters.host.durable_files import write_durably
from cloudless.core.text.encodings import decode_text
from cloudless.core.text.environment import parse_env_file
from cloudless.errors import BadSettings, FieldViolation

_PLAIN = re.compile(r"[\w@%+=:,./\[\]-]*", re.ASCII)
_NAME = re.compile(r"\s*(?:export\s+)?([A-Za-z_][A-Za-z0-9_]*)\s*=")
_EXPORT = re.compile(r"\s*export\s+\w")


class SettingsFile:
    """The settings file of a service. `header` is the comment at the top of a newly created file."""

    def __init__(self, path: Path, header: str = "") -> None:
        self.path = path
        self._header = header

    def read(self) -> dict[str, str]:
        """Read the service's settings file. Return an empty dict if the file does not exist. Raises BadSettings."""
        try:
            return parse_env_file(self._read_text())
        except (OSError, ValueError) as error:
            raise BadSettings(
                [FieldViolation(str(self.path), str(error))], hint="correct or remove that file"
            ) from error

    def find_changes(self, desired: Mapping[str, str | None]) -> dict[str, str | None]:
        """Return the entries of `desired` that differ from the current settings file. Raises BadSettings."""
        existing = self.read()
        return {name: value for name, value in desired.items() if existing.get(name) != value}

    def change(self, desired: Mapping[str, str | None]) -> bool:
        """Write the `desired` settings to the file, and return whether the file changed.

        A value of None removes the setting. Raises BadSettings.
        """
        changed = self.find_changes(desired)
        if not changed:
            return False
        lines = [line for line in self._read_text().splitlines() if _name_of(line) not in changed]
        if not self.path.exists() and self._header:
            lines = [f"# {line}" for line in self._header.splitlines()]
        lines += [f"{name}={quote(value)}" for name, value in changed.items() if value is not None]
        self.path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        write_durably(self.path, "\n".join(lines) + "\n")
        return True

    def comment_out_exports(self) -> list[str]:
        """Turn the `export` lines into comments, and return the names that they assigned. Raises BadSettings."""
        self.read()  # Report an unreadable file in the usual way.
        lines = self._read_text().splitlines()
        exports = [line for line in lines if _EXPORT.match(line) and _name_of(line)]
        if exports:
            write_durably(self.path, "".join(f"# {line}\n" if line in exports else f"{line}\n" for line in lines))
        return [_name_of(line) for line in exports]

    def _read_text(self) -> str:
        try:
            return decode_text(self.path.read_bytes())
        except FileNotFoundError:
            return ""


def quote(value: str) -> str:
    """Quote a value so that systemd, shells and cloudless all parse it correctly."""
    if _PLAIN.fullmatch(value):
        return value
    return '"' + re.sub(r'([\\"$`])', r"\\\1", value) + '"'


def _name_of(line: str) -> str:
    match = _NAME.match(line)
    return match[1] if match else ""
