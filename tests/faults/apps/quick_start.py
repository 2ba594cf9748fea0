"""The Compose file of the tutorial, with an application whose home page reads from the database."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

from tests.architecture.tree import ROOT
from tests.docker_engine import find_busybox
from tests.faults.apps.application import Application
from tests.faults.apps.checkouts import create_repository
from tests.faults.apps.project import PASSWORD, Project


class QuickStartProject(Project):
    def copy_files(self) -> None:
        registry = self._testbed.images.registry
        shutil.copytree(Path(__file__).with_name("quick_start_app"), self.directory)
        shutil.copy(find_busybox(), self.directory / "busybox")
        page = (ROOT / "docs/start/tutorial.md").read_text()
        (self.directory / "compose.yaml").write_text(re.search(r"```yaml.*?\n(.*?)```", page, re.DOTALL)[1])
        # Without its volume, the old web container keeps serving during a bad release, which the rows check.
        replace_text(self.directory / "compose.yaml", '    volumes: ["uploads:/app/uploads"]\n', "")
        replace_text(self.directory / "compose.yaml", "  uploads:\n", "")
        replace_text(self.directory / "compose.yaml", "shop.example.com", self.domain)
        replace_text(self.directory / "compose.yaml", "postgres:17", f"{registry}/shop/postgres:15")
        replace_text(self.directory / "Dockerfile", "postgres:15", f"{registry}/postgres:15")
        (self.directory / ".env").write_text(f"DB_PASSWORD={PASSWORD}\n")
        self.pull_base_image("postgres:15")
        for major in (15, 16):
            self._publish_database(major)

    def _publish_database(self, major: int) -> None:
        """Push PostgreSQL 15 with the variables of the official image of `major`. Only the registry keeps the tag."""
        docker = ("docker", "--host", self._testbed.docker_host)
        registry = self._testbed.images.registry
        image = f"{registry}/shop/postgres:{major}"
        container = subprocess.check_output([*docker, "create", f"{registry}/postgres:15"], text=True).strip()
        variables = f"--change=ENV PG_MAJOR={major} POSTGRES_USER=postgres"
        for arguments in (("commit", variables, container, image), ("push", image), ("rmi", image)):
            subprocess.check_output([*docker, *arguments])


class Shop(Application):
    def install(self) -> None:
        create_repository(self.project)
        super().install()

    def write(self, record: str) -> None:
        self.project.request("GET", f"/?{record}")

    def read(self) -> set[str]:
        return set(self.project.request("GET", "/").text.split())


def replace_text(path: Path, old: str, new: str) -> None:
    text = path.read_text()
    assert old in text, f"{path.name} does not contain {old!r}"
    path.write_text(text.replace(old, new))
