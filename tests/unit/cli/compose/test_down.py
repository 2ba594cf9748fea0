"""What `compose down` removes, and what it leaves."""

import pytest

from cloudless.cli.options import confirmation
from cloudless.client.compose import service_lifecycle
from cloudless.client.transport import rpc_catalog
from cloudless.core.text.folder_names import build_folder_name
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import asked, has_written, hold, service, write

FOLDER = "dir-files-0a1b2c"
MOUNTS = [
    {"name": "a", "persistent": True, "claim": "data"},
    {"name": "b", "persistent": True},
    {"name": "c", "persistent": True, "claim": FOLDER, "folder": FOLDER},
]
VOLUMES = ("data", "db.b.0", FOLDER, "renamed")


def deleted(coordinator, method):
    return [one.name for one in asked(coordinator, method)]


def test_services_go_before_those_they_depend_on_and_volumes_stay(coordinator):
    web = service("web", after=[{"workload": "db"}])
    held = hold(coordinator, service("db", volumes=MOUNTS), web, service("other", project=""), volumes=["data"])
    done = run(coordinator, "compose", "-p", "shop", "down")
    assert deleted(coordinator, rpc_catalog.DELETE_WORKLOAD) == ["web", "db"]
    assert (list(held), deleted(coordinator, rpc_catalog.DELETE_VOLUME)) == (["other"], [])
    assert "kept volume data" in done.stderr


def test_an_interruption_says_that_the_project_may_be_incomplete(coordinator, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    hold(coordinator, service("db"), service("web", after=[{"workload": "db"}]))
    monkeypatch.setattr(service_lifecycle, "wait_until_removed", interrupt)
    done = run(coordinator, "compose", "-p", "shop", "down")
    assert (done.exit_code, deleted(coordinator, rpc_catalog.DELETE_WORKLOAD)) == (130, ["web"])
    assert "some services may already have been removed; repeat the command" in done.stderr


def test_an_offline_node_that_delays_the_removal_is_named(coordinator):
    write({"db": {"image": "x"}})
    db = service("db")
    db.record.deleted_at_ms = 1
    hold(coordinator, db)
    coordinator.answer(rpc_catalog.DELETE_WORKLOAD, rpc_catalog.DELETE_WORKLOAD.response())
    tasks = [{"desired": {"workload": "db", "node_id": "n2"}}]
    coordinator.answer(rpc_catalog.LIST_TASKS, rpc_catalog.LIST_TASKS.response(tasks=tasks))
    nodes = [{"id": name, "phase": "OFFLINE", "info": {"executors": ["docker"]}} for name in ("n1", "n2")]
    coordinator.answer(rpc_catalog.LIST_NODES, rpc_catalog.LIST_NODES.response(nodes=nodes))
    output = run(coordinator, "compose", "down", "--wait-timeout", "0.1").stderr
    assert "removing db (node n2 is offline)" in output
    assert output.count("this command waits for up to 1.0s") == 1
    assert "being removed (node n2 is offline)" in run(coordinator, "compose", "up", "-d").stderr


def test_a_slow_removal_names_the_grace_period(coordinator):
    hold(coordinator, service("db", stop_grace_s=30))
    coordinator.answer(rpc_catalog.DELETE_WORKLOAD, rpc_catalog.DELETE_WORKLOAD.response())
    down = ("compose", "-p", "shop", "down", "--wait-timeout", "0.1")
    assert "removing db (grace period: 30s)" in run(coordinator, *down).stderr
    assert "removing db (grace period: 1s)" in run(coordinator, *down, "-t", "1").stderr


def test_with_a_file_only_its_own_services_and_volumes_go_also_if_it_has_refused_lines(coordinator):
    write({"db": {"image": "x", "runtime": "kata"}}, volumes={"data": None})
    held = hold(coordinator, service("db", volumes=MOUNTS), service("old"), volumes=VOLUMES)
    done = run(coordinator, "compose", "down", "-v", "-y")
    assert (list(held), deleted(coordinator, rpc_catalog.DELETE_VOLUME)) == (["old"], ["data", "db.b.0"])
    assert (f"kept the data in {FOLDER}:" in done.stderr, "kept volume renamed:" in done.stderr) == (True, True)
    assert "old was not removed" in done.stderr


def test_a_volume_that_the_file_calls_external_or_does_not_have_stays(coordinator):
    write({"db": {"image": "x"}}, volumes={"data": {"external": True}})
    for services in ((), ("db",)):
        lent = {"name": "d", "persistent": True, "claim": "lent"}
        hold(coordinator, service("db", volumes=[*MOUNTS, lent]), volumes=["data", "lent"])
        assert "kept volume data, lent:" in run(coordinator, "compose", "down", "-v", "-y", *services).stderr


def test_by_name_alone_no_volume_is_deleted_from_a_namespace_that_never_had_the_project(coordinator):
    hold(coordinator, service("other", project=""), volumes=VOLUMES)
    run(coordinator, "compose", "-p", "shop", "down", "-v", "-y")
    hold(coordinator, volumes=VOLUMES)
    run(coordinator, "compose", "-p", "blog", "-n", "shop", "down", "-v", "-y")
    assert run(coordinator, "compose", "-p", "shop", "down", "-v", "-y").exit_code == 0
    assert not asked(coordinator, rpc_catalog.DELETE_VOLUME)


def test_the_user_is_prompted_before_anything_is_deleted(coordinator, monkeypatch):
    monkeypatch.setattr(confirmation, "is_interactive", lambda: True)
    hold(coordinator, service("db", volumes=MOUNTS), volumes=["data"])
    assert run(coordinator, "compose", "-p", "shop", "down", "-v", stdin="n\n").exit_code == 130
    assert not has_written(coordinator)


def test_without_a_file_the_name_is_asked_for(coordinator):
    assert "`-p NAME`" in run(coordinator, "compose", "down").stderr


def test_down_v_is_advised_only_for_volumes_that_it_deletes(coordinator):
    write({"db": {"image": "x", "volumes": ["data:/data", "./files:/files"]}}, volumes={"data": None})
    for name in ((), ("-p", "shop")):
        hold(coordinator, service("db", volumes=MOUNTS), volumes=["data", FOLDER])
        advised, lasting = (
            one for one in run(coordinator, "compose", *name, "down").stderr.splitlines() if "kept" in one
        )
        assert advised == "kept volume data and its data; to delete it, repeat this command with -v"
        assert lasting.startswith(f"kept the data in {FOLDER}:")
        assert "volume delete" not in lasting


def test_removing_one_service_does_not_advise_to_delete_the_project(coordinator):
    write({"db": {"image": "x", "volumes": ["data:/data"]}, "web": {"image": "x"}}, volumes={"data": None})
    hold(coordinator, service("db", volumes=MOUNTS), service("web"), volumes=["data"])
    advice = "kept volume data and its data; to delete it, run `cloudless volume delete -n shop NAME`"
    assert advice in run(coordinator, "compose", "down", "db").stderr.splitlines()


@pytest.mark.parametrize(("selected", "remaining"), [((), ["app-old"]), (("app",), ["cron-report", "app-old"])])
def test_jobs_from_labels_are_removed_with_their_services(coordinator, selected, remaining):
    app = {"image": "x", "labels": {"ofelia.enabled": "true", "ofelia.job-exec.sync.schedule": "@daily"}}
    write({"app": app, "cron": {"image": "ofelia", "labels": ["ofelia.job-run.report.schedule=@daily"]}})
    schedule = {"cron": "0 0 * * *"}
    sync = service("app-sync", schedule=schedule, container={"sidecar_of": {"workload": "app", "exec": True}})
    others = (service(name, schedule=schedule) for name in ("cron-report", "app-old"))
    workloads = hold(coordinator, service("app"), sync, *others)
    assert run(coordinator, "compose", "down", *selected).exit_code == 0
    assert list(workloads) == remaining


def test_up_of_one_service_restores_its_jobs(coordinator, cluster, compose):
    labels = ["ofelia.enabled=true", "ofelia.job-exec.sync.schedule=@daily", "ofelia.job-exec.sync.command=date"]
    write({name: {"image": "x", "labels": labels} for name in ("app", "other")})
    compose("up", "-d", "app")
    assert {name for _, name in cluster.workloads} == {"app", "app-sync"}


def test_down_v_names_the_copies_of_deleted_volumes(coordinator):
    hold(coordinator, service("db", volumes=MOUNTS))
    volumes = [
        {"namespace": "shop", "name": name, "id": state.lower(), "node_id": "n1", "state": state}
        for name in ("data", "other")
        for state in ("FREE", "COPY")
    ]
    coordinator.answer(rpc_catalog.LIST_VOLUMES, rpc_catalog.LIST_VOLUMES.response(volumes=volumes))
    text = run(coordinator, "compose", "-p", "shop", "down", "-v", "-y").stderr
    assert (text.count("kept a copy"), "`cloudless volume delete shop/data --id copy`" in text) == (1, True)


def test_down_v_does_not_advise_deleting_a_copy_whose_record_was_lost(coordinator):
    hold(coordinator, service("db", volumes=MOUNTS))
    copy = {"namespace": "shop", "name": "data", "id": "only", "node_id": "n1", "state": "COPY"}
    coordinator.answer(rpc_catalog.LIST_VOLUMES, rpc_catalog.LIST_VOLUMES.response(volumes=[copy]))
    text = run(coordinator, "compose", "-p", "shop", "down", "-v", "-y").stderr
    assert ("`cloudless volume adopt shop/data --id only`" in text, "volume delete" in text) == (True, False)


@pytest.mark.parametrize("flags", [("-v",), ("-v", "--purge")])
def test_down_v_keeps_a_folder_and_names_its_path(coordinator, flags):
    name = build_folder_name("data", is_file=False)
    mount = {"name": "c", "persistent": True, "claim": name, "folder": name}
    hold(coordinator, service("db", volumes=[mount]), volumes=[name])
    for _ in range(2):
        assert "kept the data in ./data:" in run(coordinator, "compose", "-p", "shop", "down", *flags).stderr
    assert deleted(coordinator, rpc_catalog.DELETE_VOLUME) == []


def test_removing_one_service_lists_only_its_own_volumes(coordinator):
    write({"db": {"image": "x", "volumes": ["data:/data"]}, "web": {"image": "x"}}, volumes={"data": None})
    hold(coordinator, service("db", volumes=MOUNTS), service("web"), volumes=["data", "old", "dir-old-123456"])
    output = run(coordinator, "compose", "down", "db").stderr
    assert ("kept volume data and" in output, "old" in output) == (True, False)


def test_a_mistyped_project_is_named_with_a_similar_one_and_a_repeated_down_succeeds(coordinator, compose, cluster):
    write({"web": {"image": "x"}})
    compose("up", "-d")
    done = run(coordinator, "compose", "-p", "shopp", "down")
    assert (done.exit_code, list(cluster.workloads)) == (0, [("shop", "web")])
    assert "nothing to remove, because project shopp is not deployed; did you mean shop?" in done.stderr
    compose("down")
    assert "project shop has no services to remove" in compose("down").stderr
