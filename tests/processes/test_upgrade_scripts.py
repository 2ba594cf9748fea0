"""Run the scripts that convert and load PostgreSQL data against real servers of different major versions."""

import shutil
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest

from cloudless.agent.backups.presets import (
    build_dump_command,
    build_export_command,
    build_export_dump_command,
    build_restore_command,
    build_script_command,
)
from cloudless.core.backups.volumes.presets import POSTGRESQL
from tests.waiting import wait_until

PROGRAMS = {major: Path(f"/opt/cloudless-test-tools/postgresql-{major}/bin") for major in (14, 18)}
pytestmark = [
    pytest.mark.root,
    pytest.mark.system,
    pytest.mark.skipif(not PROGRAMS[14].exists(), reason="needs the PostgreSQL versions of the test packages"),
]


class Database:
    """A server of version 14 in `old`, and the result of its conversion in `new`."""

    def __init__(self, root):
        self.root, self.major, self.data = root, 14, root / "old"

    def build_options(self, major=None, **env):
        env = {
            "PATH": f"{self.root}/bin:{PROGRAMS[major or self.major]}:/usr/bin:/bin",
            "PGDATA": self.data,
            "PGHOST": self.root,
            "PGUSER": "admin",
            "TMPDIR": self.root,
            "EXCHANGE": self.root / "exchange",
            **env,
        }
        return {"env": env, "user": "nobody", "cwd": "/", "text": True}

    def run(self, *command, stdin="", **env):
        result = subprocess.run(command, input=stdin, capture_output=True, check=False, **self.build_options(**env))
        assert result.returncode == 0, result.stderr
        return result.stdout

    def start(self, options=""):
        self.run("pg_ctl", "start", "-l", self.root / "log", "-o", f"-F -h '' -k {self.root} {options}")

    def restart(self, options):
        self.run("pg_ctl", "stop", "-m", "fast")
        self.start(options)

    def query(self, sql, database="postgres", user="admin"):
        return self.run("psql", "-XAtq", "-v", "ON_ERROR_STOP=1", database, user, stdin=sql).split()

    def read_settings(self):
        command = build_script_command(["postgresql_login", "postgresql_header", "postgresql_settings"], self.data)
        return self.run(*command)

    @contextmanager
    def export(self, settings):
        """Serve a crashed copy, as in a rehearsal."""
        self.run("pg_ctl", "stop", "-m", "immediate")
        self.run("cp", "-a", self.data, self.root / "copy")
        self.run("mkdir", self.root / "exchange")
        if settings:
            (self.root / "exchange/settings").write_text(settings)
        options = self.build_options(PGDATA=self.root / "copy", PGUSER="")
        with subprocess.Popen(build_export_command("18"), **options) as server:
            try:
                wait_until(lambda: (self.root / "exchange/superuser").exists() or server.poll() is not None)
                yield
            finally:
                server.terminate()

    def dump_for_upgrade(self, settings=""):
        with self.export(settings):
            self.run(*build_export_dump_command("18"), major=18, PGUSER="")
        return (self.root / "exchange/dump").read_text()

    def dump_for_backup(self):
        dump = self.run(*build_dump_command(POSTGRESQL, [self.data]))
        self.run("pg_ctl", "stop", "-m", "immediate")
        return dump.replace(f"-- cloudless programs {PROGRAMS[14].resolve()}", "-- cloudless programs /missing")

    def load(self, dump, major=18):
        self.major, self.data = major, self.root / "new"
        self.run(*build_restore_command(POSTGRESQL, 0, check=False), stdin=dump)
        self.start()
        assert self.query("SHOW server_version_num")[0].startswith(str(major))


@pytest.fixture
def database():
    with tempfile.TemporaryDirectory() as directory:
        shutil.chown(directory, "nobody")
        database = Database(Path(directory))
        database.run("initdb", "--no-sync", "--username=admin", "--encoding=UTF8", "--no-locale")
        database.start()
        try:
            yield database
        finally:
            for name in ("old", "copy", "new"):
                stop = ["pg_ctl", "stop", "-m", "immediate", "-D", database.root / name]
                subprocess.run(stop, capture_output=True, check=False, **database.build_options())


@pytest.mark.parametrize("dump", [Database.dump_for_upgrade, Database.dump_for_backup])
def test_version_18_keeps_the_privileges_and_memberships_of_version_14(database, dump):
    database.query(
        """CREATE USER app; CREATE USER second SUPERUSER; CREATE ROLE reader;
        CREATE DATABASE shop; CREATE DATABASE locked;
        SET SESSION AUTHORIZATION second; GRANT reader TO app;"""
    )
    database.query("CREATE TABLE orders AS SELECT 1 AS id", "shop", "app")
    database.query("REVOKE CREATE ON SCHEMA public FROM PUBLIC", "locked")
    database.load(dump(database))
    assert database.query("CREATE TABLE items (id int); TABLE orders", "shop", "app") == ["1"]
    assert database.query("SELECT pg_has_role('app', 'reader', 'member')") == ["t"]
    database.query("CREATE DATABASE fresh TEMPLATE template0")
    for name in ("locked", "fresh"):
        assert database.query("SELECT has_schema_privilege('app', 'public', 'create')", name) == ["f"]


@pytest.fixture
def generated_config(database):
    """Start the server with a configuration that only its own container has."""
    config = database.root / "generated.conf"
    config.write_text("shared_preload_libraries = 'pg_stat_statements'\npg_stat_statements.max = 123\n")
    database.restart(f'-c config_file={config} --app.tenant-name="o\'hara"')
    return config


def test_the_load_has_the_libraries_and_settings_of_a_generated_configuration(database, generated_config):
    database.query(
        """CREATE EXTENSION pg_stat_statements;
        CREATE MATERIALIZED VIEW seen AS SELECT current_setting('pg_stat_statements.max') AS max,
          current_setting('app.tenant_name') AS tenant FROM public.pg_stat_statements_info"""
    )
    settings = database.read_settings()
    generated_config.unlink()
    database.load(database.dump_for_upgrade(settings))
    assert database.query("TABLE seen") == ["123|o'hara"]


@pytest.mark.usefixtures("generated_config")
def test_a_stopped_server_contributes_its_command_line_and_a_configuration_in_its_image(database):
    header = database.dump_for_upgrade().partition("-- cloudless end")[0]
    for setting in ("shared_preload_libraries = 'pg_stat_statements'", "app.tenant_name = 'o''hara'"):
        assert f"-- cloudless setting {setting}\n" in header


@pytest.mark.parametrize("is_from_image", [True, False])
def test_only_a_library_that_the_old_image_selected_may_be_missing(database, is_from_image):
    """Version 17 removed this library."""
    setting = "shared_preload_libraries = 'old_snapshot, auto_explain'\n"
    config = database.root / "image.conf" if is_from_image else database.data / "postgresql.conf"
    config.write_text(setting)
    database.restart(f"-c config_file={config}")
    # The temporary directory can be a mount, which would count as a file of the user.
    database.run("mkdir", database.root / "bin")
    (database.root / "bin/awk").symlink_to("/bin/false")
    dump = database.dump_for_upgrade(database.read_settings())
    if is_from_image:
        database.load(dump)
    else:
        with pytest.raises(AssertionError, match="the image lacks the library old_snapshot"):
            database.load(dump)


def test_the_export_has_the_capacity_of_the_original_server(database):
    database.restart("-c max_replication_slots=20 -c max_connections=600 -c max_locks_per_transaction=10")
    database.query("SELECT pg_create_physical_replication_slot('s' || n) FROM generate_series(1, 11) n")
    with database.export(database.read_settings()):
        shown = database.run("psql", "-XAtc", "SHOW max_connections", "postgres", PGHOST=database.root / "exchange")
    assert shown == "600\n"


def test_the_internal_column_option_of_a_newer_minor_release_is_omitted(database):
    database.query(
        """CREATE TABLE t (a int, b int, c int);
        UPDATE pg_attribute SET attoptions = CASE attname
          WHEN 'a' THEN '{pg_attver=1}' WHEN 'b' THEN '{pg_attver=1,n_distinct=2}' ELSE '{n_distinct=3,pg_attver=1}'
        END::text[] WHERE attrelid = 't'::regclass AND attnum > 0"""
    )
    database.load(database.dump_for_upgrade())
    options = "SELECT unnest(attoptions) FROM pg_attribute WHERE attrelid = 't'::regclass ORDER BY attnum"
    assert [option for option in database.query(options) if "distinct" in option] == ["n_distinct=2", "n_distinct=3"]


def test_a_missing_extension_is_reported_with_its_databases(database):
    database.query('CREATE DATABASE "My shop"')
    for name in ("My shop", "template1"):
        database.query("CREATE EXTENSION adminpack", name)
    with pytest.raises(AssertionError, match="DROP EXTENSION adminpack in the original databases") as failure:
        database.load(database.dump_for_upgrade())
    assert '"My shop"' in str(failure.value)
    assert "template1" in str(failure.value)


@pytest.mark.parametrize(("major", "version"), [(14, "1.1"), (18, "1.2")])
def test_an_index_that_uses_earthdistance_is_loaded(database, major, version):
    database.query(
        """CREATE EXTENSION earthdistance VERSION '1.1' CASCADE; CREATE EXTENSION hstore VERSION '1.4';
        CREATE TABLE places AS SELECT 1.0::float8 AS a, 2.0::float8 AS b;
        CREATE INDEX ON places USING gist (ll_to_earth(a, b))"""
    )
    database.load(database.dump_for_upgrade() if major == 18 else database.dump_for_backup(), major)
    versions = "SELECT extversion FROM pg_extension WHERE extname IN ('earthdistance', 'hstore') ORDER BY extname"
    assert database.query(versions) == [version, "1.4"]
    assert database.query("SELECT count(*) FROM places WHERE ll_to_earth(a, b) = ll_to_earth(1, 2)") == ["1"]


def test_an_older_minor_version_loads_a_dump_with_the_restrict_command(database):
    database.query(r"CREATE TABLE texts AS SELECT E'\restrict key' AS text")
    dump = database.dump_for_backup()
    assert "\n\\unrestrict " in dump
    database.run("mkdir", database.root / "bin")
    older = database.root / "bin/psql"
    older.write_text(
        rf"""#!/bin/sh
        case "$*" in
          --help=commands) ;;
          *ON_ERROR_STOP*) sed 's/^.unrestrict /\\invalid /' | {PROGRAMS[14]}/psql "$@" ;;
          *) exec {PROGRAMS[14]}/psql "$@" ;;
        esac"""
    )
    older.chmod(0o755)
    database.load(dump, 14)
    assert database.query("SELECT length(text) FROM texts") == ["12"]


def test_a_user_without_a_name_gets_the_nss_wrapper_that_the_image_names(database):
    dump = database.dump_for_backup()
    database.run("mkdir", database.root / "bin")
    (database.root / "bin/initdb").write_text('#!/bin/sh\necho "preloaded: $LD_PRELOAD" >&2; exit 1')
    for path in (database.root, database.root / "bin/initdb"):
        path.chmod(0o777)
    options = database.build_options(PGDATA=database.root / "new", NSS_WRAPPER_LIB="libm.so.6") | {"user": 54321}
    command = build_restore_command(POSTGRESQL, 0, check=False)
    result = subprocess.run(command, input=dump, capture_output=True, check=False, **options)
    assert "preloaded: libm.so.6" in result.stderr
