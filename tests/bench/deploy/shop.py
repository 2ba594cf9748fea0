"""A shop with a route, a migration step, PostgreSQL and three volumes, and a visitor who places orders."""

from __future__ import annotations

import json
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any, NamedTuple

from tests.bench.deploy.prober import ROUTE_HOST
from tests.bench.deploy.project import Project
from tests.bench.peers.rounds import Command
from tests.processes.capture.database_image import IMAGE, PATH

VOLUMES = ("data", "uploads", "backups")
_PGBENCH_SCALE_MB = 15.7
_VISIT_PAUSE_S = 0.1
_VISIT_TIMEOUT_S = 60.0
_DATABASE = """
set -e
mkdir -p -m 700 "$PGDATA"
chown 70:70 "$PGDATA"
if [ ! -f "$PGDATA/PG_VERSION" ]; then
  gosu 70 initdb --auth=trust --username=postgres
  echo "host all all all trust" >>"$PGDATA/pg_hba.conf"
fi
exec gosu 70 postgres -h '*' -k /tmp
"""
_WEB = r"""
trap 'exit 0' TERM
mkdir -p /app/cgi-bin
cat >/app/cgi-bin/order <<'END'
#!/bin/sh
status="200 OK"
psql -Xqc "insert into orders default values" >/dev/null && date >>/uploads/orders || status="500 Failed"
printf 'Status: %s\r\nConnection: close\r\nContent-Length: 0\r\n\r\n' "$status"
END
chmod +x /app/cgi-bin/order
httpd -f -p 8000 -h /app &
wait
"""
_IDLE = "trap 'exit 0' TERM; sleep 86400 & wait"


class Visit(NamedTuple):
    duration_s: float
    has_succeeded: bool


class Shop(Project):
    def __init__(self, directory: Path, compose: Command, proxy: tuple[str, int]) -> None:
        super().__init__(directory, IMAGE, 0, compose, proxy[0])
        self.use_route(proxy[1])
        self._proxy = proxy
        (directory / "db").mkdir()
        (directory / "db/Dockerfile").write_text(f"FROM {IMAGE}\nSTOPSIGNAL SIGINT\n")
        project = {"services": _build_services(), "volumes": dict.fromkeys(VOLUMES)}
        (directory / "compose.yaml").write_text(json.dumps(project))

    def fill_database(self, size_mb: int) -> None:
        scale = max(1, round(size_mb / _PGBENCH_SCALE_MB))
        self.run("exec", "-T", "db", "pgbench", "--initialize", "--init-steps=dtGvp", f"--scale={scale}")
        self.run("exec", "-T", "db", "psql", "--command=CHECKPOINT")

    def run(self, *arguments: str) -> None:
        command, environment = [*self._compose.words, *arguments], self._compose.environment
        result = subprocess.run(
            command, env=environment, cwd=self._directory, stdin=subprocess.DEVNULL, capture_output=True, text=True
        )
        if result.returncode:
            raise RuntimeError(f"`compose {arguments[0]}` failed:\n{result.stderr}")

    @contextmanager
    def take_orders(self) -> Iterator[list[Visit]]:
        visits: list[Visit] = []
        stopping = threading.Event()

        def visit() -> None:
            while not stopping.wait(_VISIT_PAUSE_S):
                started_s = time.perf_counter()
                has_succeeded = self._place_order()
                visits.append(Visit(time.perf_counter() - started_s, has_succeeded))

        visitor = threading.Thread(target=visit)
        visitor.start()
        try:
            yield visits
        finally:
            stopping.set()
            visitor.join()

    def _place_order(self) -> bool:
        with suppress(OSError, HTTPException), closing(HTTPConnection(*self._proxy, _VISIT_TIMEOUT_S)) as connection:
            connection.request("GET", "/cgi-bin/order", headers={"Host": ROUTE_HOST})
            return connection.getresponse().status == 200
        return False


def _build_services() -> dict[str, Any]:
    environment = {"PATH": PATH, "PGHOST": "db", "PGUSER": "postgres"}
    app = {"build": ".", "environment": environment, "depends_on": {"db": {"condition": "service_healthy"}}}
    return {
        "web": app
        | {
            "command": _build_command(_WEB),
            "volumes": ["uploads:/uploads"],
            "deploy": {"update_config": {"order": "start-first"}},
            "depends_on": {"migrate": {"condition": "service_completed_successfully"}},
            "x-cloudless": {"ingress": [{"host": ROUTE_HOST, "port": 8000, "tls": "none"}]},
        },
        "migrate": app | {"command": ["psql", "--command=create table if not exists orders (id serial)"]},
        "backup": app | {"command": _build_command(_IDLE), "volumes": ["backups:/backups"]},
        "db": {
            "build": "db",
            "command": _build_command(_DATABASE),
            "environment": environment | {"PGHOST": "127.0.0.1", "PGDATA": "/data/pg"},
            "expose": [5432],
            "healthcheck": {"test": "pg_isready", "interval": "5s", "start_period": "60s"},
            "volumes": ["data:/data"],
        },
    }


def _build_command(script: str) -> list[str]:
    return ["sh", "-c", script.replace("$", "$$")]
