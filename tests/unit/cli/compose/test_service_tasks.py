"""The commands that inspect, signal, stop and remove the tasks of services."""

import copy
import json

import pytest
import yaml

from cloudless.client.compose.service_tasks.copy_selection import parse_arguments
from cloudless.client.transport import rpc_catalog
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.core.compose.names import PART_LENGTH_MAX, STOPPED_ANNOTATION, to_hashed_name
from cloudless.errors import AgentUnreachable, UserError
from tests.unit.cli.compose.projects import asked, service, write
from tests.unit.cli.compose.service_tasks_fixtures import deploy as deploy
from tests.unit.cli.compose.service_tasks_fixtures import task

WRITES = (rpc.SET_TASK_STOP_TIMEOUT.request, rpc.DELETE_WORKLOAD.request, rpc.APPLY_WORKLOAD.request)


def stopped(name, **spec):
    workload = service(name, **spec)
    workload.record.annotations[STOPPED_ANNOTATION] = "1"
    return workload


@pytest.fixture
def shop(deploy):
    web = service("web", image="registry.example:5000/web", after=[{"workload": "db"}])
    tasks = [task("web", image=web.record.spec.image), task("db", image="postgres:16")]
    return deploy([service("db", image="postgres:16"), web, stopped("job", image="busybox@sha256:1")], tasks)


def list_writes(coordinator):
    return [
        (request.task_id, request.timeout_s) if isinstance(request, WRITES[0]) else type(request).__name__
        for request in coordinator.requests
        if isinstance(request, WRITES) and not getattr(request, "dry_run", False)
    ]


@pytest.mark.parametrize(
    ("words", "timeout_s", "change"),
    [("stop -t 30", 30, "Apply"), ("stop -t 5s", 5, "Apply"), ("down -t 0 web db", 0, "Delete")],
)
def test_the_stop_timeout_is_sent_directly_before_each_stop(compose, coordinator, shop, words, timeout_s, change):
    coordinator.answer(rpc.SET_TASK_STOP_TIMEOUT, rpc.SET_TASK_STOP_TIMEOUT.response())
    compose(*words.split())
    request = f"{change}WorkloadRequest"
    assert list_writes(coordinator) == [("web-0", timeout_s), request, ("db-0", timeout_s), request]


@pytest.mark.parametrize("command", ["stop", "down"])
def test_the_long_timeout_option_extends_but_never_shortens_a_grace_period(compose, coordinator, deploy, command):
    coordinator.answer(rpc.SET_TASK_STOP_TIMEOUT, rpc.SET_TASK_STOP_TIMEOUT.response())
    tasks = [task("db", stop_grace_s=10), task("db", 1, "STOPPING", stop_grace_s=10), task("web", stop_grace_s=300)]
    deploy([service("db"), service("web")], tasks)
    compose(command, "--timeout", "120")
    assert [write for write in list_writes(coordinator) if isinstance(write, tuple)] == [("db-0", 120)]


def test_an_unreachable_agent_does_not_fail_the_long_timeout_option(compose, coordinator, shop, monkeypatch):
    monkeypatch.setattr(AgentUnreachable, "retryable", False)  # The client would retry for the whole timeout.
    coordinator.answer(rpc_catalog.SET_TASK_STOP_TIMEOUT, AgentUnreachable("no connection"))
    assert "container db-0 keeps its `stop_grace_period`" in compose("down", "--timeout", "120").stderr
    assert not shop


@pytest.mark.parametrize("words", ["kill", "kill -s 9"])
def test_kill_stops_all_services_together_without_a_grace_period(compose, coordinator, shop, words):
    coordinator.answer(rpc.SET_TASK_STOP_TIMEOUT, rpc.SET_TASK_STOP_TIMEOUT.response())
    assert compose(*words.split()).stdout == "service/db killed\nservice/web killed\n"
    assert list_writes(coordinator) == [("db-0", 0), ("web-0", 0), "ApplyWorkloadRequest", "ApplyWorkloadRequest"]


def test_stop_without_a_timeout_needs_no_new_rpc(compose, coordinator, shop):
    compose("stop")
    assert list_writes(coordinator) == ["ApplyWorkloadRequest"] * 2


def test_another_signal_is_sent_without_stopping_the_service(compose, coordinator, shop):
    coordinator.answer(rpc.SIGNAL_TASK, rpc.SIGNAL_TASK.response())
    assert compose("kill", "-s", "hup", "web").stdout == "service/web received signal SIGHUP\n"
    assert [(request.task_id, request.signal) for request in asked(coordinator, rpc.SIGNAL_TASK)] == [
        ("web-0", "SIGHUP")
    ]
    assert list_writes(coordinator) == []
    assert compose("kill", "job").stderr.endswith("\nno service is running\n")


def test_a_signal_that_cannot_reach_a_task_is_an_error(compose, deploy):
    deploy([service("web")], [task("web", state="UNKNOWN")])
    assert "but not to container web-0" in compose("kill", "-s", "HUP", code=3).stderr


def test_rm_asks_and_removes_only_stopped_services(compose, shop, monkeypatch):
    assert "add --force" in compose("rm", stdin="y\n", code=5).stderr
    monkeypatch.setattr("cloudless.cli.options.confirmation.is_interactive", lambda: True)
    assert "Remove service job?" in compose("rm", stdin="n\n", code=130).stderr
    assert "no service is stopped" in compose("rm", "-f", "web").stderr
    assert compose("rm", stdin="y\n").stdout.endswith("service/job removed\n")
    assert list(shop) == ["db", "web"]
    compose("rm", "-sf", "web")
    assert list(shop) == ["db"]


def test_rm_keeps_the_dependencies_of_a_remaining_service_unless_they_are_named(compose, deploy):
    jobs = [stopped("init"), stopped("migrate", after=[{"workload": "init"}]), stopped("report")]
    existing = deploy([*jobs, service("web", after=[{"workload": "migrate"}])], [task("web")])
    assert "kept service migrate" in compose("rm", "-f").stderr
    assert list(existing) == ["init", "migrate", "web"]
    assert compose("rm", "-f").stdout == ""
    compose("rm", "-f", "migrate")
    assert list(existing) == ["init", "web"]


def test_rm_deletes_anonymous_volumes_on_request_but_never_named_volumes(compose, coordinator, deploy):
    anonymous = to_hashed_name("/cache", PART_LENGTH_MAX)
    mounts = [
        {"name": anonymous, "mount_path": "/cache", "persistent": True},
        {"name": "deliberate", "mount_path": "/state", "persistent": True},
        {"name": to_hashed_name("/data", PART_LENGTH_MAX), "mount_path": "/data", "persistent": True, "claim": "data"},
    ]
    for flags, deleted in (("-f", []), ("-fv", [f"db.{anonymous}.0"])):
        deploy([stopped("db", volumes=mounts)], [], volumes=["data", f"db.{anonymous}.0", "db.deliberate.0"])
        compose("rm", flags)
        assert [request.name for request in asked(coordinator, rpc.DELETE_VOLUME)] == deleted


def test_top_has_the_columns_of_docker_compose(compose, coordinator, shop):
    table = {"titles": ["UID", "CMD", "PID"], "processes": [{"values": ["root", "sleep 9", "7"]}]}
    coordinator.answer(rpc.LIST_TASK_PROCESSES, rpc.LIST_TASK_PROCESSES.response(**table))
    assert [line.split() for line in compose("top", "web").stdout.splitlines()] == [
        ["SERVICE", "#", "UID", "PID", "CMD"],
        ["web", "1", "root", "7", "sleep", "9"],
    ]


def test_top_fails_if_the_node_of_a_task_is_unavailable(compose, deploy):
    deploy([service("web")], [task("web", state="UNKNOWN")])
    done = compose("top", code=3)
    assert "cannot list the processes of container web-0" in done.stderr
    assert "no service is running" not in done.output


def test_images_lists_running_containers_and_stopped_services(compose, coordinator, shop):
    coordinator.answer(rpc.GET_TASK_IMAGE, rpc.GET_TASK_IMAGE.response(image_id="sha256:abc", size_bytes=5))
    rows = json.loads(compose("images", "--format", "json").stdout)
    assert [(row["ContainerName"], row["Repository"], row["Tag"], row["ID"]) for row in rows] == [
        ("db-0", "postgres", "16", "sha256:abc"),
        ("", "busybox", "<none>", ""),
        ("web-0", "registry.example:5000/web", "latest", "sha256:abc"),
    ]
    assert compose("images", "-q").stdout == "abc\n"


def test_port_prints_a_published_port_or_a_host_port(compose, deploy):
    ports = [
        {"name": "http", "container_port": 80},
        {"name": "dns", "container_port": 53, "host_port": 5353, "protocol": "PORT_PROTOCOL_UDP"},
        {"name": "admin", "container_port": 81},
        {"name": "private", "container_port": 82},
    ]
    published = [
        {"name": "http", "published": 8000},
        {"name": "admin", "published": 81, "published_address": "127.0.0.1"},
    ]
    deploy([service("web", service={"ports": published})], [task("web", ports=ports)])
    assert compose("port", "web", "80").stdout == "192.0.2.1:8000\n"
    assert compose("port", "web", "81").stdout == "127.0.0.1:81\n"
    assert compose("port", "--protocol", "udp", "web", "53").stdout == "192.0.2.1:5353\n"
    assert compose("port", "web", "53/udp").stdout == "192.0.2.1:5353\n"
    assert "such as 80 or 53/udp" in compose("port", "web", "80/http", code=2).stderr
    assert "80/tcp, 53/udp, 81/tcp" in compose("port", "web", "82", code=4).stderr
    assert "no running container with index 2" in compose("port", "--index", "2", "web", "80", code=4).stderr


def test_port_explains_why_a_sidecar_or_an_internal_service_publishes_nothing(compose, deploy):
    sidecar = service("client", container={"sidecar_of": {"workload": "vpn", "network": True}})
    deploy([service("vpn"), sidecar, service("db", container={"internal_only": True})], [task("client"), task("db")])
    assert "run `cloudless compose port vpn 81/tcp`" in compose("port", "client", "81", code=4).stderr
    assert "all networks of the service are internal" in compose("port", "db", "81", code=4).stderr


def test_stats_reports_percentages_as_docker_does(compose, coordinator, shop):
    usage = {"cpu_millicores": 1500, "memory_bytes": 16 << 20}
    entries = [
        {"task_id": f"{name}-0", "workload": name, "usage": usage, "memory_limit_mb": 64} for name in ("web", "x")
    ]
    coordinator.answer(rpc.READ_TASK_USAGE, rpc.READ_TASK_USAGE.response(tasks=entries))
    rows = map(json.loads, compose("stats", "--no-stream", "--all", "--format", "json").stdout.splitlines())
    assert [(row["Name"], row["CPUPerc"], row["MemPerc"]) for row in rows] == [
        ("db", "-", "-"),
        ("job", "-", "-"),
        ("web-0", "150.00%", "25.00%"),
    ]


def usage_response(**cpu_by_service):
    usages = {name: {"cpu_millicores": cpu, "memory_bytes": cpu} for name, cpu in cpu_by_service.items()}
    entries = [{"task_id": f"{name}-0", "workload": name, "node_id": "n1", "usage": usages[name]} for name in usages]
    return rpc.READ_TASK_USAGE.response(tasks=entries)


def test_a_single_stats_sample_combines_the_responses_of_slow_nodes(compose, coordinator, shop):
    responses = iter([usage_response(db=-1, web=-1), usage_response(db=10, web=-1), usage_response(db=-1, web=20)])
    coordinator.answer(rpc.READ_TASK_USAGE, lambda _: next(responses))
    done = compose("stats", "--no-stream", "--format", "json")
    assert [json.loads(line)["CPUPerc"] for line in done.stdout.splitlines()] == ["1.00%", "2.00%"]
    assert done.stderr == ""


def test_a_single_stats_sample_fails_only_if_a_running_task_has_no_values(compose, coordinator, deploy):
    deploy([service("db"), service("web")], [task("db", state="STARTING"), task("web")])
    coordinator.answer(rpc.READ_TASK_USAGE, usage_response(db=-1, web=-1))
    assert "cannot measure container web-0 because node n1" in compose("stats", "--no-stream", code=3).stderr
    compose("stats", "--no-stream", "db")


def test_cp_needs_exactly_one_service():
    assert parse_arguments("./a:b", "web:/c:d") == ("web", "/c:d", "./a:b", True)
    assert parse_arguments("web:a", "-") == ("web", "a", "-", False)
    for arguments in (("a", "b"), ("web:a", "db:b"), ("web:", "b")):
        with pytest.raises(UserError):
            parse_arguments(*arguments)


def test_cp_does_not_send_standard_input_to_only_one_of_several_replicas(compose, deploy):
    deploy([service("web")], [task("web"), task("web", 1)])
    assert "select a replica with --index" in compose("cp", "-", "web:/tmp", code=5).stderr


@pytest.mark.parametrize("value", ["never", "missing"])
def test_the_pull_option_does_not_change_the_task_template(compose, cluster, value):
    write({"web": {"image": "nginx"}})
    compose("up", "-d")
    before = copy.deepcopy(cluster.workloads["shop", "web"]["spec"])
    compose("up", "-d", "--pull", value)
    assert cluster.workloads["shop", "web"]["spec"] == before


def test_a_service_in_a_placement_group_is_pulled_on_every_node(compose, coordinator, cluster):
    write({"web": {"image": "nginx", "x-cloudless": {"placement": {"group": "pair"}}}})
    coordinator.answer(rpc.GET_ROLLOUT, rpc.GET_ROLLOUT.response())
    coordinator.answer(rpc.LIST_TASKS, rpc.LIST_TASKS.response(tasks=[task("web", state="COMPLETED")]))
    compose("pull")
    spec = yaml.safe_load(asked(coordinator, rpc.APPLY_WORKLOAD)[0].manifest)["spec"]
    assert (spec["mode"], spec["placement"]) == ("PER_NODE", {})
