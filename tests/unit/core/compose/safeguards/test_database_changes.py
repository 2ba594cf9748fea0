"""Which changes make a database reject its data or start without it."""

from dataclasses import replace

import pytest

from cloudless.core.artifacts.image_layout import ImageLayout, parse_image_layout
from cloudless.core.compose.plan.volume_changes import VolumeInputs
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.compose.safeguards.data_locations import Location, ServiceLayout, Storage, StorageKind
from cloudless.core.compose.safeguards.database_changes import (
    ServiceChange,
    StoredDatabase,
    find_database_risk,
    infer_image,
    omit_stranded_data,
)
from cloudless.core.compose.safeguards.risk import RiskKind
from cloudless.core.model import Volume, WorkloadSpec
from tests.unit.core.compose.plan.states import desire, observe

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


def test_stranded_data_is_not_reported_twice(tmp_path):
    observed, desired = observe(desire(tmp_path)), desire(tmp_path, {"db": {}})
    inputs = VolumeInputs(desired=desired, observed=observed, record=ProjectRecord(), volumes=["data"], claims={})
    found = check(postgres(16, mount()), postgres(16), stored())
    assert omit_stranded_data([found], inputs) == [found.risk]
    assert omit_stranded_data([found], replace(inputs, find_image_paths=lambda image: ["/data"])) == []


def test_a_layout_ignores_missing_and_invalid_settings():
    assert parse_image_layout(None) == parse_image_layout({"Env": ["PG_MAJOR=new", "A"], "Volumes": None})
    assert parse_image_layout({"Env": ["PG_MAJOR=18", "PGTARGET=18.0"]}) == ImageLayout("18", upgrades_data=True)
