"""A PostgreSQL server with default settings, which listens only on a Unix socket in its data directory."""

from __future__ import annotations

import asyncio
import re
import shutil
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from tests.bench.bench import Lacking

USER = "nobody"
CLIENTS = 8


def find_programs() -> Path:
    candidates = [*sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb")), shutil.which("initdb")]
    for initdb in filter(None, candidates):
        return Path(initdb).resolve().parent
    raise Lacking("needs the PostgreSQL server and pgbench")


class Postgres:
    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._programs = find_programs()

    @asynccontextmanager
    async def serve(self, scale: int) -> AsyncIterator[Postgres]:
        """Create a database with the tables of pgbench, and run the server during the block."""
        self._directory.mkdir(mode=0o700)
        shutil.chown(self._directory, USER)
        await self.run("initdb", "--auth=peer")
        await self.run("pg_ctl", "start", f"--log={self._directory}/log", "-o", f"-h '' -k {self._directory}")
        try:
            await self.run("pgbench", "--initialize", "--quiet", f"--scale={scale}")
            await self.run("psql", "--command=CHECKPOINT")
            yield self
        finally:
            await self.run("pg_ctl", "stop", "--mode=immediate")

    async def measure_tps(self, duration_s: int, *options: str) -> float:
        output = await self.run("pgbench", "--no-vacuum", f"--client={CLIENTS}", f"--time={duration_s}", *options)
        return float(re.findall(r"tps = ([\d.]+)", output)[0])

    async def run(self, program: str, *arguments: str) -> str:
        environment = {"PGDATA": str(self._directory), "PGHOST": str(self._directory), "PGDATABASE": "postgres"}
        command = ["setpriv", f"--reuid={USER}", self._programs / program, *arguments]
        result = await asyncio.to_thread(
            subprocess.run, command, env=environment, cwd="/", capture_output=True, text=True
        )
        if result.returncode:
            raise RuntimeError(f"{program} failed: {result.stderr}")
        return result.stdout
