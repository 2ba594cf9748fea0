"""Dump real databases under load, restore them, and log in. CLOUDLESS_TEST_RESTORES sets the number of restores."""

import os
import re
import shutil
from dataclasses import dataclass, replace

import pytest

from cloudless.agent.backups.preset_check import find_preset_obstacle
from cloudless.core.backups.volumes.presets import PRESETS
from cloudless.core.model import Limits, SecurityContext, TaskState
from cloudless.errors import BackupError
from tests.processes.capture.backup_client import BackupClient
from tests.processes.capture.database_image import IMAGE, PATH, import_image
from tests.restic_binary import needs_restic
from tests.waiting import until

RESTORES = int(os.environ.get("CLOUDLESS_TEST_RESTORES", "1"))
PASSWORD = "p4ss $word"

pytestmark = [
    pytest.mark.root,
    pytest.mark.timeout(600 * RESTORES),
    needs_restic,
    pytest.mark.skipif(not all(map(shutil.which, ("initdb", "mariadb"))), reason="needs PostgreSQL and MariaDB"),
]


@dataclass
class Database:
    """Shell scripts. `count` logs in as the application, and prints the number of transfers if the balances add up.

    Each of the `forbidden` logins must fail. After `spoil`, a dump would be incomplete or inconsistent.
    """

    method: str
    user: str
    env: dict
    initialize: str
    start: str
    fill: str
    load: str
    count: str
    forbidden: tuple
    spoil: str
    error: str


POSTGRESQL = Database(
    method="postgresql",
    user="postgres",
    env={
        "PGDATA": "/mnt/18/docker",
        "PGHOST": "/mnt",
        "POSTGRES_USER": "Shop admin",
        "POSTGRES_PASSWORD_FILE": "/mnt/secret",
    },
    initialize='gosu postgres initdb -N -U "$POSTGRES_USER" --pwfile /mnt/secret -A md5 --no-locale -E LATIN1',
    start="""gosu postgres pg_ctl start -sl /mnt/log -o "-F -k /mnt -h '' --shared_preload_libraries=auto_explain" """,
    fill="""export PGPASSWORD="$APP_PASSWORD"
        psql -U "$POSTGRES_USER" postgres -c "create user app password '$APP_PASSWORD'" \
            -c "create database app owner app" -c "revoke connect on database postgres from public"
        psql -U "$POSTGRES_USER" app -c "create extension hstore version '1.4'"
        pgbench -U app -iq app
        pgbench -U app -nt 5 app""",
    load="pgbench -U app -n -c 2 -R 50 -T 36000 app",
    count="""PGPASSWORD="$APP_PASSWORD" psql -U app -XAtc "select 'transfers=' || count(*) from pgbench_history
        having getdatabaseencoding() = 'LATIN1'
        and (select extversion from pg_extension where extname = 'hstore') = '1.4' and sum(delta) = all(
            select sum(abalance) from pgbench_accounts union select sum(tbalance) from pgbench_tellers)" """,
    forbidden=('psql -wl -U "$POSTGRES_USER"', 'PGPASSWORD="$APP_PASSWORD" psql -U app postgres -c ""'),
    spoil="""PGPASSWORD="$APP_PASSWORD" psql -U "$POSTGRES_USER" app -c "create database old allow_connections 0" """,
    error="accept no connections: old",
)
SQL = "mariadb --no-defaults --socket=/mnt/socket --default-character-set=utf8mb4 -N"
AS_APP = f'{SQL} -uapp -p"$APP_PASSWORD" app'
AS_ROOT = f'{SQL} -uroot -p"$APP_PASSWORD"'
MARIADB = Database(
    method="mysql",
    user="mysql",
    env={"MARIADB_ROOT_PASSWORD_FILE": "/mnt/secret"},
    initialize="""gosu mysql mariadb-install-db --no-defaults --datadir=/mnt/db --cross-bootstrap --skip-test-db \
        --auth-root-authentication-method=normal
        printf '[client]\\nuser=healthcheck\\npassword=ping\\n' >/mnt/db/.my-healthcheck.cnf""",
    start=f"""gosu mysql mariadbd --no-defaults --datadir=/mnt/db --socket=/mnt/socket --skip-networking \
            --lower-case-table-names=1 --innodb-flush-log-at-trx-commit=0 2>/mnt/log &
        until {SQL} -unobody -pwrong -e 'do 1' 2>&1 | grep -q denied; do kill -0 $!; sleep 0.2; done""",
    fill=f"""{SQL} -uroot -e "create database app character set utf8mb4; create user app identified by '$APP_PASSWORD';
            grant all on app.* to app; create user healthcheck@localhost identified by 'ping';
            alter user root@localhost identified by '$APP_PASSWORD'"
        {AS_APP} -e "create table accounts(id int primary key, balance int, note text, photo blob);
            insert into accounts select seq, 0, '🙂', x'00ff0d0a' from seq_0_to_19999;
            create table history(id serial);
            create trigger pay after insert on history for each row
                update accounts set balance = balance + 1 where id = new.id % 20000;
            create function total() returns int reads sql data
                return (select sum(balance) from accounts where hex(note) = 'F09F9982' and photo = x'00ff0d0a');
            create view counted as select count(*) n from history;
            create view transfers as select n from counted where n = total();
            create event nightly on schedule every 1 day do do 1; insert into history values ()" """,
    load=f"yes 'insert into history values (); do sleep(0.02);' | {AS_APP}",
    count=f"""mariadb --defaults-file=/mnt/db/.my-healthcheck.cnf --socket=/mnt/socket -e 'do 1' &&
        {AS_APP} -e "start transaction; select concat('transfers=', n) from Transfers, information_schema.events" """,
    forbidden=(f"{SQL} -uroot -e 'do 1'", f"{SQL} -uapp -e 'do 1'"),
    spoil=f"{AS_APP} -e 'create table old(n int) engine=MyISAM; select 1'",
    error="without transactions consistently: app.old",
)
RANDOM_ROOT_PASSWORD = replace(
    MARIADB,
    env={"MARIADB_RANDOM_ROOT_PASSWORD": "1", "MARIADB_USER": "app", "MARIADB_PASSWORD_FILE": "/mnt/secret"},
    spoil=f"{AS_ROOT} -e 'create database other; select 1'",
    error="user app cannot read all databases",
)


def build_script(node, database, *lines):
    script = "\n".join(("set -e", f"chown {database.user} /mnt", *lines))
    return script if node.daemon else script.replace(f"gosu {database.user} ", "")


async def start_database(node, database):
    fields = {"security_context": SecurityContext(run_as_user_name=database.user)}
    if node.daemon:
        import_image(node.daemon)
        fields = {"image": IMAGE}
    setup = ("exec >/mnt/output 2>&1", 'echo "$APP_PASSWORD" >/mnt/secret', database.initialize, database.start)
    script = build_script(node, database, *setup, database.fill, "touch /mnt/ready", database.load)
    env = {**database.env, "PATH": PATH, "APP_PASSWORD": PASSWORD}
    task = await node.start(script, env=env, limits=Limits(memory_mb=256), **fields)
    ready = node.data / "ready"
    await until(lambda: ready.exists() or node.runner.tasks[task.id].state is not TaskState.RUNNING)
    assert ready.exists(), (node.data / "output").read_text()
    return task.spec


async def run_in_task(node, script):
    return (await node.dump(script)).decode()


async def check_preset(node, database):
    return await find_preset_obstacle(node.runner, node.volumes.get("data"), "", PRESETS[database.method])


def parse_count(output):
    match = re.search(r"transfers=(\d+)", output)
    assert match, f"the balances do not add up: {output}"
    return int(match[1])


@pytest.mark.parametrize(
    "database", [POSTGRESQL, MARIADB, RANDOM_ROOT_PASSWORD], ids=["postgresql", "mariadb", "random-password"]
)
async def test_a_restored_database_has_all_commits_and_the_same_logins(node, database, tmp_path):
    client, counts = BackupClient(node, await start_database(node, database), tmp_path / "repository"), set()
    rejections = (f"if {login}; then exit 9; fi" for login in database.forbidden)
    inspect = build_script(node, database, database.start, *rejections, database.count)
    for _ in range(RESTORES):
        committed = parse_count(await run_in_task(node, database.count))
        counts.add(committed)
        snapshot_id = await client.back_up(method=database.method)
        check = f'{inspect} >/tmp/count; [ "$(cut -d= -f2 /tmp/count)" -ge {committed} ]'
        await client.verify(snapshot_id, check_command=("sh", "-c", check))
    assert len(counts) == RESTORES, "the load has stopped"

    result = await node.run_command(inspect, await client.restore(snapshot_id), client.spec)
    assert parse_count(result.output) >= committed

    assert await check_preset(node, database) == ""
    await run_in_task(node, database.spoil)
    assert database.error in await check_preset(node, database)
    with pytest.raises(BackupError, match=database.error):
        await client.back_up(method=database.method)
    assert len(await client.repository.list_snapshots()) == RESTORES
    assert node.list_staging() == []


@pytest.mark.parametrize("database", [POSTGRESQL, MARIADB], ids=["postgresql", "mariadb"])
async def test_only_a_denied_login_is_an_obstacle(node, database):
    await start_database(node, replace(database, load="sleep 3600"))
    (node.data / "secret").write_text("outdated")
    assert "cannot log in" in await check_preset(node, database)
    await run_in_task(node, "rm -f /mnt/socket /mnt/.s.PGSQL.5432; echo")
    with pytest.raises(BackupError, match="may still be starting"):
        await check_preset(node, database)
