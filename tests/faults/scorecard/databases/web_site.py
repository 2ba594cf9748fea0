"""A database site with a web service, whose only page writes to the database."""

import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import requests

from tests.faults.apps.project import PASSWORD
from tests.faults.scorecard.databases.site import DatabaseSite
from tests.faults.scorecard.testbed import Testbed

VISIT_PERIOD_S = 0.5
_SERVER = """
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
import psycopg

class Page(BaseHTTPRequestHandler):
    def do_POST(self):
        with psycopg.connect("host=db user=app connect_timeout=2 tcp_user_timeout=3000") as database:
            database.execute("INSERT INTO pgbench_history (delta) VALUES (0)")
        self.send_response(204)
        self.end_headers()

ThreadingHTTPServer(("", 8000), Page).serve_forever()
"""


class WebSite(DatabaseSite):
    def __init__(self, testbed: Testbed, major: int) -> None:
        self._served_at_s: list[float] = []
        super().__init__(testbed, major)

    def build_services(self) -> dict[str, Any]:
        web = {
            "image": f"{self.testbed.images.registry}/python:3.15-slim",
            "restart": "always",
            "command": ["python", "-c", _SERVER],
            "environment": {"PGPASSWORD": PASSWORD},
            "deploy": {"replicas": 3},
            "x-cloudless": {"ingress": [{"host": self.domain, "port": 8000}]},
        }
        return super().build_services() | {"web": web}

    def list_clients(self) -> list[Callable[[threading.Event], None]]:
        return [*super().list_clients(), self._visit]

    def find_success(self, after_s: float) -> float | None:
        return min((at_s for at_s in self._served_at_s.copy() if at_s > after_s), default=None)

    def _visit(self, stop: threading.Event) -> None:
        with ThreadPoolExecutor(64) as pool:
            while not stop.wait(VISIT_PERIOD_S):
                pool.submit(self._request_page)

    def _request_page(self) -> None:
        with suppress(requests.RequestException):
            self.request("POST", "/")
            self._served_at_s.append(time.time())
