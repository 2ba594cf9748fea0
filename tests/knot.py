"""Run a Knot DNS server with one zone that a TSIG key may update and transfer."""

import base64
import subprocess
import tempfile
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import dns.message
import dns.query

from tests.free_ports import free_ports
from tests.waiting import DEADLINE_S, wait_until

KEY_NAME, SECRET = "cloudless", base64.b64encode(bytes(range(32))).decode()
_CONFIG = """
server:
  rundir: {root}
  listen: {host}@{port}
database:
  storage: {root}
key:
  - id: {key}
    algorithm: hmac-sha256
    secret: {secret}
acl:
  - id: cluster
    key: {key}
    action: [update, transfer]
zone:
  - domain: {zone}
    file: {root}/zone
    acl: cluster
"""


@dataclass
class Knot:
    host: str
    port: int

    @property
    def server(self):
        return f"{self.host}:{self.port}"

    def query(self, name, kind):
        with suppress(ConnectionRefusedError):
            response = dns.query.tcp(dns.message.make_query(name, kind), self.host, DEADLINE_S, self.port)
            return sorted(record.to_text() for records in response.answer for record in records)
        return []


@contextmanager
def run_knot(zone, host="127.0.0.1"):
    knot = Knot(host, *free_ports(1))
    with tempfile.TemporaryDirectory(prefix="knot-") as root:
        Path(root, "zone").write_text("$TTL 300\n@ SOA ns.invalid. admin.invalid. 1 60 60 600 1\n@ NS ns.invalid.\n")
        config = Path(root, "knot.conf")
        config.write_text(_CONFIG.format(root=root, host=host, port=knot.port, key=KEY_NAME, secret=SECRET, zone=zone))
        with subprocess.Popen(["knotd", "--config", config], stdout=subprocess.DEVNULL) as process:
            try:
                wait_until(lambda: knot.query(zone, "SOA"))
                yield knot
            finally:
                process.kill()
