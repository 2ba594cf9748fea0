"""Time the first `cloudless protect` of the project in `shop/`, which has three images and three volumes."""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from tests.backup_servers import sftp_server
from tests.faults.apps.application import retry
from tests.faults.apps.project import PASSWORD, Project
from tests.faults.hosts.host import GATEWAY
from tests.faults.hosts.root_image import CACHE, bootstrap_debian
from tests.faults.scorecard.testbed import Testbed

BASE_ARCHIVE = CACHE / "shop-base.tar"
UPLOADS, UPLOAD_BYTES = 10, 1_000_000
_BASE_OPTIONS = (
    "--include=postgresql,python3,python3-psycopg2,python3-redis,redis-server,nginx-light,sqlite3,curl,procps",
    *(f"--dpkgopt=path-exclude=/usr/share/{files}" for files in ("doc/*", "locale/*", "man/*/*.gz")),
)
_PROGRESS_PREFIXES = ("  ✓ ", "waiting: ")


class Protection(NamedTuple):
    """`line_count` excludes the progress."""

    duration_s: float
    line_count: int
    output: str


def build_base_image() -> None:
    """Building needs a package mirror, so it must precede the sandbox."""
    if not BASE_ARCHIVE.exists():
        partial = BASE_ARCHIVE.with_suffix(".partial.tar")
        bootstrap_debian(partial, *_BASE_OPTIONS)
        partial.rename(BASE_ARCHIVE)


class BenchShop(Project):
    def __init__(self, testbed: Testbed) -> None:
        super().__init__(testbed, "shop")
        testbed.cluster.set_cli_variable("DOCKER_HOST", testbed.docker_host)
        testbed.cluster.set_cli_variable("PATH", f"/usr/bin:{os.environ['PATH']}")

    def copy_files(self) -> None:
        shutil.copytree(Path(__file__).with_name("shop"), self.directory)
        (self.directory / ".env").write_text(f"POSTGRES_PASSWORD={PASSWORD}\nSHOP_HOST={self.domain}\n")

    def deploy(self) -> None:
        command = ["docker", "--host", self._testbed.docker_host, "import", BASE_ARCHIVE, "shop-base:1"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        self.run("up", "-d")
        retry(lambda: self.request("GET", "/"))
        for _ in range(UPLOADS):
            self.request("POST", "/", data=os.urandom(UPLOAD_BYTES))
        os.sync()

    def protect(self) -> Protection:
        directory = self._testbed.directory / "sftp"
        with sftp_server(directory, host=GATEWAY) as server:
            url = f"sftp://{urlsplit(server.location).netloc}{directory}/repository"
            target = (f"--backup-to={url}", f"--ssh-key-file={directory}/client", f"--save-key={directory}.key")
            started_s = time.monotonic()
            output = self.run("protect", "-y", *target, f"--notify={self._testbed.webhook.url}")
            duration_s = time.monotonic() - started_s
        assert retry(lambda: self.request("GET", "/")).text == str(UPLOADS)
        line_count = sum(not line.startswith(_PROGRESS_PREFIXES) for line in output.splitlines())
        return Protection(duration_s, line_count, output)
