"""PostgreSQL as people run it, as a process and as an image, and load that knows what was committed.

Both forms keep their data in a folder of a persistent volume. A server holds a lock in the volume as long as one of its
processes lives: a second one on the same directory finds it taken, says so there, and ends.
"""

from __future__ import annotations

import io
import os
import pwd
import re
import shutil
import subprocess
import tarfile
import threading
import time
from pathlib import Path
from typing import Any

from tests.docker_engine import DockerDaemon, find_busybox

IMAGE = "cloudless-test/postgres"
PORT = 5432
VOLUME = {"name": "data", "persistent": True}
LOCK, STARTS, TWO = "lock", "starts", "two"
"""Files in the volume: the lock, the tasks that started a server, and the tasks that found a server running."""

_ALONE = f"""
exec 9>>"$VOLUME/{LOCK}"; flock -n 9 || {{ echo "$CLOUDLESS_TASK_ID" >>"$VOLUME/{TWO}"; exit 1; }}
echo "$CLOUDLESS_TASK_ID" >>"$VOLUME/{STARTS}"
"""
_INIT = """
[ -s "$PGDATA/PG_VERSION" ] || {
  rm -rf "$VOLUME/new"; initdb -D "$VOLUME/new" -U test --no-locale -E UTF8 --no-sync >&2
  echo "host all all all trust" >>"$VOLUME/new/pg_hba.conf"; mv "$VOLUME/new" "$PGDATA"
}
"""
# As the official image's: begins as root, gives the data to the user, and becomes that user by name.
_ENTRY = f"""#!/bin/sh
set -e
if [ "$(id -u)" = 0 ]; then
  mkdir -p "$PGDATA"; chmod 700 "$PGDATA"; chown -R postgres "$VOLUME"
  exec {shutil.which("setpriv")} --reuid=postgres --regid=postgres --clear-groups "$0" "$@"
fi
{_ALONE}{_INIT.replace('mv "', 'rmdir "$PGDATA"; mv "')}
exec "$@"
"""
_PROCESS = f"""set -e
{_ALONE}{_INIT}
exec postgres -D "$PGDATA" -k "$VOLUME" -h 127.0.0.1 -p "$CLOUDLESS_PORT_SQL"
"""
_TOOLS = ("setpriv", "flock")
"""What busybox has not, or not whole."""
_IN_IMAGE = "/var/lib/postgresql"
_PASSWD = "root:x:0:0:root:/:/bin/sh\npostgres:x:70:70::/var/lib/postgresql:/bin/sh\n"


def find_lack() -> str:
    """Return why no server can be run here, "" if one can."""
    if os.geteuid() != 0:
        return "needs root for mounts"
    lacking = [name for name in ("initdb", "psql", "pgbench", *_TOOLS) if shutil.which(name) is None]
    return f"needs {', '.join(lacking)} in the PATH (Debian: apt-get install postgresql)" if lacking else ""


def process_spec(port: int) -> dict[str, Any]:
    """Return what a manifest says of a server that runs as a process."""
    return {
        "command": ["sh", "-c", _PROCESS],
        "env": {"VOLUME": "/mnt", "PGDATA": "/mnt/db"},
        "ports": [{"name": "sql", "hostPort": port, "publishAddress": "0.0.0.0"}],
        "volumes": [{**VOLUME, "mountPath": "/mnt"}],
        "securityContext": {"runAsUser": _find_user()},
        "stopSignal": "SIGINT",  # SIGTERM waits for the last client
        "stopGrace": "20s",
        "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}},
    }


def container_spec(port: int, tag: str) -> dict[str, Any]:
    """Return what a manifest says of a server in a container, as people write it for the official image."""
    return {
        "executor": "docker",
        "image": f"{IMAGE}:{tag}",
        "command": [],
        "ports": [{"name": "sql", "containerPort": PORT, "hostPort": port, "publishAddress": "0.0.0.0"}],
        "volumes": [{**VOLUME, "mountPath": _IN_IMAGE}],
        "stopSignal": "SIGINT",
        "stopGrace": "20s",
        "resources": {"requests": {"cpu": "50m", "memory": "128Mi"}},
    }


def _find_user() -> str:
    try:
        return pwd.getpwnam("postgres").pw_name
    except KeyError:
        return "nobody"


def load_image(daemon: DockerDaemon, *tags: str) -> None:
    """Import an image made of this machine's own PostgreSQL, each tag with a file system of its own."""
    client = daemon.client()
    settings = [
        'ENTRYPOINT ["/entry"]', 'CMD ["postgres", "-h", "*"]', f"EXPOSE {PORT}",
        f"ENV VOLUME={_IN_IMAGE} PGDATA={_IN_IMAGE}/data PATH=/bin:/usr/bin:{_find_programs()}",
    ]  # fmt: skip
    try:
        for tag in tags:
            client.import_image_from_data(_build_layer(tag), repository=IMAGE, tag=tag, changes=settings)
    finally:
        client.close()


def _find_programs() -> Path:
    initdb = shutil.which("initdb")
    assert initdb
    return Path(initdb).resolve().parent


def _build_layer(mark: str) -> bytes:
    """Return a file system with PostgreSQL, the libraries it needs, and a busybox, as a tar archive."""
    programs, busybox = _find_programs(), find_busybox()
    assert busybox
    config = subprocess.run([programs / "pg_config"], capture_output=True, text=True, check=True).stdout
    library, share = (Path(re.search(rf"^{name} = (.+)$", config, re.M)[1]) for name in ("PKGLIBDIR", "SHAREDIR"))  # type: ignore[index]
    binaries = [
        *(programs / name for name in ("postgres", "initdb", "psql")),
        *(Path(shutil.which(name) or "") for name in _TOOLS),
    ]
    binaries += [library / name for name in ("plpgsql.so", "dict_snowball.so")]
    listed = subprocess.run(["ldd", *binaries], capture_output=True, text=True, check=True).stdout
    libraries = {Path(path) for path in re.findall(r"(/\S+) \(0x", listed)}
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", dereference=True) as archive:
        for path in (*binaries, *sorted(libraries), share):
            archive.add(path, str(path))
        archive.add(busybox, "bin/busybox")
        for name in ("sh", "id", "mkdir", "chmod", "chown", "rm", "rmdir", "mv"):
            _add(archive, f"bin/{name}", b"", link="busybox")
        _add(archive, "entry", _ENTRY.encode(), 0o755)
        _add(archive, "etc/passwd", _PASSWD.encode())
        _add(archive, "etc/group", b"root:x:0:\npostgres:x:70:\n")
        _add(archive, "etc/mark", mark.encode())
        for directory, mode in (("tmp", 0o1777), ("run/postgresql", 0o777), ("var/run/postgresql", 0o777)):
            entry = tarfile.TarInfo(directory)
            entry.type, entry.mode = tarfile.DIRTYPE, mode
            archive.addfile(entry)
    return buffer.getvalue()


def _add(archive: tarfile.TarFile, name: str, content: bytes, mode: int = 0o644, link: str = "") -> None:
    entry = tarfile.TarInfo(name)
    entry.mode = mode
    if link:
        entry.type, entry.linkname = tarfile.SYMTYPE, link
        return archive.addfile(entry)
    entry.size = len(content)
    return archive.addfile(entry, io.BytesIO(content))


def count_starts(root: Path) -> int:
    """Return how often a server started on the only volume below `root`. Raises AssertionError if two overlapped."""
    (volume,) = {path.parent for path in root.glob(f"agent-*/data/volumes/*/{STARTS}")}
    assert not (volume / TWO).exists(), f"two servers on one directory: {(volume / TWO).read_text()}"
    return len((volume / STARTS).read_text().split())


# --- load ---


class Bench:
    """pgbench with its own transactions on a server that comes and goes, and single rows that are known by number.

    `committed` are the rows that it confirmed, `done` how many transactions. `longest_s` is the longest time without a
    confirmed row since `mark`.
    """

    def __init__(self, port: int) -> None:
        self._port = port
        self._end = threading.Event()
        self._threads: list[threading.Thread] = []
        self._number = 0
        self._bench_now: subprocess.Popen[str] | None = None
        self._last_s = time.monotonic()
        self.longest_s = 0.0
        self.committed: list[int] = []
        self.done = 0

    def ask(self, query: str) -> list[str] | None:
        """Return the rows that a query yields, None if nobody answers."""
        words = ["psql", "-h", "127.0.0.1", "-p", str(self._port), "-U", "test", "-d", "postgres", "-XAtc", query]
        try:
            done = subprocess.run(words, capture_output=True, text=True, check=False, timeout=20)
        except subprocess.TimeoutExpired:
            return None
        return done.stdout.split() if done.returncode == 0 else None

    def prepare(self) -> bool:
        """Make the tables; whether that was possible yet."""
        made = self.ask("create table if not exists rows (n int)") is not None
        return made and subprocess.run(self._words("-i", "-q"), capture_output=True, check=False).returncode == 0

    def _words(self, *options: str) -> list[str]:
        return ["pgbench", "-h", "127.0.0.1", "-p", str(self._port), "-U", "test", *options, "postgres"]

    def _insert(self) -> None:
        while not self._end.wait(0.05):
            self._number += 1
            if self.ask(f"insert into rows values ({self._number})") is not None:
                now_s = time.monotonic()
                self.longest_s = max(self.longest_s, now_s - self._last_s)
                self._last_s = now_s
                self.committed.append(self._number)

    def _bench(self) -> None:
        while not self._end.wait(0.2):
            words = self._words("-n", "-c2", "-T600", "-R40")
            self._bench_now = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
            said = self._bench_now.communicate()[0]
            if found := re.search(r"actually processed: (\d+)", said):
                self.done += int(found[1])

    def mark(self) -> None:
        """Restart the measurement of downtime."""
        self.longest_s = 0.0

    def __enter__(self) -> Bench:
        self._last_s = time.monotonic()
        self._end.clear()
        self._threads = [threading.Thread(target=run, daemon=True) for run in (self._insert, self._bench)]
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._end.set()
        while self._threads[1].is_alive():
            if self._bench_now is not None:
                self._bench_now.terminate()
            self._threads[1].join(0.2)
        self._threads[0].join()

    def find_missing(self) -> list[str]:
        """Return what is wrong with the data, when the load is over: every row is there, and every sum is right."""
        rows = {int(row) for row in self.ask("select n from rows") or ()}
        missing = [f"row {number}" for number in self.committed if number not in rows]
        (count,) = self.ask("select count(*) from pgbench_history") or ("0",)
        if int(count) < self.done:
            missing.append(f"{self.done - int(count)} of {self.done} transactions")
        sums = self.ask(
            "select sum(abalance) from pgbench_accounts union all select sum(bbalance) from pgbench_branches "
            "union all select sum(tbalance) from pgbench_tellers union all select sum(delta) from pgbench_history"
        )
        return missing + ([] if sums and len(set(sums)) == 1 else [f"sums differ: {sums}"])
