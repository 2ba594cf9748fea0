"""A Compose project whose pages query PostgreSQL, and its visitors."""

from __future__ import annotations

import itertools
import re
import shlex
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from tests.faults.scorecard.alerting.project import PAGES, PORT, Project
from tests.faults.scorecard.testbed import Testbed
from tests.faults.scorecard.visitor import PATIENT_TIMEOUT_S

VISITORS = 3
PAUSE_S = 3.0
"""Each visitor waits for its response before it pauses, so a slow site gets fewer requests instead of a backlog."""
SCRIPT_DIRECTORY = "cgi-bin"
"""Every path contains this name."""
_PSQL = "psql -h 127.0.0.1 -U test -XAtq -v ON_ERROR_STOP=1 postgres"
_START_SERVER = rf"""
trap 'exit 0' TERM
cat >/www/cgi-bin/page <<'END'
#!/bin/sh
status="200 OK"
echo "$QUERY" | psql -Xq -v ON_ERROR_STOP=1 -v path="$REQUEST_URI" >/dev/null || status="500 Internal Server Error"
printf 'Status: %s\r\nConnection: close\r\nContent-Length: 0\r\n\r\n' "$status"
END
chmod +x /www/cgi-bin/page
httpd -f -p {PORT} -h /www &
wait
"""
_CREATE_TABLE = "create table if not exists settings as select 0 as row_count, 0 as visits, 0 as delay_s"
_CALIBRATION_ROWS = 500_000
_CALIBRATION_RUNS = 5


class Visit(NamedTuple):
    started_s: float
    duration_s: float
    status: int | str
    """The status code, or the name of the error."""


def build_counting_query(rows: int | str) -> str:
    """Return a query that uses only CPU time. `rows` may name a column of the table `settings`."""
    return f"select count(*) from (select generate_series(1, {rows}) from settings) as numbers"


class Site(Project):
    """Every page runs `query`, in which `:'path'` is the page's path. The table `settings` has one row."""

    def __init__(self, testbed: Testbed, name: str, query: str) -> None:
        super().__init__(testbed, name)
        self.visits: list[Visit] = []
        self.web |= {
            "image": testbed.images.shop_base,
            "command": ["sh", "-c", _START_SERVER.replace("$", "$$")],
            "environment": {"QUERY": query},
            "depends_on": {"db": {"condition": "service_healthy"}},
        }
        self.database = self.add_server("db")
        self.database |= {
            "image": f"{testbed.images.registry}/postgres:1",
            # A throttled checkpoint would stall the file system's journal, and with it the whole host.
            "command": ["postgres", "-h", "*", "-c", "checkpoint_timeout=1h", "-c", "jit=off"],
            "stop_signal": "SIGINT",
            "volumes": ["data:/var/lib/postgresql"],
            "healthcheck": {"test": f"{_PSQL} -c '{_CREATE_TABLE}'", "interval": "10s", "start_period": "60s"},
        }
        self.volumes["data"] = None

    def run_sql(self, *commands: str) -> str:
        ((host, container),) = self.list_containers("db")
        options = " ".join(f"-c {shlex.quote(command)}" for command in commands)
        return host.run(f"docker exec {container} {_PSQL} {options}")

    def calibrate(self, cpu_ms: float) -> None:
        """Set `row_count` so that counting the rows takes `cpu_ms` on this machine."""
        output = self.run_sql(r"\timing", *[build_counting_query(_CALIBRATION_ROWS)] * _CALIBRATION_RUNS)
        fastest_ms = min(map(float, re.findall(r"Time: ([\d.]+) ms", output)))
        self.run_sql(f"update settings set row_count = {round(_CALIBRATION_ROWS * cpu_ms / fastest_ms)}")

    @contextmanager
    def under_traffic(self) -> Iterator[None]:
        stopping = threading.Event()
        threads = [
            threading.Thread(target=self._browse, args=(number * PAUSE_S / VISITORS, stopping), daemon=True)
            for number in range(VISITORS)
        ]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stopping.set()
            for thread in threads:
                thread.join()

    def _browse(self, delay_s: float, stopping: threading.Event) -> None:
        for path, pause_s in zip(itertools.cycle(PAGES), itertools.chain([delay_s], itertools.repeat(PAUSE_S))):
            if stopping.wait(pause_s):
                return
            started_s = time.monotonic()
            status = self.get(self.testbed.addresses[0], path, PATIENT_TIMEOUT_S)
            self.visits.append(Visit(started_s, time.monotonic() - started_s, status))
