"""The setup that `test_agent_service` shares with other test modules."""

from __future__ import annotations

import sys

import pytest

from cloudless.cli.install import installer as setting_up
from cloudless.cli.install import readiness
from cloudless.cli.install.installer import Installer
from cloudless.cli.install.options import InstallOptions
from cloudless.cli.install.service_paths import Layout
from tests.fake_systemd import FakeSystemd
from tests.free_ports import free_ports

UNIT = "cloudless-agent.service"
SERVICE = """
import json, os, sys
from http.server import BaseHTTPRequestHandler, HTTPServer

print("looking around", flush=True)
if os.environ.get("CLOUDLESS_ZONE") == "bad":
    sys.exit(8)
json.dump({"argv": sys.argv[1:], "environ": dict(os.environ)}, open(os.environ["CLOUDLESS_DATA_DIR"] + "/seen", "w"))

class Metrics(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b'cloudless_agent_sessions{role="primary"} 1.0')

host, _, port = os.environ["CLOUDLESS_METRICS_ADDR"].rpartition(":")
HTTPServer((host, int(port)), Metrics).serve_forever()
"""


@pytest.fixture
def systemd(tmp_path, monkeypatch):
    made = FakeSystemd(tmp_path / "systemd")
    monkeypatch.setenv("PATH", made.path)
    monkeypatch.setattr("cloudless.cli.install.systemd.run", made.run)
    monkeypatch.setattr(readiness, "CONNECT_BACK_WAIT_S", 0)
    script = tmp_path / "service.py"
    script.write_text(SERVICE)
    monkeypatch.setattr(setting_up, "find_program", lambda: (sys.executable, str(script)))
    yield made
    made.close()


@pytest.fixture
def installer(tmp_path, systemd):
    layout = Layout(tmp_path / "etc", systemd.units, tmp_path / "bin", systemd.booted)
    return Installer(layout=layout, timeout_s=20)


@pytest.fixture
def agent(tmp_path):
    (tmp_path / "data").mkdir()
    listen, metrics = free_ports(2)
    settings = {
        "CLOUDLESS_TLS_ENABLED": "false",
        "CLOUDLESS_DATA_DIR": str(tmp_path / "data"),
        "CLOUDLESS_AGENT_ADDR": f"127.0.0.1:{listen}",
        "CLOUDLESS_METRICS_ADDR": f"127.0.0.1:{metrics}",
    }
    return InstallOptions(role="agent", join=("127.0.0.1:1",), name="n1", settings=settings)
