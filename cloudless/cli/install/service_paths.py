"""The file locations of an installed coordinator or agent."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from cloudless.adapters.host.shutdown_detection import SYSTEMD_RUN_DIR

COORDINATOR, AGENT = "coordinator", "agent"


@dataclass(frozen=True, slots=True)
class Layout:
    """The standard system directories that an installation uses.

    `booted` is a directory that exists only if the host runs systemd.
    """

    settings_dir: Path = Path("/etc/cloudless")
    units_dir: Path = Path("/etc/systemd/system")
    programs_dir: Path = Path("/usr/local/bin")
    booted: Path = SYSTEMD_RUN_DIR

    def settings_file(self, role: str) -> Path:
        return self.settings_dir / f"{role}.env"

    def restart_file(self, role: str) -> Path:
        """Return the path of the marker file that exists while the service needs a restart.

        The marker is created before the service's files change, and removed after the service restarts.
        """
        return self.settings_dir / f".{role}.restart"

    def build_file(self, role: str) -> Path:
        """Return the path of the file that records which build of cloudless the service was last installed with.

        The build is not part of the unit file, because every change to a unit file requires a reload of systemd.
        """
        return self.settings_dir / f".{role}.build"

    def needrestart_file(self, role: str) -> Path:
        return self.settings_dir.with_name("needrestart") / "conf.d" / f"cloudless-{role}.conf"

    def unit_file(self, role: str) -> Path:
        return self.units_dir / unit_name(role)


def unit_name(role: str) -> str:
    return f"cloudless-{role}.service"
