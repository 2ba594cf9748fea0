"""The proxy's directory. No key is in it.

::

    challenges/TOKEN   unready/NAME     written by the agent, looked at by Caddy for each request
    own/               Caddy's: its admin socket and its log
    output             what Caddy printed beside its log, as when it crashed
    ports              those that were chosen, where none are set
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from cloudless.core.network.proxy.terms import CHALLENGES, OWN, UNREADY

FOLDER = "proxy"
"""Its name in an agent's data directory."""


@dataclass(frozen=True, slots=True)
class Home:
    """`user` is who Caddy runs as, and its group; None: as this process."""

    path: Path
    user: int | None = None

    def prepare(self) -> None:
        """Make what is missing. Raises OSError."""
        for name, mode in (("", 0o750), (CHALLENGES, 0o750), (UNREADY, 0o750), (OWN, 0o770)):
            (self.path / name).mkdir(mode=0o700, exist_ok=True)
            if self.user is not None:
                os.chown(self.path / name, -1, self.user)
                (self.path / name).chmod(mode)

    def show(self, folder: str, files: Mapping[str, str]) -> None:
        """Make these the files of a folder; Caddy never sees half of one. Raises OSError."""
        for name in set(os.listdir(self.path / folder)) - set(files):
            (self.path / folder / name).unlink()
        for name, content in files.items():
            path, staged = self.path / folder / name, self.path / "staged"
            if not path.exists() or path.read_bytes() != content.encode():
                staged.write_bytes(content.encode())
                staged.chmod(0o644)
                staged.replace(path)

    def find_ports(self) -> tuple[int, int] | None:
        with suppress(OSError, ValueError):
            http, https = map(int, (self.path / "ports").read_bytes().split())
            return http, https
        return None

    def keep_ports(self, ports: tuple[int, int]) -> None:
        with suppress(OSError):  # on a full disk they are chosen anew the next time
            (self.path / "ports").write_text("{} {}\n".format(*ports), encoding="ascii")
