"""A writable network drive has one writer by default, and a global database keeps its data."""

from dataclasses import replace

import pytest

from cloudless.core.compose.convert.inputs_and_outputs import DeployedService
from cloudless.core.compose.convert.network_drives import list_shared_drives
from cloudless.core.manifest.document import parse_manifest
from cloudless.core.tasks.network_drives import docker_volume_name, is_single_writer
from tests.harness.builders import build_workload
from tests.unit.core.compose.converting import Converted

NFS = "{driver_opts: {type: nfs, o: addr=10.0.0.9, device: ':/export'}}"
PGDATA = "/var/lib/postgresql/data"
MOUNT = "services.app.volumes[0]"


def convert(tmp_path, *, image="app", target="/files", shared=None, deploy="{}", drive=NFS, deployed=False):
    extension = "" if shared is None else f", x-cloudless: {{shared: {shared}}}"
    mount = f"{{type: volume, source: nas, target: {target}{extension}}}"
    text = f"services: {{app: {{image: '{image}', deploy: {deploy}, volumes: [{mount}]}}}}\nvolumes: {{nas: {drive}}}"
    services = {"app": DeployedService(shared_drives=frozenset({target}))} if deployed else {}
    return Converted(tmp_path, text, deployed=services)


def parse_volume(made):
    assert not made.conversion.rejected
    (volume,) = parse_manifest(made.conversion.manifests["app"]).spec.volumes
    return volume


@pytest.mark.parametrize(
    ("settings", "has_one_writer"),
    [
        ({}, True),
        ({"shared": True, "deploy": "{replicas: 2}"}, False),
        ({"deployed": True, "deploy": "{replicas: 2}"}, False),
        ({"deployed": True, "shared": False}, True),
        ({"deployed": True, "image": "postgres:17", "target": PGDATA}, True),
        ({"deployed": True, "image": "redis", "target": "/data"}, True),
        ({"deployed": True, "image": "redis"}, False),
        ({"deployed": True, "image": "app", "target": "/data"}, False),
        ({"deployed": True, "image": "postgres:17", "target": "/backups"}, False),
        ({"deployed": True, "image": "postgres:17", "target": "/var/lib/postgresql/backups"}, False),
        ({"deployed": True, "image": "postgres:18", "target": "/var/lib/postgresql"}, True),
        ({"deployed": True, "image": "postgres", "target": "/var/lib/postgresql/18/docker"}, True),
        ({"deployed": True, "image": "bitnami/postgresql", "target": "/bitnami/postgresql"}, True),
        ({"deployed": True, "image": "timescale/timescaledb", "target": PGDATA}, True),
        ({"shared": True, "image": "postgres:17", "target": "/backups"}, False),
        ({"drive": "{external: true}", "deploy": "{replicas: 2}"}, False),
        ({"drive": "{external: true}", "shared": False}, True),
    ],
)
def test_the_number_of_writers(tmp_path, settings, has_one_writer):
    assert is_single_writer(parse_volume(convert(tmp_path, **settings))) is has_one_writer


@pytest.mark.parametrize("deploy", ["{replicas: 2}", "{mode: global}"])
def test_several_replicas_need_shared(tmp_path, deploy):
    ((path, message),) = convert(tmp_path, deploy=deploy).said("refused").items()
    assert path == f"{MOUNT}.source"
    assert "`x-cloudless: {shared: true}`" in message


@pytest.mark.parametrize(
    "settings",
    [
        {"shared": True},
        {"shared": True, "deploy": "{replicas: 2}"},
        {"deployed": True, "deploy": "{replicas: 2}"},
        {"drive": "{external: true}", "deploy": "{replicas: 2}"},
    ],
)
def test_a_database_never_shares_its_data_directory(tmp_path, settings):
    (message,) = convert(tmp_path, image="postgres:17", target=PGDATA, **settings).said("refused").values()
    assert "two database servers would corrupt the data" in message


@pytest.mark.parametrize(("command", "expected"), [("[]", ["services.b.image"]), ("[pg_dump]", [])])
def test_two_services_cannot_run_a_database_on_one_drive(tmp_path, command, expected):
    common = f"image: postgres, volumes: ['nas:{PGDATA}']"
    text = f"services: {{a: {{{common}}}, b: {{{common}, command: {command}}}}}\nvolumes: {{nas: {NFS}}}"
    assert list(Converted(tmp_path, text).said("refused")) == expected


@pytest.mark.parametrize(
    ("first", "second", "is_rejected"),
    [
        ("volumes: ['nas:/backups']", "volumes: ['nas:/backups']", False),
        (f"volumes: ['nas:/var/lib/postgresql', {PGDATA}]", "volumes: ['nas:/var/lib/postgresql']", False),
        ("volumes: ['nas:/x'], environment: [PGDATA=/x/a]", "volumes: ['nas:/x'], environment: [PGDATA=/x/b]", False),
        ("volumes: ['nas:/x'], environment: [PGDATA=/x/a]", "volumes: ['nas:/y'], command: -D /y/a", True),
        ("volumes: ['nas:/x'], environment: [PGDATA=/x/data]", "volumes: ['nas:/var/lib/postgresql']", True),
    ],
)
def test_only_the_same_data_directory_is_a_conflict(tmp_path, first, second, is_rejected):
    services = f"{{a: {{image: 'postgres:17', {first}}}, b: {{image: 'postgres:17', {second}}}}}"
    refused = Converted(tmp_path, f"services: {services}\nvolumes: {{nas: {NFS}}}").said("refused")
    assert list(refused) == (["services.b.image"] if is_rejected else [])


def test_a_deployed_drive_stays_shared_if_another_mount_covers_the_data_directory(tmp_path):
    text = f"services: {{app: {{image: mongo, volumes: ['nas:/data', /data/db]}}}}\nvolumes: {{nas: {NFS}}}"
    made = Converted(tmp_path, text, deployed={"app": DeployedService(shared_drives=frozenset({"/data"}))})
    assert made["app"]["volumes"][0]["shared"]


def test_the_volume_of_a_plugin_keeps_its_name_with_one_writer(tmp_path):
    volumes = [parse_volume(convert(tmp_path, drive="{driver: rexray}", shared=shared)) for shared in (True, None)]
    assert [volume.shared for volume in volumes] == [True, False]
    assert len({docker_volume_name("shop", "app", volume, 0, ()) for volume in volumes}) == 1
    assert [volume.custom_volume_name for volume in volumes] == ["", ""]


def test_a_single_writer_stops_first(tmp_path):
    made = convert(tmp_path, deploy="{update_config: {order: start-first}}")
    assert made["app"]["rollout"]["maxSurge"] == 0
    assert "`shared: true`" in made.said("differs")["services.app.deploy.update_config.order"]


@pytest.mark.parametrize(("level", "expected"), [("0.14", {"/files"}), ("0.15", set())])
def test_only_the_drives_of_an_earlier_release_stay_shared(tmp_path, level, expected):
    record = build_workload(volumes=(parse_volume(convert(tmp_path, shared=True)),))
    assert list_shared_drives(replace(record, created_level=level)) == expected


@pytest.mark.parametrize(
    ("volumes", "level", "expected"),
    [
        ("[]", "0.15", []),
        ("[]", "0.14", ["services.db.image"]),
        (f"[{PGDATA}]", "0.15", ["services.db.volumes[0].target"]),
        (f"['/srv/db:{PGDATA}']", "0.14", []),
    ],
)
def test_a_global_database_is_rejected_if_an_update_would_lose_its_data(tmp_path, volumes, level, expected):
    text = f"services: {{db: {{image: postgres, deploy: {{mode: global}}, volumes: {volumes}}}}}"
    assert list(Converted(tmp_path, text, feature_level=level).said("refused")) == expected
