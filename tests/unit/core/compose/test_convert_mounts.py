"""Mounts keep their data, are sent along, and never become an empty folder by mistake."""

from functools import partial

import pytest

from cloudless.core.compose.names import to_hashed_name
from tests.unit.core.compose.converting import Converted


@pytest.fixture
def convert(tmp_path):
    return partial(Converted, tmp_path)


def mounts(made, service="web"):
    return {
        one["mountPath"]: {k: v for k, v in one.items() if k not in ("name", "mountPath")}
        for one in made[service]["volumes"]
    }


def web(*volumes, rest=""):
    return f"services:\n  web: {{image: web, volumes: [{', '.join(volumes)}]}}\n{rest}"


def test_a_named_volume_is_one_claim_for_all_that_mount_it(convert):
    rest = "  backup: {image: b, volumes: ['db_data:/from:ro']}\n"
    rest += "  tool: {image: t, volumes_from: ['web:ro']}\nvolumes: {db_data: }"
    made = convert(web("'db_data:/data/'", rest=rest))
    assert mounts(made) == {"/data": {"persistent": True, "claim": "db-data"}}
    assert mounts(made, "backup") == {"/from": {"persistent": True, "claim": "db-data", "readOnly": True}}
    assert mounts(made, "tool") == {"/data": {"persistent": True, "claim": "db-data", "readOnly": True}}
    assert made.needs.volumes["db-data"].docker_name == "shop_db_data"


def test_an_anonymous_volume_outlives_an_update(convert):
    assert mounts(convert(web("/app/node_modules"))) == {"/app/node_modules": {"persistent": True}}


def test_what_is_only_read_is_sent_and_binds_to_no_node(convert):
    made = convert(web("'./site:/site:ro'", "'./nginx.conf:/etc/nginx.conf:ro'"), ["site/index.html", "nginx.conf"])
    site, conf = made.needs.folders.values()
    assert mounts(made) == {
        "/site": {"folder": site.name, "readOnly": True},
        "/etc/nginx.conf": {"folder": conf.name, "subPath": "nginx.conf", "readOnly": True},
    }
    assert (site.is_file, conf.is_file, conf.path) == (False, True, str(made.folder / "nginx.conf"))


def test_a_path_inside_a_writable_directory_is_part_of_its_volume(convert):
    rest = "  proxy: {image: p, volumes: ['./app/static:/static:ro']}"
    made = convert(web("'./app:/app'", rest=rest), ["app/static/a.css"])
    (name,) = made.needs.folders
    kept = {"folder": name, "persistent": True, "claim": name}
    assert mounts(made) == {"/app": kept}
    assert mounts(made, "proxy") == {"/static": {**kept, "subPath": "static", "readOnly": True}}


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (["'./data:/data'"], ["'./data:/data:ro'"]),
        (["'./data:/data'"], ["'./data:/data'", "'.:/app'"]),
        (["'./data:/data'", "'.:/app'"], ["'./data:/data'"]),
    ],
)
def test_data_stay_in_their_volume_when_mounts_change(convert, before, after):
    first = mounts(convert(web(*before), ["data/x"]))["/data"]
    second = convert(web(*after), ["data/x"], volumes=frozenset([first["claim"]]))
    assert first.items() <= mounts(second)["/data"].items()
    assert not any(folder.missing for folder in second.needs.folders.values())
    assert "still uses the existing volume" in second.said("differs")["services.web.volumes[0].source"]


def test_another_checkout_names_the_same_volumes_also_without_the_files(convert, tmp_path):
    text = web("'./data:/data'", "'./app.db:/app.db'", "'../common:/common'")
    first = convert(text, ["data/x", "app.db", "../common/x"])
    second = Converted(tmp_path / "elsewhere", text, pushed_folders=frozenset(first.needs.folders))
    assert mounts(second) == mounts(first)
    assert all(folder.missing for folder in second.needs.folders.values())


@pytest.mark.parametrize(
    ("mount", "message"),
    [
        ("'./nginx.conf:/etc/nginx.conf'", "is missing; create the file"),
        ("'./settings:/etc/app.yaml'", "is missing; create the file"),
        ("'./Caddyfile:/etc/caddy/Caddyfile'", "is missing; create the file"),
        ("{type: bind, source: ./data, target: /data}", "is missing; to mount an empty directory"),
    ],
)
def test_a_missing_writable_file_or_a_path_that_compose_does_not_create_is_rejected(convert, mount, message):
    assert message in convert(web(mount)).said("refused")["services.web.volumes[0].source"]


@pytest.mark.parametrize("name", ["data", "sites.d", "example.com", "pg16.2", ".config"])
@pytest.mark.parametrize("mode", ["rw", "ro"])
def test_a_missing_directory_starts_empty_with_a_note(convert, name, mode):
    made = convert(web(f"'./{name}:/srv/{name}:{mode}'"))
    (folder,) = made.needs.folders.values()
    assert (folder.missing, folder.is_file) == (True, False)
    assert mounts(made)[f"/srv/{name}"].get("persistent", False) == (mode == "rw")
    assert "an empty directory is mounted" in made.said("differs")["services.web.volumes[0].source"]


def test_a_missing_read_only_file_becomes_an_empty_directory_with_a_note(convert):
    made = convert(web("'./ca.pem:/etc/ca.pem:ro'"))
    assert mounts(made)["/etc/ca.pem"].keys() == {"folder", "readOnly"}
    assert "ca.pem is missing, so an empty directory" in made.said("differs")["services.web.volumes[0].source"]


TMPFS_VOLUME = "volumes: {scratch: {driver_opts: {type: tmpfs, device: tmpfs, o: '%s'}}}"


@pytest.mark.parametrize(
    ("options", "mode", "expected"),
    [
        ("", "rw", "exec,suid,dev,mode=1777"),
        ("size=10m,uid=7,mode=750,noexec", "ro", "suid,dev,size=10m,uid=7,mode=750,noexec,ro"),
    ],
)
def test_a_tmpfs_volume_of_one_service_becomes_a_tmpfs_mount(convert, options, mode, expected):
    made = convert(web(f"'scratch:/scratch:{mode}'", rest=TMPFS_VOLUME % options))
    assert made["web"]["tmpfs"] == {"/scratch": expected}
    assert "volumes" not in made["web"]


@pytest.mark.parametrize("other", ["volumes: ['scratch:/in']", "volumes_from: [web]"])
def test_a_tmpfs_volume_of_two_services_is_rejected_with_one_problem(convert, other):
    made = convert(web("'scratch:/scratch'", rest=f"  job: {{image: job, {other}}}\n" + TMPFS_VOLUME % ""))
    ((path, message),) = made.said("refused").items()
    assert path == "volumes.scratch.driver_opts"
    assert "mounted more than once (by web, job)" in message


def test_volumes_with_the_same_normalized_name_get_different_claims(convert):
    text = web("'app_data:/a'", "'app-data:/b'", rest="volumes: {%s: {}, %s: {}}")
    first = mounts(convert(text % ("app_data", "app-data")))
    assert (first["/a"]["claim"], first["/b"]["claim"]) == ("app-data", to_hashed_name("shop_app-data"))
    existing = frozenset(mount["claim"] for mount in first.values())
    assert mounts(convert(text % ("app-data", "app_data"), volumes=existing)) == first


def test_a_deployed_volume_keeps_its_claim_when_a_similar_name_is_added_before_it(convert):
    text = web("'app_data:/a'", "'app-data:/b'", rest="volumes: {app-data: {}, app_data: {}}")
    made = mounts(convert(text, volumes=frozenset(["app-data"]), claims={"shop_app_data": "app-data"}))
    assert (made["/a"]["claim"], made["/b"]["claim"]) == ("app-data", to_hashed_name("shop_app-data"))


def test_a_path_of_the_system_is_that_of_any_node(convert):
    made = convert(web("'/:/host:ro,rslave'", "'/etc/localtime:/etc/localtime:ro'"), nodes={})
    assert mounts(made)["/host"] == {"hostPath": "/", "readOnly": True, "propagation": "rslave"}
    assert "nodeSelector" not in made["web"]["placement"]


@pytest.mark.parametrize(
    "text", [web("'/srv/media:/media'"), web("'old:/media'", rest="volumes: {old: {external: true}}")]
)
def test_what_one_machine_has_keeps_its_service_there(convert, text):
    assert convert(text, nodes={"web": "pi"})["web"]["placement"]["nodeSelector"] == {"cloudless.io/node": "pi"}
    assert "node.id == NODE" in convert(text, nodes={}).said("refused")["services.web.volumes[0].source"]


def test_a_network_drive_is_mounted_by_the_engine(convert):
    options = {"type": "nfs", "o": "addr=10.0.0.9", "device": ":/export"}
    made = convert(web("'nas:/data'", rest=f"volumes: {{nas: {{driver_opts: {options}}}}}"))
    assert mounts(made) == {"/data": {"driver": "local", "driverOptions": options}}


@pytest.mark.parametrize(
    "path", ["/var/log/app", "/run/media/ann/disk", "/usr/src/app", "/var/lib/docker/volumes/a/_data"]
)
def test_data_below_a_folder_of_the_system_keep_their_service_on_one_node_whatever_its_platform(convert, path):
    deploy = "deploy: {placement: {constraints: [node.platform.os == linux]}}"
    made = convert(f"services: {{web: {{image: web, volumes: ['{path}:/data'], {deploy}}}}}", nodes={"web": "pi"})
    assert made["web"]["placement"]["nodeSelector"] == {"cloudless.io/node": "pi"}


def test_a_warning_explains_that_a_writable_directory_is_a_copy(convert):
    assert "will be stored" in "".join(convert(web("'./in:/in'"), ["in/a"]).conversion.warnings)
    assert "will be stored" not in "".join(convert(web("'./in:/in:ro'"), ["in/a"]).conversion.warnings)
    assert "will be stored" not in "".join(
        convert(web("'./in:/in'"), ["in/a"], volumes={"dir-in-22e854"}).conversion.warnings
    )


def test_a_mount_can_allow_several_writers(convert):
    mount = "{type: volume, source: data, target: /data, x-cloudless: %s}"
    made = convert(web(mount % "{shared: true}", rest="volumes: {data: }"))
    assert mounts(made) == {"/data": {"persistent": True, "claim": "data", "shared": True}}
    for wrong in ("{shared: 1}", "{shard: true}", "true"):
        assert convert(web(mount % wrong, rest="volumes: {data: }")).conversion.rejected


def test_a_missing_file_does_not_become_a_directory_that_hides_its_volume(convert, tmp_path):
    text = web("'./state.bolt:/state.bolt'")
    claim = mounts(convert(text, ["state.bolt"]))["/state.bolt"]["claim"]
    second = Converted(tmp_path / "elsewhere", text, volumes=frozenset([claim]))
    assert f"its data is in volume {claim}" in second.said("refused")["services.web.volumes[0].source"]


def test_a_volume_or_a_mount_can_be_protected(convert):
    named = convert(web("'data:/data'", rest="volumes: {data: {x-cloudless: {protect: {failover: auto}}}}"))
    assert mounts(named)["/data"]["protect"] == {"failover": "auto"}
    assert named.conversion.placement_reasons["web"].endswith("standby with automatic failover")
    anonymous = convert(web("{type: volume, target: /data, x-cloudless: {protect: {}}}"))
    assert mounts(anonymous)["/data"]["protect"] == {"failover": "manual"}


@pytest.mark.parametrize(
    "volume",
    [
        "x-cloudless: {protect: true}",
        "x-cloudless: {protct: {}}",
        "x-cloudless: {protect: {failover: always}}",
        "x-cloudless: {protect: {maxLag: 5s}}",
        "x-cloudless: {protect: {}}, external: true",
    ],
)
def test_an_invalid_protection_is_rejected(convert, volume):
    assert convert(web("'data:/data'", rest=f"volumes: {{data: {{{volume}}}}}")).conversion.rejected
