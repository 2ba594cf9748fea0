"""Measure the memory that a large restore needs, and the traffic of an idle database."""

import asyncio
import re
import select
import socket
import socketserver
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from urllib.parse import urlsplit

from cloudless.adapters.restic.repository import Repository
from cloudless.coordinator.backups.wal.archiver import CHECK_PARTS
from cloudless.core.backups.wal.batches import format_batch_tags
from cloudless.core.model.storage.wal_archive import WalStream
from tests.backup_servers import s3_server
from tests.faults.hosts.host import GATEWAY
from tests.faults.scorecard.databases.site import DatabaseSite, format_second
from tests.faults.scorecard.row import Score
from tests.faults.scorecard.testbed import Testbed
from tests.restic_repository import copy_snapshot
from tests.waiting import wait_until

SCALE_FOR_10_GB = 640
UPLOADS_PER_WEEK = 7 * 24 * 60
AGENT_GROWTH_MB_MAX = 10
QUIET_S = 70
"""Any remaining change of the log is uploaded within this time."""


def measure_large_restore(testbed: Testbed, score: Score) -> None:
    site, host = DatabaseSite(testbed, 15), testbed.cluster.hosts["h1"]
    site.deploy(SCALE_FOR_10_GB)
    site.query("CHECKPOINT")
    size_gb = int(site.query("SELECT pg_database_size('app')")[0]) / 1e9
    site.add_target()
    site.run("backup", "enable", site.volume, "--method", "in-place", "--freeze-timeout", "300s")
    site.run("protect", "-y")
    with site.under_load():
        site.wait_for_archive()
    second, expected = int(time.time()), site.read_ids()
    _add_week_of_uploads(site)
    status = host.get_path(f"/proc/{host.run('systemctl show -P MainPID cloudless-agent').strip()}/status")
    samples_mb, started_s = [], time.monotonic()
    with ThreadPoolExecutor(1) as pool:
        restore = pool.submit(site.run, "backup", "restore", site.volume, "--at", format_second(second), "-y", "--wait")
        while not restore.done():
            samples_mb.append(int(re.search(r"VmRSS:\s+(\d+)", status.read_text())[1]) / 1024)
            time.sleep(0.1)
    restore.result()
    assert site.read_ids() == expected
    score.notes.append(
        f"{size_gb:.1f} GB took {time.monotonic() - started_s:.0f} s. The agent's process used {samples_mb[0]:.0f} MB "
        f"before and at most {max(samples_mb):.0f} MB during the restore, which excludes restic and PostgreSQL."
    )
    if max(samples_mb) > samples_mb[0] + AGENT_GROWTH_MB_MAX:
        score.missed_goals.append("The agent used too much memory.")


def _add_week_of_uploads(site: DatabaseSite) -> None:
    """Add one batch for each minute before the base backup. A replay lists them, but must not download them."""
    (info,) = site.testbed.cluster.find_json("backup", "status")["repositories"]
    path, changes = site.testbed.directory / f"sftp-offsite/repository/{info['path']}-wal", []
    for minute in range(UPLOADS_PER_WEEK):
        at_s = int(time.time()) - 3600 - 60 * (UPLOADS_PER_WEEK - minute)
        stream = WalStream(id=info["repository"]["wal"]["streams"][-1]["id"], archived_until_ms=1000 * at_s)
        tags, uploaded = format_batch_tags(stream, f"{minute:024X}", 0), datetime.fromtimestamp(at_s, UTC).isoformat()
        changes.append({"time": uploaded, "tags": tags, "summary": {"total_bytes_processed": 0}})
    copy_snapshot(path, site.testbed.directory / "recovery.key", next((path / "snapshots").iterdir()).name, changes)


def measure_idle_cost(testbed: Testbed, score: Score) -> None:
    site, directory = DatabaseSite(testbed, 15), testbed.directory
    with s3_server(directory / "s3", GATEWAY) as access, _CountingProxy(urlsplit(access.location[3:]).port) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        testbed.cluster.set_cli_variable("AWS_ACCESS_KEY_ID", access.s3_access_key_id)
        testbed.cluster.set_cli_variable("AWS_SECRET_ACCESS_KEY", access.s3_secret_access_key)
        endpoint, key = f"http://{GATEWAY}:{proxy.server_address[1]}", directory / "recovery.key"
        site.deploy(scale=1)
        site.query("VACUUM ANALYZE")
        site.run("protect", "-y", "--backup-to", "s3://backups/shop", "--endpoint", endpoint, "--save-key", str(key))
        site.query("CHECKPOINT")
        site.wait_for_archive()
        wait_until(lambda: time.monotonic() - proxy.active_at_s > QUIET_S, 1, 600)
        (info,) = testbed.cluster.find_json("backup", "status")["repositories"]
        location = f"s3:{endpoint}/backups/shop/{info['path']}-wal"
        archive = Repository(replace(access, location=location, password=key.read_text().strip()))
        steps = {
            "Two idle minutes": lambda: time.sleep(120),
            "The daily check and pruning of the log": lambda: asyncio.run(_maintain(archive)),
            "One backup, with the cluster state": lambda: site.run("backup", "run", "--wait"),
            "A minute with one commit": lambda: (site.query("INSERT INTO commits VALUES (0)"), site.wait_for_archive()),
        }
        for title, step in steps.items():
            proxy.counts.clear()
            step()
            requests, sent, received = (proxy.counts[name] for name in ("requests", "sent", "received"))
            score.notes.append(f"{title}: {requests} requests, {sent // 1000} kB up, {received // 1000} kB down.")
            if requests and "idle" in title:
                score.missed_goals.append("The idle database caused requests.")
        proxy.shutdown()


async def _maintain(archive: Repository) -> None:
    await archive.list_snapshots()
    await archive.check(f"1/{CHECK_PARTS}", repair=True)
    await archive.prune()


class _CountingProxy(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, port: int) -> None:
        super().__init__((GATEWAY, 0), socketserver.BaseRequestHandler)
        self._port, self._lock = port, threading.Lock()
        self.counts = Counter()
        self.active_at_s = time.monotonic()

    def finish_request(self, client, address) -> None:
        with socket.create_connection((GATEWAY, self._port)) as server, suppress(ConnectionError):
            while data := (source := select.select([client, server], [], [])[0][0]).recv(1 << 16):
                (server if source is client else client).sendall(data)
                with self._lock:
                    self.active_at_s = time.monotonic()
                    self.counts["sent" if source is client else "received"] += len(data)
                    self.counts["requests"] += data.count(b" HTTP/1.1\r\n")
