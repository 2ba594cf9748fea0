"""Back up databases under load, restore them with restic, and run the scripts of the manual on them."""

import io
import re
import shutil
import subprocess
import tarfile
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import pytest

from cloudless.adapters.restic.repository import Repository
from cloudless.adapters.volume_backups.staging_copy import StagingCopy
from cloudless.core.backups.volumes.repository_access import RepositoryAccess
from cloudless.core.model import SecurityContext
from cloudless.errors import BackupError
from tests.docker_engine import image_layer
from tests.processes.capture.backup_client import BackupClient
from tests.processes.capture.node import mounted_filesystem, running_node
from tests.restic_binary import needs_restic
from tests.restic_repository import create_repository
from tests.waiting import DEADLINE_S, until

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.timeout(1800),
    needs_restic,
    pytest.mark.skipif(not all(map(shutil.which, ("initdb", "sqlite3"))), reason="needs PostgreSQL and sqlite3"),
]

GUIDE = Path(__file__).parents[3] / "docs/guides/backups.md"
IMAGE = "cloudless-test/databases"
PROGRAMS = Path(shutil.which("initdb") or "").resolve().parent
ENV = {"PGDATA": "/mnt/db", "PGHOST": "/mnt", "PGUSER": "postgres", "PATH": f"{PROGRAMS}:/usr/bin:/bin"}
GOSU = b'#!/bin/sh\nuser=$1; shift; exec /usr/bin/setpriv --reuid="$user" --regid="$user" --clear-groups "$@"\n'


@dataclass
class Database:
    """`load` transfers money forever. `count` prints the number of transfers, but only if the balances add up.

    Without `check`, the scripts come from the manual.
    """

    name: str
    load: str
    count: str
    check: str = ""


# Frequent checkpoints and small caches make an inconsistent copy likely to be corrupt.
POSTGRESQL = Database(
    "PostgreSQL",
    """set -e
    chown postgres /mnt
    gosu postgres initdb --no-sync --data-checksums --wal-segsize=1 --no-locale -E UTF8
    gosu postgres pg_ctl start -o "-k /mnt -h '' -c min_wal_size=2MB -c max_wal_size=2MB -c shared_buffers=1MB"
    pgbench -i -q
    pgbench -n -t 10
    touch /mnt/ready
    pgbench -n -c 4 -T 3600
    """,
    """psql -XAtc "select count(*) from pgbench_history having sum(delta) = all(
        select sum(abalance) from pgbench_accounts union select sum(bbalance) from pgbench_branches
        union select sum(tbalance) from pgbench_tellers)" | sed 's/^/transfers=/'""",
)
SQLITE = Database(
    "SQLite",
    """set -e
    sqlite3 /mnt/app.db "pragma journal_mode=wal; create table history(n); insert into history values (0);
        create table accounts(id integer primary key, balance, note); create index notes on accounts(note);
        insert into accounts select value, 0, randomblob(200) from generate_series(0, 49999)"
    touch /mnt/ready
    yes "BEGIN IMMEDIATE; insert into history values (1); update accounts set balance = balance + 1,
        note = randomblob(200) where id = (select abs(random()) % 50000); COMMIT;" |
        sqlite3 -bail -mmap 268435456 -cmd ".timeout 30000" -cmd "pragma wal_autocheckpoint=20" /mnt/app.db
    """,
    """sqlite3 -cmd ".timeout 30000" /mnt/app.db "select 'transfers=' || total from
        (select sum(n) as total from history) where total = (select sum(balance) from accounts)" """,
)
MARIADB_OPTIONS = "--no-defaults --datadir=/mnt/db --innodb-log-file-size=4M --innodb-buffer-pool-size=8M"
MARIADB_CLIENT = "mariadb --no-defaults -S /mnt/socket -N"
START_MARIADB = f"""/usr/sbin/mariadbd {MARIADB_OPTIONS} --socket=/mnt/socket --skip-networking --skip-grant-tables &
    until {MARIADB_CLIENT} -e 'select 1' 2>/dev/null; do kill -0 $!; sleep 0.5; done"""
MARIADB = Database(
    "MariaDB",
    f"""set -e
    mariadb-install-db {MARIADB_OPTIONS}
    {START_MARIADB}
    {MARIADB_CLIENT} test -e "create table history(n int); insert into history values (0);
        create table accounts(id int primary key, balance int, note char(128), index(note));
        insert into accounts select seq, 0, sha2(seq, 512) from seq_0_to_29999"
    touch /mnt/ready
    yes "begin; set @id = floor(rand() * 30000); insert into history values (1);
        update accounts set balance = balance + 1, note = sha2(rand(), 512) where id = @id; commit;" |
        {MARIADB_CLIENT} test
    """,
    f"""{MARIADB_CLIENT} test -e "select concat('transfers=', sum(n)) from history
        having sum(n) = (select sum(balance) from accounts)" """,
    f"""{START_MARIADB}
    {MARIADB_CLIENT} test -e 'check table accounts, history extended' | grep -c 'status.OK$' | grep -x 2""",
)
# The databases write their tables with system calls. This program advances counters only through shared mappings.
MAPPED_COUNTERS = Database(
    "mmap",
    """cd /mnt; truncate -s 1M 0 1 2 3 4 5 6 7; python3 -c "if True:
    import itertools, mmap, os
    counters = [memoryview(mmap.mmap(os.open(name, os.O_RDWR), 0)).cast('q') for name in '01234567']
    os.mknod('ready')
    for value in itertools.count():
        for counter in counters:
            counter[0] = value"
    """,
    "echo transfers=$(($(od -An -N8 -td8 /mnt/7)))",
    """python3 -c "if True:
    values = [memoryview(open('/mnt/' + name, 'rb').read(8)).cast('q')[0] for name in '01234567']
    assert values == sorted(values, reverse=True) and values[0] - values[-1] <= 1, 'torn copy'" """,
)


@pytest.fixture(params=[POSTGRESQL, SQLITE, MARIADB, MAPPED_COUNTERS], ids=lambda database: database.name)
def database(request, daemon):
    if daemon and request.param.check:
        pytest.skip("the image does not contain this program")
    if request.param is MARIADB and not shutil.which("mariadb-install-db"):
        pytest.skip("needs MariaDB")
    return request.param


def read_scripts(database):
    section = GUIDE.read_text().split(f"### Optional scripts for {database.name}\n")[1].split("\n##")[0]
    return re.findall(r'title="(\w+)\.sh"\n(.*?)```', section, re.S)


def import_image(daemon):
    """Build an image from this machine's programs. Like the official image, it starts as root and has `gosu`."""
    libraries = [PROGRAMS.parent / f"lib/{name}.so" for name in ("plpgsql", "dict_snowball", "amcheck")]
    binaries = [*PROGRAMS.iterdir(), *libraries, "/usr/bin/sqlite3", "/usr/bin/setpriv"]
    linked = re.findall(r"(/\S+) \(0x", subprocess.run(["ldd", *binaries], capture_output=True, text=True).stdout)
    shared = subprocess.check_output([PROGRAMS / "pg_config", "--sharedir"], text=True).strip()
    layer = io.BytesIO(image_layer())
    with tarfile.open(fileobj=layer, mode="a", dereference=True) as archive:
        for path in (*binaries, *set(linked), shared):
            archive.add(path)
        for name, content in (
            ("bin/gosu", GOSU),
            ("etc/passwd", b"root:x:0:0::/:/bin/sh\npostgres:x:70:70::/:/bin/sh\n"),
            ("etc/group", b"root:x:0:\npostgres:x:70:\n"),
        ):
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(content), 0o755
            archive.addfile(member, io.BytesIO(content))
    with closing(daemon.client()) as client:
        if not client.images(IMAGE):
            client.import_image_from_data(layer.getvalue(), repository=IMAGE, tag="latest")


class Workload:
    """A database under load, and its restic repository."""

    def __init__(self, node, database, tmp_path):
        self.node, self.database = node, database
        create_repository(tmp_path / "repository", "test")
        self.repository = Repository(RepositoryAccess(location=str(tmp_path / "repository"), password="test"))
        scripts = [("check", database.check)] if database.check else read_scripts(database)
        self.scripts = {name: self._adapt(script) for name, script in scripts}

    def _adapt(self, script):
        script = script.replace("/data/", "/mnt/")
        return script if self.node.daemon else script.replace("gosu postgres ", "")

    async def start(self):
        fields = {"security_context": SecurityContext(run_as_user_name="postgres")}
        if self.node.daemon:
            import_image(self.node.daemon)
            fields = {"image": IMAGE}
        self.spec = (await self.node.start(self._adapt(self.database.load), env=ENV, **fields)).spec
        await until((self.node.data / "ready").exists)

    async def count_committed(self):
        return parse_count((await self.node.dump(self.database.count)).decode())

    async def back_up_and_restore(self, capturing):
        async with capturing as capture:
            snapshot = await self.repository.back_up(capture.volumes["data"].path)
        directory = self.node.volumes.start_copy("restored")
        await self.repository.restore(snapshot.id, directory)
        return capture, directory / "volume"

    async def check(self, directory):
        script = f"set -e\n{self.scripts['check'].strip()} || exit\n{self.database.count}"
        result = await self.node.run_command(script, directory, self.spec)
        result.require_success("check command")
        return parse_count(result.output)


def parse_count(output):
    match = re.search(r"transfers=(\d+)", output)
    assert match, f"the balances do not add up: {output}"
    return int(match[1])


@pytest.mark.parametrize(
    ("filesystem", "method", "backups"), [("ext4", "freeze", 20), ("xfs", "reflink", 5), ("btrfs", "snapshot", 5)]
)
async def test_every_backup_is_intact_and_has_all_commits(tmp_path, daemon, database, filesystem, method, backups):
    with mounted_filesystem(tmp_path, filesystem, 2048) as disk:
        async with running_node(disk / "agent", daemon) as node:
            workload, counts = Workload(node, database, tmp_path), set()
            await workload.start()
            for _ in range(backups):
                committed = await workload.count_committed()
                capture, restored = await workload.back_up_and_restore(node.capture.copy(["data"], DEADLINE_S))
                assert capture.method == method
                assert await workload.check(restored) >= committed
                print(f"{committed} transfers, frozen for {capture.freeze_s:.3f} s")
                counts.add(committed)
                shutil.rmtree(restored.parent)
            assert len(counts) == backups, "the load has stopped"


async def test_every_backup_in_place_is_intact(tmp_path, daemon, database):
    with mounted_filesystem(tmp_path, "ext4", 2048) as disk:
        async with running_node(disk / "agent", daemon) as node:
            workload = Workload(node, database, tmp_path)
            await workload.start()
            client = BackupClient(node, workload.spec, tmp_path / "in-place")
            for _ in range(20):
                committed = await workload.count_committed()
                snapshot_id = await client.back_up(method="in-place", freeze_timeout_s=DEADLINE_S)
                restored = node.volumes.start_copy("restored")
                await client.repository.restore(snapshot_id, restored)
                assert await workload.check(restored / "volume") >= committed
                shutil.rmtree(restored)


@pytest.mark.parametrize("daemon", ["process"], indirect=True)
async def test_the_check_fails_without_the_frozen_pass(tmp_path, node, monkeypatch):
    async def back_up_repeatedly():
        for _ in range(20):
            async with node.capture.copy(["data"], DEADLINE_S) as capture:
                await workload.check(capture.volumes["data"].path)

    monkeypatch.setattr(StagingCopy, "is_consistent", True)
    workload = Workload(node, MAPPED_COUNTERS, tmp_path)
    await workload.start()
    with pytest.raises(BackupError, match="torn copy"):
        await back_up_repeatedly()


@pytest.mark.parametrize("database", [SQLITE], ids=["SQLite"], indirect=True)
async def test_a_dump_is_restored_and_the_check_detects_damage(tmp_path, node, database):
    workload = Workload(node, database, tmp_path)
    await workload.start()
    committed = await workload.count_committed()
    dump = tmp_path / "dump"
    dump.write_bytes(await node.dump(workload.scripts["dump"]))
    volume = node.volumes.start_copy("new")
    result = await node.run_command(workload.scripts["restore"], volume, workload.spec, stdin=dump)
    result.require_success("restore command")
    assert await workload.check(volume) >= committed

    with (volume / "app.db").open("r+b") as file:
        file.seek(1 << 20)
        file.write(b"\xff" * (1 << 20))
    assert (await node.run_command(workload.scripts["check"], volume, workload.spec)).exit_code > 0
