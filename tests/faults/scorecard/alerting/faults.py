"""The faults that the cluster must report.

Each context manager deploys a project, breaks it, and repairs it on exit. It yields the monotonic time at which the
fault began or reached its threshold. That time never comes from the cluster's own reports.
"""

from __future__ import annotations

import ssl
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from http import HTTPStatus

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from tests.faults.hosts.host import GATEWAY
from tests.faults.scorecard.alerting.project import FAILURE_FILE, PORT, Project, build_server_command
from tests.notification_receivers import Webhook
from tests.waiting import DEADLINE_S

CLOSED_PORT = 3000
MEMORY_LIMIT_MB = 24
_HEALTHY_TRAFFIC_S = 60
"""Earlier successful requests lower the share of errors, and can therefore delay the notification."""


@contextmanager
def expire_certificate(project: Project) -> Iterator[float]:
    project.route["tls"] = "own"
    _upload_certificate(project, timedelta(days=90))
    project.deploy()
    with project.visiting():
        expires_s = _upload_certificate(project, timedelta(minutes=1))
        project.wait_for_response(HTTPStatus.OK)
        project.wait_for_response(ssl.SSLCertVerificationError.__name__)
        yield expires_s
        _upload_certificate(project, timedelta(days=90))


@contextmanager
def fail_acme_order(project: Project) -> Iterator[float]:
    """Point the domain to another server, which returns an empty page for the ACME challenge."""
    project.testbed.dns.hold(project.domain, "A", GATEWAY)
    with Webhook(GATEWAY, port=80), project.deploying() as started_s:
        yield started_s
    project.testbed.dns.hold(project.domain, "A", *project.testbed.addresses)
    project.cli("certificate", "renew", project.domain, "--no-wait")


@contextmanager
def fail_all_requests(project: Project) -> Iterator[float]:
    project.deploy()
    project.resources.enter_context(project.visiting())
    time.sleep(_HEALTHY_TRAFFIC_S)
    started_s = time.monotonic()
    project.run_in_web(f"touch {FAILURE_FILE}")
    project.wait_for_response(HTTPStatus.INTERNAL_SERVER_ERROR)
    yield started_s
    project.run_in_web(f"rm {FAILURE_FILE}")


@contextmanager
def route_to_closed_port(project: Project) -> Iterator[float]:
    project.web["expose"] = [CLOSED_PORT]
    with project.deploying() as started_s:
        yield started_s
    project.web["expose"] = [PORT]
    project.deploy()


@contextmanager
def leak_memory(project: Project, *, lifetime_s: int, kills: int) -> Iterator[float]:
    """Yield after the given number of OOM kills. The container sends a heartbeat just before each kill."""
    project.resources.enter_context(project.visiting())
    with Webhook(GATEWAY) as counter:
        allocate = "exec dd if=/dev/zero of=/dev/null bs=100M"  # without a count, because a read can be short
        script = f"sleep {lifetime_s} & wait $!; wget -qO- {counter.http_url}; {allocate}"
        project.web |= {"mem_limit": f"{MEMORY_LIMIT_MB}m", "command": build_server_command(script)}
        with project.deploying():
            yield _wait_for_heartbeats(counter, kills, lifetime_s)
    project.web["command"] = build_server_command()
    project.deploy()


@contextmanager
def deploy_crashing_release(project: Project) -> Iterator[float]:
    project.web["healthcheck"] = {"test": f"wget -qO- http://127.0.0.1:{PORT}/cgi-bin/page", "interval": "5s"}
    project.deploy()
    project.resources.enter_context(project.visiting())
    project.web["command"] = ["sh", "-c", "exit 1"]
    with project.deploying() as started_s:
        yield started_s
    project.web["command"] = build_server_command("echo corrected; wait")
    project.deploy()


@contextmanager
def fail_scheduled_job(project: Project) -> Iterator[float]:
    with Webhook(GATEWAY) as counter:
        project.set_job(f"wget -qO- {counter.http_url}; exit 3")
        with project.deploying():
            yield _wait_for_heartbeats(counter, 1, 60)
    project.set_job("true")
    project.deploy()


@contextmanager
def block_backup_target(project: Project) -> Iterator[float]:
    project.add_store()
    project.deploy()
    port = project.testbed.add_backup_target(project.name)
    project.cli("backup", "enable", "data", "--target", project.name)
    project.cli("backup", "run", "data", "--wait")
    project.cli("backup", "verify", "data", "--wait")
    with _rejecting_connections(port):
        started_s = time.monotonic()
        project.cli("backup", "run", "data", "--no-wait")
        yield started_s
    project.cli("backup", "run", "data", "--wait")


def _wait_for_heartbeats(counter: Webhook, count: int, interval_s: float) -> float:
    deadline_s = time.monotonic() + count * interval_s + 2 * DEADLINE_S
    while counter.heartbeats < count:
        assert time.monotonic() < deadline_s, f"the container failed {counter.heartbeats} of {count} times"
        time.sleep(0.1)
    return time.monotonic()


@contextmanager
def _rejecting_connections(port: int) -> Iterator[None]:
    """Close a port in the sandbox's network namespace."""
    chain = f"chain input {{ type filter hook input priority 0; tcp dport {port} reject with tcp reset; }}"
    subprocess.run(["nft", f"table ip closed_port {{ {chain}; }}"], check=True)
    try:
        yield
    finally:
        subprocess.run(["nft", "delete table ip closed_port"], check=True)


def _upload_certificate(project: Project, lifetime: timedelta) -> float:
    """Upload a self-signed certificate, make visitors trust only this one, and return its monotonic expiry time."""
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    expires_s = time.monotonic() + lifetime.total_seconds()
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, project.domain)])
    builder = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number(), now, now + lifetime)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(project.domain)]), critical=False)
    certificate = builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)
    path = project.directory / "certificate.pem"
    path.write_bytes(certificate + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    project.cli("certificate", "set", "own", str(path))
    project.trust = ssl.create_default_context(cadata=certificate.decode())
    return expires_s
