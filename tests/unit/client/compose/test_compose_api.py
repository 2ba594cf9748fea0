"""The public API for Compose projects, which reports progress as events and never prompts."""

import os
import threading

import pytest

import cloudless
from cloudless.client.transport import rpc_catalog
from cloudless.core.compose.names import STOPPED_ANNOTATION
from cloudless.errors import AgentUnreachable, Conflict, InvalidSpec, NotFound, UserError
from cloudless.rpc.v1 import workload_pb2
from tests.unit.cli.compose.conftest import cluster, coordinator, folder  # noqa: F401
from tests.unit.cli.compose.projects import has_written, hold, service, specs, write
from tests.unit.cli.compose.releases_fixtures import HISTORY, answer_rollback, list_committed
from tests.unit.cli.conftest import _disable_attempt_timeout, attempts_time_out  # noqa: F401
from tests.waiting import NEVER_S

DB = {"image": "x", "volumes": ["data:/data"]}


@pytest.fixture
def fake(request):
    """The fake coordinator and the state that it stores."""
    return request.getfixturevalue("coordinator"), request.getfixturevalue("cluster")


@pytest.fixture
def messages():
    return []


@pytest.fixture
def compose(fake, messages, capfd):
    def record(event):
        messages.append(event.message)

    with cloudless.connect(coordinators=fake[0].address, timeout=NEVER_S, on_progress=record) as connection:
        yield connection.compose
    assert capfd.readouterr() == ("", "")


@pytest.fixture
def install_docker(tmp_path):
    """Install a `docker` whose `build` command runs the given shell script, and that has no images or containers."""

    def install(build_script):
        script = f'#!/bin/sh\n[ "$1" = build ] || exit 1\n{build_script}\n'
        (tmp_path / "bin/docker").write_text(script)
        (tmp_path / "bin/docker").chmod(0o755)

    return install


def test_a_project_is_deployed_listed_and_removed(compose, fake, messages, tmp_path):
    _, state = fake
    write({"Web": {"image": "web:${TAG}", "depends_on": ["db"]}, "db": DB}, volumes={"data": None})
    compose.up(variables={"TAG": "1"})
    os.chdir(tmp_path)
    _, web = compose.up(tmp_path / "shop/compose.yaml", variables={"TAG": "2"})
    assert (web.service, web.namespace, web.workload, web.action) == ("Web", "shop", "web", "changed")
    assert state.workloads["shop", "web"]["spec"]["image"] == "web:2"
    assert [(project.name, project.services, project.deployed_by) for project in compose.list()] == [("shop", 2, "ann")]
    assert [(service.name, service.workload) for service in compose.ps("shop")] == [("db", "db"), ("Web", "web")]
    compose.down("shop")
    assert (state.workloads, state.volume_names()) == ({}, ["data"])
    assert messages[-1].startswith("kept volume data and its data")
    with pytest.raises(NotFound, match="project shop is not deployed"):
        compose.ps("shop")
    with pytest.raises(NotFound, match="cannot copy service db") as caught:
        compose.exec("shop", "db", ["true"], at=60)
    assert "`cloudless backup list -n shop`" in caught.value.hint
    compose.down("shop", volumes=True)
    assert state.volume_names() == []


async def test_the_asyncio_variant_deploys_to_the_namespace_of_the_connection(fake):
    write({"web": {"image": "x"}})
    async with cloudless.connect_async(coordinators=fake[0].address, namespace="test", timeout=NEVER_S) as connection:
        await connection.compose.up()
        assert [service.namespace for service in await connection.compose.ps("shop")] == ["test"]


def test_a_plan_lists_the_steps_and_writes_nothing(compose, fake):
    def plan(request):
        plans = [{"namespace": "shop", "name": name, "action": "created"} for name in specs(request.manifest)]
        return workload_pb2.PlanWorkloadResponse(workloads=plans)

    fake[0].answer(rpc_catalog.PLAN_WORKLOAD, plan)
    write({"web": {"build": "."}})
    result = compose.plan()
    assert [(change.service, change.action) for change in result.changes] == [("web", "created")]
    assert (result.steps, result.has_changes, has_written(fake[0])) == (("image shop-web would be built",), True, False)


def test_a_plan_lists_the_console_edits_that_would_be_overwritten(compose, fake):
    plan = {"namespace": "shop", "name": "web", "action": "changed", "overwritten_edits": [{"field": "image"}]}
    fake[0].answer(rpc_catalog.PLAN_WORKLOAD, workload_pb2.PlanWorkloadResponse(workloads=[plan]))
    write({"web": {"image": "x"}})
    assert compose.plan().changes[0].overwritten_edits == ("image",)


def test_a_secret_is_replaced_only_if_that_is_accepted(compose, fake):
    write({"web": {"image": "x", "secrets": ["key"]}}, secrets={"key": {"environment": "KEY"}})
    compose.up(variables={"KEY": "production"})
    with pytest.raises(Conflict, match="secret key differs") as caught:
        compose.up(variables={"KEY": "development"}, assume_yes=True)
    assert "accept=['secret']" in caught.value.hint
    assert fake[1].secrets["shop", "key"] == [b"production"]
    compose.up(variables={"KEY": "development"}, accept=["secret"])
    assert fake[1].secrets["shop", "key"] == [b"production", b"development"]


def test_a_service_starts_without_its_data_only_if_that_is_accepted(compose, fake, messages):
    fake[1].add_volume("old")
    write({"db": DB}, volumes={"data": {"name": "custom"}})
    with pytest.raises(Conflict, match="volume custom would start empty") as caught:
        compose.up()
    assert ("detached-data" in caught.value.hint, has_written(fake[0])) == (True, False)
    compose.up(accept=["detached-data"])
    assert any(message.startswith("volume custom would start empty") for message in messages)


def test_build_output_becomes_events_and_appears_in_the_error(compose, messages, install_docker):
    install_docker('read -r line; echo "$line"; echo "no space left" >&2; exit 1')
    write({"web": {"build": {"dockerfile_inline": "FROM scratch\n"}}})
    with pytest.raises(UserError, match="build of web failed with this output:\nFROM scratch\nno space left"):
        compose.up()
    assert messages[-3:] == ["building web", "FROM scratch", "no space left"]


def test_closing_the_connection_stops_a_build(fake, install_docker):
    def close_during_build(event):
        if event.message == "started":
            connection.close()

    install_docker('[ "$2" = --help ] && exit; echo started; exec /bin/sleep 9999')
    write({"web": {"build": "."}})
    connection = cloudless.connect(coordinators=fake[0].address, timeout=NEVER_S, on_progress=close_during_build)
    with pytest.raises(UserError, match="closed during the operation"):
        connection.compose.up()


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda compose: compose.down(""), "name: must not be empty"),
        (lambda compose: compose.down("shop", services="web"), "services: must be a list"),
        (lambda compose: compose.up("-"), "only the CLI can read standard input"),
    ],
)
def test_invalid_arguments_change_nothing(compose, fake, call, message):
    write({"web": {"image": "x"}})
    with pytest.raises(InvalidSpec, match=message):
        call(compose)
    assert not has_written(fake[0])


def build_chunk(task_id, data, stream="stdout"):
    return workload_pb2.ReadLogsResponse(task_id=task_id, stream=stream, data=data)


def test_missing_output_is_raised_after_all_other_lines(compose, fake):
    write({"db": {"image": "x"}, "web": {"image": "x"}})
    compose.up()
    chunks = {"db": [build_chunk("a", b"the node is offline", "error")], "web": [build_chunk("b", b"one\ntwo")]}
    fake[0].answer(rpc_catalog.READ_LOGS, lambda request: chunks[request.workload])
    lines = compose.logs("shop")
    assert [(line.service, str(line)) for line in (next(lines), next(lines))] == [("web", "one"), ("web", "two")]
    with pytest.raises(AgentUnreachable):
        next(lines)


def test_closing_followed_logs_ends_the_threads_of_idle_and_busy_services(compose, fake):
    def read(request):
        yield from [build_chunk(request.workload, b"line\n")] * (1000 if request.workload == "busy" else 1)
        test_ended.wait()

    test_ended = threading.Event()
    write({"idle": {"image": "x"}, "busy": {"image": "x"}})
    compose.up()
    fake[0].answer(rpc_catalog.READ_LOGS, read)
    try:
        with compose.logs("shop", follow=True) as lines:
            assert next(lines).text == "line"
            threads = [thread for thread in threading.enumerate() if thread.name == "logs"]
        for thread in threads:
            thread.join(NEVER_S)
        assert [thread.is_alive() for thread in threads] == [False, False]
    finally:
        test_ended.set()


def test_history_returns_the_releases_newest_first(fake, compose):
    fake[0].answer(rpc_catalog.LIST_RELEASES, HISTORY)
    assert [(r.number, r.status, r.created_by, r.changes) for r in compose.history("shop")] == [
        (2, "FAILED", "ann", {"web": "changed"}),
        (1, "HEALTHY", None, {}),
    ]


def test_a_rollback_to_a_different_volume_must_be_accepted(fake, compose):
    changes = [{"service": "db", "action": "changed"}]
    stopped = service("db")
    stopped.record.annotations[STOPPED_ANNOTATION] = "1"
    hold(fake[0], stopped)
    answer_rollback(fake[0], changes=changes, volume_changes=["service db would use volume old"])
    with pytest.raises(Conflict, match="would use volume old"):
        compose.rollback("shop", assume_yes=True)
    assert not list_committed(fake[0])
    result = compose.rollback("shop", accept=["empty-volume"])
    assert (result.restored, result.release, result.changes) == (1, 3, {"db": "changed"})


def test_a_rollback_with_data_needs_no_further_confirmation(fake, compose):
    data = {"order": "o", "volumes": ["data"], "captured_at_ms": 1000, "reverted_s": 90}
    restore, history = rpc_catalog.RESTORE_RELEASE_WITH_DATA, rpc_catalog.LIST_RELEASES
    fake[0].answer(restore, restore.response(restored_number=1, replaced_number=2, number=3, data=data))
    fake[0].answer(history, history.response(data_rollback={"order": "o", "phase": "DATA_ROLLBACK_PHASE_COMPLETED"}))
    result = compose.rollback("shop", with_data=True)
    assert (result.replaced, result.volumes, result.data_time.timestamp(), result.reverted_seconds) == (
        2,
        ("data",),
        1,
        90,
    )


@pytest.mark.parametrize("method", ["plan", "up"])
def test_a_variable_that_is_not_a_string_is_named(compose, method):
    write({"web": {"image": "web:${VERSION}"}})
    with pytest.raises(InvalidSpec, match=r"variables\['VERSION'\].*must be a string, not int"):
        getattr(compose, method)(variables={"VERSION": 1})
