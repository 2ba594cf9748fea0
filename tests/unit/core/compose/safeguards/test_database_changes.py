"""Which changes make a database reject its data or start without it."""

from dataclasses import replace

import pytest

from cloudless.core.artifacts.image_layout import ImageLayout, parse_image_layout
from cloudless.core.compose.safeguards.data_locations import Location, ServiceLayout, Storage, StorageKind
from cloudless.core.compose.safeguards.database_changes import (
    can_compare_versions,
    find_database_risk,
    infer_image,
)
from cloudless.core.compose.safeguards.database_facts import ServiceChange, StoredDatabase
from cloudless.core.compose.safeguards.database_images import describe_system_change
from cloudless.core.compose.safeguards.risk import RiskKind
from cloudless.core.model import Volume, WorkloadSpec

HOME, DATA = "/var/lib/postgresql", "/var/lib/postgresql/data"
VERSION, EMPTY = RiskKind.DATABASE_VERSION, RiskKind.EMPTY_VOLUME
IMAGE_VOLUME = ServiceLayout("db", WorkloadSpec()).list_storages()[0].name


def mount(claim="data", path=DATA, **fields):
    return Volume(name=claim, claim=claim, mount_path=path, persistent=True, **fields)


def service(image, *mounts, **spec):
    return ServiceLayout("db", WorkloadSpec(image=image, volumes=mounts, **spec), ImageLayout())


def postgres(major, *mounts, upgrades_data=False, **spec):
    directory, declared = (f"{HOME}/{major}/docker", HOME) if major >= 18 else (DATA, DATA)
    image = ImageLayout(str(major), directory, upgrades_data, (declared,))
    return replace(service(f"postgres:{major}", *mounts, **spec), image=image)


def stored(version="16", volume="data", path=".", kind="PostgreSQL"):
    return StoredDatabase(kind, Location(Storage(StorageKind.VOLUME, volume), path), version)


def check(before, after, *databases, **fields):
    contents = {Storage(StorageKind.VOLUME, name): [] for name in ("data", "new", IMAGE_VOLUME)}
    for database in databases:
        contents[database.location.storage].append(database)
    return find_database_risk(ServiceChange(service="db", before=before, after=after, contents=contents, **fields))


def find_kind(*args, **fields):
    found = check(*args, **fields)
    return found and found.risk.kind


@pytest.mark.parametrize(
    ("after", "kind"),
    [
        (postgres(16, mount()), None),
        (postgres(17, mount()), VERSION),
        (postgres(15, mount()), VERSION),
        (postgres(18, mount()), VERSION),
        (postgres(18, mount(path=HOME)), VERSION),
        (postgres(17, mount(), args=("-c", "fsync=on")), VERSION),
        (postgres(17, mount(), command=("/wrapper.sh",), args=("postgres",)), VERSION),
        (postgres(17, mount(), args=("pg_upgrade",)), None),
        (postgres(17, mount(), upgrades_data=True), None),
        (postgres(15, mount(), upgrades_data=True), VERSION),
        (postgres(18, mount(path=HOME), upgrades_data=True), None),
        (postgres(17, mount("new"), upgrades_data=True), EMPTY),
        (postgres(16, mount("new")), EMPTY),
        (postgres(18, mount("new", HOME)), EMPTY),
        (postgres(16), EMPTY),
        (postgres(16, mount(path=HOME)), EMPTY),
        (postgres(16, mount(sub_path="pg")), EMPTY),
        (postgres(16, mount(), env={"PGDATA": f"{DATA}/pg"}), EMPTY),
        (postgres(16, mount(), env={"PGDATA": "/elsewhere"}), EMPTY),
        (postgres(16, mount(path="/pg"), env={"PGDATA": "/pg/"}), None),
        (postgres(16, mount(path="/pg"), args=("postgres", "-D", "/pg")), None),
        (postgres(16, mount(), mount("new", "/backups")), None),
        (postgres(16, mount("unreadable")), None),
        (replace(postgres(17, mount()), image=None), None),
        (replace(postgres(17, mount("new")), image=None), EMPTY),
    ],
)
def test_a_change_to_postgresql_16_is_compared_with_its_data(after, kind):
    assert find_kind(postgres(16, mount()), after, stored()) == kind


@pytest.mark.parametrize(
    ("before", "after", "databases", "kind"),
    [
        (None, postgres(17, mount()), [], None),
        (None, postgres(17, mount()), [stored()], VERSION),
        (None, postgres(18, mount()), [stored()], VERSION),
        (None, postgres(17, mount("new"), mount(path="/backups")), [stored()], None),
        (postgres(17, mount()), postgres(16, mount()), [stored()], None),
        (postgres(18, mount()), postgres(16, mount()), [stored()], None),
        (postgres(17, mount("new")), postgres(16, mount()), [stored(), stored("17", "new")], None),
        (postgres(18, mount(path=HOME)), postgres(19, mount(path=HOME)), [stored("18", path="18/docker")], VERSION),
        (postgres(18, mount(path=HOME)), postgres(18, mount()), [stored("18", path="18/docker")], EMPTY),
        (postgres(16, mount()), postgres(16, mount()), [stored(path="chosen-by-entrypoint")], None),
        (postgres(16, mount()), postgres(17, mount()), [stored("")], None),
        (postgres(9.6, mount()), postgres(17, mount(), upgrades_data=True), [stored("9.6")], None),
    ],
)
def test_the_files_take_precedence_over_the_previous_image(before, after, databases, kind):
    assert find_kind(before, after, *databases) == kind


@pytest.mark.parametrize(
    ("old", "new", "major"),
    [
        ("postgres:16", "postgres:17.2-alpine", "17"),
        ("host:80/db:pg16", "host:80/db:pg17@sha256:12", "17"),
        ("postgres:16", "postgres:latest", None),
        ("postgres:16", "other:17", None),
        ("db:41", "db:42", None),
    ],
)
def test_a_tag_is_evidence_only_if_the_previous_tag_has_named_its_version(old, new, major):
    image = infer_image(replace(service(old), image=ImageLayout("16", DATA)), new)
    assert (image and image.pg_major) == major


def test_data_in_an_image_volume_is_checked():
    database = stored(volume=IMAGE_VOLUME, path=DATA.replace("/", "%2F"))
    changes = (postgres(16), postgres(17), postgres(18), postgres(16, mount()))
    assert [find_kind(postgres(16), after, database) for after in changes] == [None, VERSION, VERSION, EMPTY]


def test_only_a_running_server_proves_the_version_of_unreadable_data():
    external = Volume(name="pg", mount_path=DATA, volume_name="pg")
    assert find_kind(postgres(16, external), postgres(17, external), is_running=True) == VERSION
    assert find_kind(postgres(17, external), postgres(16, external)) is None


@pytest.mark.parametrize(
    ("after", "kind"),
    [
        (service("mysql:8", mount("new", "/var/lib/mysql")), EMPTY),
        (service("mysql:8"), EMPTY),
        (service("mysql:8", mount(path="/db")), EMPTY),
        (service("mysql:8", mount(path="/db"), args=("--datadir=/db",)), None),
        (service("mysql:9", mount(path="/var/lib/mysql")), None),
    ],
)
def test_another_database_must_keep_its_path(after, kind):
    database = stored("", kind="MySQL")
    before = service("mysql:8", mount(path="/var/lib/mysql"))
    assert find_kind(before, after, database, shared=[database.location.storage]) == kind


def test_a_service_may_stop_mounting_the_database_of_another_service():
    before, database = service("app", mount(path="/data")), stored("", path="app.db", kind="SQLite")
    assert find_kind(before, service("app"), database) == EMPTY
    assert find_kind(before, service("app"), database, shared=[database.location.storage]) is None


def test_the_remedy_names_the_new_path_of_the_data():
    risk = check(postgres(16, mount()), postgres(16, mount(path="/pg")), stored()).risk
    assert risk.problem.startswith("service db would start without the PostgreSQL 16 data in volume data")
    assert risk.remedy.endswith("set PGDATA to /pg")


def test_a_layout_ignores_missing_and_invalid_settings():
    assert parse_image_layout(None) == parse_image_layout({"Env": ["PG_MAJOR=new", "A"], "Volumes": None})
    assert parse_image_layout({"Env": ["PG_MAJOR=18", "PGTARGET=18.0"]}) == ImageLayout("18", upgrades_data=True)


ALPINE = ["PG_MAJOR=16", "PG_VERSION=16.9", "PG_SHA256=07c0", f"PGDATA={DATA}"]
BOOKWORM = ["PG_MAJOR=16", "PG_VERSION=16.8-1.pgdg120+1", f"PGDATA={DATA}"]
TRIXIE = ["PG_MAJOR=16", "PG_VERSION=16.10-1.pgdg13+1", f"PGDATA={DATA}"]


def with_variables(variables, image="db", path=DATA, **spec):
    return replace(service(image, mount(path=path), **spec), image=parse_image_layout({"Env": variables}))


def build_change(before, after, database, **fields):
    contents = {database.location.storage: [database]}
    fields = {"writer": before, "has_new_image": True, **fields}
    return ServiceChange(service="db", namespace="shop", before=before, after=after, contents=contents, **fields)


@pytest.mark.parametrize(
    ("old", "new", "labels"),
    [(ALPINE, BOOKWORM, ("16 with musl", "16 with glibc")), (TRIXIE, ALPINE, ("16 with glibc", "16 with musl"))],
)
def test_another_c_library_needs_a_conversion(old, new, labels):
    found = find_database_risk(build_change(with_variables(old), with_variables(new), stored()))
    assert (found.risk.kind, found.upgrade.old.label, found.upgrade.new.label) == (VERSION, *labels)
    assert "--upgrade-data" in found.risk.remedy


@pytest.mark.parametrize(
    ("new", "is_reported"),
    [(TRIXIE, True), ([*BOOKWORM, "PG_VERSION=16.10-1.pgdg12+1"], False), (["PG_MAJOR=16", f"PGDATA={DATA}"], False)],
)
def test_another_debian_release_gets_only_advice(new, is_reported):
    change = build_change(with_variables(BOOKWORM), with_variables(new), stored())
    assert find_database_risk(change) is None
    assert ("from release 12 to 13" in (note := describe_system_change(change)) and "REINDEX" in note) == is_reported


@pytest.mark.parametrize(
    ("image", "variables", "path"),
    [
        ("timescale/timescaledb-ha:latest", ["PATH=/usr/lib/postgresql/{}/bin:/bin", "PGDATA=/pg/data"], "/pg/data"),
        ("supabase/postgres:{}.6.1.054", [f"PGDATA={DATA}"], DATA),
        ("bitnami/postgresql", ["BITNAMI_APP_NAME=postgresql", "APP_VERSION={}.5.0"], "/bitnami/postgresql/data"),
    ],
)
def test_an_image_without_pg_major_is_converted(image, variables, path):
    before, after = (
        with_variables([variable.format(major) for variable in variables], image.format(major), path)
        for major in (16, 17)
    )
    upgrade = find_database_risk(build_change(before, after, stored())).upgrade
    assert (upgrade.old.major, upgrade.new.major) == ("16", "17")


@pytest.mark.parametrize(
    ("after", "fields", "is_compared"),
    [
        (with_variables([f"PGDATA={DATA}"]), {}, False),
        (with_variables([f"PGDATA={DATA}"]), {"has_new_image": False}, True),
        (with_variables([], "backup-tool"), {"shared": [stored().location.storage]}, True),
        (postgres(17, mount(), args=("postgres", "-D", DATA)), {}, False),
        (postgres(16, mount(), args=("postgres", "-D", DATA)), {}, True),
        (postgres(17, mount(), args=("pg_dump",)), {}, True),
        (postgres(17, mount()), {}, True),
    ],
)
def test_an_unknown_version_is_not_mistaken_for_a_matching_one(after, fields, is_compared):
    assert can_compare_versions(build_change(postgres(16, mount()), after, stored(), **fields)) == is_compared


@pytest.mark.parametrize(
    ("old", "new", "opens_data", "text"),
    [
        ("MYSQL_VERSION=8.0.43-1.el9", "MYSQL_VERSION=9.7.1-1.el9", False, "upgrade to MySQL 8.4 first"),
        ("MYSQL_VERSION=8.0.43-1.el9", "MYSQL_VERSION=8.4.6-1.el9", True, "`cloudless backup run shop/data --wait`"),
        ("MYSQL_VERSION=8.4.6-1.el9", "MYSQL_VERSION=8.0.43-1.el9", False, "restore a backup"),
        ("MYSQL_VERSION=8.4.6-1.el9", "MARIADB_VERSION=1:11.4.8+maria~ubu2404", False, "dump the data"),
        ("MARIADB_VERSION=1:10.6.2+maria", "MARIADB_VERSION=1:11.8.3+maria", True, "MARIADB_AUTO_UPGRADE"),
        ("MARIADB_VERSION=1:10.11.2+maria", "MARIADB_VERSION=1:10.6.2+maria", False, "does not support"),
        ("MONGO_MAJOR=6.0", "MONGO_MAJOR=8.0", False, "upgrade to MongoDB 7.0 first"),
        ("MONGO_MAJOR=7.0", "MONGO_MAJOR=8.0", True, "feature compatibility version 7.0"),
        ("MONGO_MAJOR=8.0", "MONGO_MAJOR=7.0", True, "feature compatibility version 7.0"),
        ("MONGO_MAJOR=8.0", "MONGO_MAJOR=6.0", False, "restore a backup"),
    ],
)
def test_another_series_of_an_engine_gets_advice_but_no_conversion(old, new, opens_data, text):
    database = stored("", kind="MongoDB" if "MONGO" in old else "MySQL")
    found = find_database_risk(build_change(with_variables([old]), with_variables([new]), database))
    assert (found.risk.kind, found.upgrade, found.opens_data) == (VERSION, None, opens_data)
    assert text in str(found.risk)


def test_a_patch_a_client_and_the_return_from_a_version_that_never_started_are_no_risk():
    old, patched, new = (with_variables([f"MYSQL_VERSION={version}"]) for version in ("8.0.1", "8.0.43", "9.7.1"))
    client, database = with_variables(["MYSQL_VERSION=9.7.1"], args=("mysqldump",)), stored("", kind="MySQL")
    for before, after in ((old, patched), (old, client), (new, old)):
        assert find_database_risk(build_change(before, after, database, writer=old)) is None


def test_the_tag_of_an_unreadable_official_image_names_its_series():
    before, after = (replace(service(image, mount()), image=None) for image in ("mysql:8.0", "mysql:9.7-oracle"))
    assert find_database_risk(build_change(before, after, stored("", kind="MySQL"))).risk.kind == VERSION


def test_a_c_library_is_compared_by_its_tag_or_reported_as_unknown():
    alpine, debian = with_variables(ALPINE, "postgres:16-alpine"), with_variables(TRIXIE, "postgres:16")
    inferred = replace(debian, image=infer_image(alpine, "postgres:16"))
    assert find_database_risk(build_change(alpine, inferred, stored())).upgrade is not None
    assert find_database_risk(build_change(alpine, debian, stored(), writer=None)).upgrade is not None
    assert not can_compare_versions(build_change(replace(alpine, image=None), debian, stored()))
    assert can_compare_versions(build_change(replace(debian, image=None), debian, stored()))
