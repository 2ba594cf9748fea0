"""Volumes are identified by their name, and only the project's own volumes are deleted or renewed."""

import signal

import pytest

from cloudless.client.compose import docker_cli
from cloudless.client.compose.safeguards import anonymous_volumes
from cloudless.client.transport import rpc_catalog
from cloudless.core.volumes.data_directory_selection import COPY
from cloudless.errors import Denied, NoSpace, NotFound, Unavailable
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import asked, specs, write

pytestmark = pytest.mark.usefixtures("cluster")
UP = ("up", "-d")


def write_db(key, name=None, **volume):
    write(
        {"db": {"image": "x", "volumes": [f"{key}:/data"]}}, volumes={key: {"name": name, **volume} if name else None}
    )


def deploy_with_0_3(compose, cluster, key):
    """Release 0.3 named each claim after its key and stored no record."""
    write_db(key)
    compose(*UP)
    cluster.configs.clear()


def test_another_name_is_another_volume_and_down_deletes_only_the_current_volume(compose, cluster):
    for name, claim in (("app_prod", "app-prod"), ("app_test", "app-test"), ("app_prod", "app-prod")):
        write_db("db", name)
        compose(*UP, "--accept=empty-volume")
        assert cluster.claims("db") == [claim]
    compose("down", "-v", "-y")
    assert cluster.volume_names() == ["app-test"]


@pytest.mark.parametrize(("before", "after"), [("app_db", "app_db"), (None, "shop_db"), ("shop_pgdata", None)])
def test_a_renamed_key_with_the_same_name_keeps_the_volume(compose, cluster, before, after):
    write_db("db", before)
    compose(*UP)
    claims = cluster.claims("db")
    write_db("pgdata", after)
    compose(*UP)
    assert cluster.claims("db") == cluster.volume_names() == claims


def test_a_name_that_resembles_an_earlier_key_is_another_volume(compose, cluster):
    for name in (None, "db"):
        write_db("db", name)
        compose(*UP, "--accept=empty-volume")
    assert len(cluster.volume_names()) == 2


def test_the_volume_that_a_removed_project_gets_back_is_named(compose, cluster):
    note = "volume db was kept when the project was removed"
    write_db("db", None)
    assert note not in compose(*UP).stderr + compose(*UP).stderr
    compose("down")
    assert note in compose(*UP).stderr


def test_an_existing_project_keeps_its_volume_and_then_follows_the_name(compose, cluster):
    deploy_with_0_3(compose, cluster, "db")
    write_db("db", "app_prod")
    note = "Compose volume `name: app_prod` now uses the existing cluster volume db"
    assert note in compose(*UP).stderr
    for key, name, claim in (("db", "app_prod", "db"), ("db", "app_test", "app-test"), ("pgdata", "app_prod", "db")):
        write_db(key, name)
        compose(*UP, "--accept=empty-volume")
        assert cluster.claims("db") == [claim]


@pytest.mark.parametrize("is_reported", [False, True])
def test_an_existing_project_keeps_a_volume_that_has_lost_its_record(compose, cluster, is_reported):
    deploy_with_0_3(compose, cluster, "db")
    if is_reported:
        cluster.volumes["shop", "db"].state = COPY
        cluster.workloads.clear()
    else:
        cluster.volumes.clear()
    write_db("db", "app_prod")
    compose(*UP)
    assert cluster.claims("db") == ["db"]


def convert_without_cluster(compose, coordinator, cluster):
    coordinator.answer(rpc_catalog.GET_CONFIG, Denied("not signed in"))
    done = compose("convert")
    coordinator.answer(rpc_catalog.GET_CONFIG, cluster.get_config)
    assert "cannot look up the project's volumes" in done.stderr
    return done.stdout


def test_convert_names_the_claim_that_up_would_use(compose, cluster):
    deploy_with_0_3(compose, cluster, "db")
    write_db("db", "app_prod")
    assert specs(compose("convert").stdout)["db"]["volumes"][0]["claim"] == "db"
    compose(*UP)
    for key, name, claim in (("pgdata", "app_prod", "db"), ("db", "app_test", "app-test")):
        write_db(key, name)
        assert specs(compose("convert").stdout)["db"]["volumes"][0]["claim"] == claim


@pytest.mark.extended
@pytest.mark.parametrize("verb", ["apply", "plan"])
@pytest.mark.parametrize("history", ["0.3", "0.3 and down", "0.4 with another key"])
def test_converted_manifests_do_not_replace_a_volume_with_an_empty_claim(compose, cluster, coordinator, verb, history):
    deploy_with_0_3(compose, cluster, "db")
    write_db("db", "app_prod")
    if history == "0.3 and down":
        cluster.workloads.clear()
    if history == "0.4 with another key":
        compose(*UP)
        write_db("pgdata", "app_prod")
    manifests = convert_without_cluster(compose, coordinator, cluster)
    done = run(coordinator, "workload", verb, "-", stdin=manifests)
    assert (done.exit_code, cluster.volume_names()) == (5, ["db"])
    assert "set `claim: db`" in done.stderr
    corrected = manifests.replace("claim: app-prod", "claim: db")
    assert (
        run(coordinator, "workload", verb, "-", *(["--no-wait"] if verb == "apply" else []), stdin=corrected).exit_code
        == 0
    )


@pytest.mark.parametrize("deployed_name", [None, "app_prod"])
def test_converted_manifests_create_the_claim_of_a_new_name(compose, cluster, coordinator, deployed_name):
    if deployed_name:
        deploy_with_0_3(compose, cluster, "db")
        write_db("db", deployed_name)
        compose(*UP)
    write_db("db", "app_test")
    manifests = convert_without_cluster(compose, coordinator, cluster)
    assert run(coordinator, "workload", "apply", "-", "--no-wait", stdin=manifests).exit_code == 0
    assert cluster.claims("db") == ["app-test"]


def test_an_existing_project_keeps_its_volume_under_the_default_name(compose, cluster):
    deploy_with_0_3(compose, cluster, "db")
    write_db("pgdata", "shop_db")
    compose(*UP)
    assert cluster.claims("db") == ["db"]


@pytest.mark.parametrize("is_down", [False, True])
def test_a_renamed_key_whose_name_was_never_recorded_is_refused(compose, cluster, is_down):
    deploy_with_0_3(compose, cluster, "db")
    if is_down:
        cluster.workloads.clear()
    write_db("pgdata", "app_db")
    assert "your data may be in the unused volume db" in compose("plan").stderr
    assert "run `cloudless compose up` once with the old entry name" in compose(*UP, code=5).stderr
    compose(*UP, "--update-secrets", code=5)
    compose(*UP, "--accept=detached-data")
    assert cluster.volume_names() == ["app-db", "db"]


@pytest.mark.parametrize("options", [{}, {"external": True}])
def test_a_volume_of_another_project_is_not_silently_replaced_by_an_empty_volume(compose, cluster, options):
    write_db("db", "common")
    compose("-p", "blog", *UP)
    placed = {"image": "x", "volumes": ["db:/data"], "deploy": {"placement": {"constraints": ["node.id == n1"]}}}
    write({"db": placed}, volumes={"db": {"name": "common", **options}})
    assert "would not share data with volume blog/common" in compose(*UP, code=5).stderr
    compose(*UP, "--accept=detached-data")
    compose(*UP)


def test_the_same_project_in_another_namespace_gets_its_own_volumes(compose, cluster):
    write_db("db")
    compose(*UP)
    compose(*UP, "-n", "staging")
    assert sorted(cluster.volumes) == [("shop", "db"), ("staging", "db")]


def test_an_anonymous_volume_is_not_left_behind_when_another_service_borrows_it(compose):
    db = {"image": "x", "volumes": ["/data"]}
    write({"db": db})
    compose(*UP)
    write({"db": db, "backup": {"image": "x", "volumes_from": ["db"]}})
    assert "db would get an empty volume at /data" in compose(*UP, code=5).stderr


def test_a_new_anonymous_mount_does_not_silently_hide_a_path_that_the_image_declares(compose, cluster):
    write({"db": {"image": "x"}})
    compose(*UP)
    cluster.add_volume("db.image-volumes.0")
    assert "not mounted by any service" not in compose(*UP).stderr
    write({"db": {"image": "x", "volumes": ["/data"]}})
    assert "instead of its anonymous volume db.image-volumes.0" in compose(*UP, code=5).stderr


@pytest.mark.parametrize(("path", "code"), [("/data", 5), ("/cache", 0)])
def test_a_new_anonymous_mount_is_compared_with_the_deployed_image(compose, cluster, monkeypatch, path, code):
    pulled = {"RepoDigests": ["old@sha256:0", "new@sha256:0"]}
    images = {"old": {**pulled, "Config": {"Volumes": {"/data": {}}}}, "new": {**pulled, "Config": {}}}
    monkeypatch.setattr(docker_cli, "find_image", images.get)
    write({"db": {"image": "old"}})
    compose(*UP)
    cluster.add_volume("db.image-volumes.0")
    write({"db": {"image": "new", "volumes": [path]}})
    compose(*UP, code=code)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("before", "after", "kind"),
    [
        (["a:/pg/data"], [], "detached-data"),
        (["a:/pg/data"], ["a:/pg"], "detached-data"),
        (["a:/pg"], [], "detached-data"),
        (["a:/pg"], ["b:/pg"], "detached-data"),
        ([], ["a:/pg"], "detached-data"),
        (["a:/pg/data"], ["b:/pg/data"], "empty-volume"),
        (["a:/pg"], ["a:/pg", "b:/logs"], ""),
        (["a:/logs"], [], "empty-volume"),
    ],
)
def test_the_data_of_a_declared_path_is_not_left_behind_silently(compose, cluster, monkeypatch, before, after, kind):
    image = {"RepoDigests": ["x@sha256:0"], "Config": {"Volumes": {"/pg/data": {}}}}
    monkeypatch.setattr(docker_cli, "find_image", lambda _: image)
    write({"db": {"image": "x", "volumes": before}}, volumes={"a": None, "b": None})
    compose(*UP)
    cluster.add_volume("db.image-volumes.0")
    write({"db": {"image": "x", "volumes": after}}, volumes={"a": None, "b": None})
    stderr = compose(*UP, code=5 if kind else 0).stderr
    assert ("db would start without the existing data at /pg/data" in stderr) == (kind == "detached-data")
    compose(*UP, *(["--accept=empty-volume", f"--accept={kind}"] if kind else []))


def test_declared_paths_come_from_the_tasks_if_this_machine_lacks_the_image(compose, cluster, coordinator):
    write({"db": {"image": "x", "volumes": ["a:/pg/data"]}}, volumes={"a": None})
    compose(*UP)
    tasks = [{"observed": {"declared_paths": ["/pg/data"]}}]
    coordinator.answer(rpc_catalog.LIST_TASKS, rpc_catalog.LIST_TASKS.response(tasks=tasks))
    write({"db": {"image": "x"}})
    assert "db would start without the existing data at /pg/data" in compose(*UP, code=5).stderr


def test_up_names_an_image_volume_that_a_service_has_left_behind(compose, cluster, coordinator):
    write({"db": {"image": "x"}})
    copy = {"namespace": "shop", "name": "db.image-volumes.0", "id": "old", "node_id": "h2", "state": "COPY"}
    coordinator.answer(rpc_catalog.LIST_VOLUMES, rpc_catalog.LIST_VOLUMES.response(volumes=[copy]))
    assert "warning: node h2 still stores a leftover copy of volume db.image-volumes.0" in compose(*UP).stderr
    reverted = {**copy, "snapshot_number": 2}
    coordinator.answer(rpc_catalog.LIST_VOLUMES, rpc_catalog.LIST_VOLUMES.response(volumes=[reverted]))
    assert "leftover" not in compose(*UP).stderr


@pytest.mark.parametrize("selection", [(), ("-p", "shop")])
@pytest.mark.parametrize("is_down", [False, True])
def test_down_deletes_the_volumes_that_the_project_has_mounted_and_no_others(compose, cluster, selection, is_down):
    write({"db": {"image": "x", "volumes": ["data:/data", "/cache"]}}, volumes={"data": None, "unused": None})
    compose(*UP)
    for name in ("db.image-volumes.0", "imported", "unused", "pg.data.0"):
        cluster.add_volume(name)
    if is_down:
        compose(*selection, "down")
    message = compose(*selection, "down", "-v", "-y").stderr
    assert cluster.volume_names() == ["imported", "pg.data.0", "unused"]
    assert "`cloudless volume undelete shop/data`" in message
    cluster.add_volume("data")
    compose(*selection, "down", "-v", "-y")
    assert "data" in cluster.volume_names()


def test_purge_is_permanent_and_requires_volumes(compose, coordinator):
    write_db("db")
    compose(*UP)
    compose("down", "--purge", code=2)
    assert "deleted permanently" in compose("down", "-v", "-y", "--purge").stderr
    assert [request.purge for request in asked(coordinator, rpc_catalog.DELETE_VOLUME)] == [True]


def test_down_works_when_the_store_is_full(compose, cluster, coordinator):
    deploy_with_0_3(compose, cluster, "db")
    coordinator.answer(rpc_catalog.SET_CONFIG, NoSpace("the store is full"))
    compose("down", "-v", "-y")
    assert (cluster.workloads, cluster.volumes) == ({}, {})


@pytest.mark.parametrize("command", [("down", "-v"), (*UP, "-V")])
def test_the_prompt_names_the_cluster_the_namespace_and_the_size(compose, coordinator, terminal, command):
    def inspect(request):
        return rpc_catalog.INSPECT_VOLUMES.response(
            volumes=[{"id": request.ids[0], "node_id": "n1", "size_bytes": 5_000_000}]
        )

    write({"db": {"image": "x", "volumes": ["/data"]}})
    compose(*UP)
    coordinator.answer(rpc_catalog.INSPECT_VOLUMES, inspect)
    prompt = compose(*command, stdin="n\n", code=130).stderr
    assert all(part in prompt for part in (coordinator.address, "Project:   shop", " MB"))


def list_started(coordinator):
    return list(asked(coordinator, rpc_catalog.APPLY_WORKLOAD)[-1].compose.starts)


def test_renewal_stops_the_named_service_and_deletes_only_its_anonymous_volumes(compose, cluster, coordinator):
    web = {"image": "x", "volumes": ["data:/data", "/cache"], "depends_on": ["db"]}
    write({"web": web, "db": {"image": "x", "volumes": ["/db"]}}, volumes={"data": None})
    compose(*UP)
    cluster.add_volume("web.image-volumes.0")
    before = cluster.volume_names()
    assert "cloudless volume undelete shop/web.image-volumes.0" in compose(*UP, "-V", "-y", "web").stderr
    deletions = asked(coordinator, rpc_catalog.DELETE_VOLUME)
    assert sorted(request.name for request in deletions) == [name for name in before if name.startswith("web.")]
    stop = next(request for request in asked(coordinator, rpc_catalog.APPLY_WORKLOAD) if not request.dry_run)
    assert "replicas: 0" in stop.manifest
    assert coordinator.requests.index(stop) < coordinator.requests.index(deletions[0])
    assert list_started(coordinator) == ["web"]


def lose_connection():
    raise Unavailable("no coordinator answers")


@pytest.mark.parametrize(
    "fault", [lose_connection, lambda: signal.raise_signal(signal.SIGINT), lambda: signal.raise_signal(signal.SIGTERM)]
)
def test_an_interrupted_renewal_names_the_stopped_service_and_the_remaining_volume(
    compose, cluster, coordinator, monkeypatch, fault
):
    def delete_first(client, volume):
        return fault() if volume.name == "db.image-volumes.0" else delete_volume(client, volume)

    write({"db": {"image": "x", "volumes": ["/cache"]}})
    compose(*UP)
    cluster.add_volume("db.image-volumes.0")
    delete_volume = anonymous_volumes.delete_volume
    monkeypatch.setattr(anonymous_volumes, "delete_volume", delete_first)
    done = run(coordinator, "compose", *UP, "-V", "-y")
    assert done.exit_code != 0
    assert cluster.volume_names() == ["db.image-volumes.0"]
    for part in ("volume undelete shop/db.cache", "db may still be stopped", "db.image-volumes.0 may still contain"):
        assert part in done.stderr


def test_renewal_deletes_nothing_while_the_node_is_offline(compose, cluster, coordinator):
    write({"db": {"image": "x", "volumes": ["/cache"]}})
    compose(*UP)
    tasks = [{"desired": {"workload": "db", "node_id": "n1"}, "state": "RUNNING"}]
    coordinator.answer(rpc_catalog.LIST_TASKS, rpc_catalog.LIST_TASKS.response(tasks=tasks))
    node = {"id": "n1", "phase": "OFFLINE", "info": {"executors": ["docker"]}}
    coordinator.answer(rpc_catalog.LIST_NODES, rpc_catalog.LIST_NODES.response(nodes=[node]))
    message = run(coordinator, "compose", *UP, "-V", "-y", "--wait-timeout", "0.1").stderr
    assert "stopping db (node n1 is offline)" in message
    assert not asked(coordinator, rpc_catalog.DELETE_VOLUME)


def test_renewal_continues_if_a_concurrent_command_has_deleted_the_volume(compose, coordinator):
    write({"db": {"image": "x", "volumes": ["/cache"]}})
    compose(*UP)
    coordinator.answer(rpc_catalog.DELETE_VOLUME, NotFound("there is no such volume"))
    compose(*UP, "-V", "-y")
    assert list_started(coordinator) == ["db"]


def test_warnings_of_the_dry_run_are_printed_once_and_before_any_change(compose, cluster, coordinator):
    write_db("db")
    cluster.warnings = ["volume db gets a second writer"]
    assert compose(*UP, "--scale", "db=2").stderr.count("warning: db: volume db gets a second writer") == 1
    cluster.configs.clear()
    coordinator.answer(rpc_catalog.SET_CONFIG, NoSpace("the first write fails"))
    assert "second writer" in run(coordinator, "compose", *UP).stderr
