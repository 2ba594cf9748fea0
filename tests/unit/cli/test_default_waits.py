"""A command waits for its result unless it has `--no-wait`, and its exit code reports that result."""

import pytest

from cloudless.client.operations.network import certificates
from cloudless.client.operations.workloads import wait_causes
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.rpc.rollout_outcome import build_outcome
from tests.unit.cli.command_tree import COMMANDS, MANIFEST, start_coordinator
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.option_effects_fixtures import sent
from tests.unit.cli.rollouts_fixtures import rollout_of
from tests.unit.cli.volume_backups_fixtures import answer

ROLLOUT_COMMANDS = [
    "workload apply -f -",
    "workload scale web 3",
    "workload restart web",
    "workload rollout undo web",
    "workload rollout resume web",
    "workload rollout promote web",
    "secret set key -f -",
    "config set conf -f -",
]


@pytest.fixture
def coordinator():
    coordinator = start_coordinator()
    answer(coordinator, rpc.APPLY_WORKLOAD, results=[{"namespace": "default", "name": "web"}])
    answer(coordinator, rpc.LIST_TASKS)
    answer(coordinator, rpc.FIND_RISKS)
    answer(coordinator, rpc.SET_SECRET, workloads=["web"])
    answer(coordinator, rpc.SET_CONFIG, workloads=["web"])
    yield coordinator
    coordinator.stop()


def invoke(coordinator, line):
    return run(coordinator, *line.split(), stdin=MANIFEST)


def test_only_commands_that_change_nothing_need_the_wait_option():
    options = ((path, option) for path, command in COMMANDS.items() for option in command.params)
    opt_in = {path for path, option in options if option.name == "wait" and option.default is not True}
    assert opt_in == {"cluster join", "workload rollout status"}


@pytest.mark.parametrize("line", ROLLOUT_COMMANDS)
@pytest.mark.parametrize(("phase", "code"), [("COMPLETED", 0), ("FAILED", 10)])
def test_the_exit_code_reports_the_rollout(coordinator, line, phase, code):
    coordinator.answer(rpc.GET_ROLLOUT, rollout_of(phase))
    assert invoke(coordinator, f"{line} --no-wait").exit_code == 0
    assert sent(coordinator, rpc.GET_ROLLOUT) == []
    assert invoke(coordinator, line).exit_code == code


@pytest.mark.parametrize(
    ("line", "phase", "ready", "code"),
    [
        ("workload apply -f -", "AWAITING_PROMOTION", 3, 0),
        ("secret set key -f -", "AWAITING_PROMOTION", 3, 0),
        ("workload scale web 3", "PAUSED", 3, 0),
        ("workload scale web 3", "PAUSED", 2, 3),
        ("workload apply -f -", "PAUSED", 3, 3),
        ("workload rollout promote web", "AWAITING_PROMOTION", 3, 3),
        ("workload wait web", "AWAITING_PROMOTION", 3, 3),
    ],
)
def test_a_held_rollout_is_a_success_only_if_the_request_is_fulfilled(
    coordinator, monkeypatch, line, phase, ready, code
):
    monkeypatch.setattr(wait_causes, "SETTLE_S", 0)
    response = rollout_of(phase, reason="a user must continue", updated=1, ready=ready)
    response.wait.needs_user, response.wait.message = True, "a user must continue"
    response.wait.reason = phase.lower().replace("_", "-")
    response.outcome.CopyFrom(build_outcome(response, "default/web", 2))
    coordinator.answer(rpc.GET_ROLLOUT, response)
    result = invoke(coordinator, line)
    assert (result.exit_code, "a user must continue" in result.stderr) == (code, True)


def test_a_rollback_during_the_wait_for_another_workload_is_a_failure(coordinator):
    answer(coordinator, rpc.SET_SECRET, workloads=["web", "api"])
    state = {"api": rollout_of("PROGRESSING")}

    def get_rollout(request):
        if request.name == "api":
            return state["api"]
        state["api"] = rollout_of("COMPLETED", generation=3, rollback_of=2, reason="it was rolled back")
        return rollout_of("COMPLETED")

    coordinator.answer(rpc.GET_ROLLOUT, get_rollout)
    result = invoke(coordinator, "secret set key -f -")
    assert (result.exit_code, "api: it was rolled back" in result.stderr) == (10, True)


@pytest.mark.parametrize(("state", "code"), [("SUCCEEDED", 0), ("FAILED", 10)])
def test_the_exit_code_reports_the_run(coordinator, state, code):
    answer(coordinator, rpc.START_RUN, number=1)
    answer(coordinator, rpc.LIST_RUNS, runs=[{"number": 1, "state": state}])
    assert invoke(coordinator, "workload run web").exit_code == code


@pytest.mark.parametrize(("remaining", "code"), [(0, 0), (1, 3)])
def test_a_drain_succeeds_only_if_the_node_is_empty(coordinator, remaining, code):
    answer(coordinator, rpc.GET_NODE, node={"tasks_live": remaining})
    assert invoke(coordinator, "node drain h1 --wait-timeout 0").exit_code == code


def test_a_move_that_is_aborted_fails(coordinator):
    answer(coordinator, rpc.GET_VOLUME, volume={"node_id": "h1", "move": {"fault": "the disk is full"}})
    result = invoke(coordinator, "volume move data --to h2")
    assert (result.exit_code, "the disk is full" in result.stderr) == (5, True)


@pytest.mark.parametrize(
    ("last", "code"), [({"state": "VALID"}, 0), ({"state": "FAILING", "problem": "no DNS", "next_try_ms": 1}, 5)]
)
def test_a_renewal_reports_the_new_attempt_instead_of_the_previous_error(coordinator, monkeypatch, last, code):
    monkeypatch.setattr(certificates, "FAILURE_SETTLE_S", 0)
    states = iter([{"state": "FAILING", "problem": "earlier"}, {"state": "RENEWING"}, last])
    response = rpc.LIST_CERTIFICATES.response
    coordinator.answer(rpc.LIST_CERTIFICATES, lambda _: response(certificates=[{"name": "a.test", **next(states)}]))
    result = invoke(coordinator, "certificate renew A.test")
    assert (result.exit_code, "no DNS" in result.stderr) == (code, bool(code))


@pytest.mark.parametrize(("host", "code"), [("a.slow.test", 3), ("a.done.test", 0)])
def test_dns_records_that_are_not_updated_yet_are_no_success(coordinator, host, code):
    zones = [{"name": zone, "names": [{"name": f"a.{zone}"}]} for zone in ("slow.test", "done.test")]
    answer(coordinator, rpc.LIST_DNS_ZONES, zones=[zones[0] | {"updating": True}, zones[1]])
    assert invoke(coordinator, f"dns adopt {host} --wait-timeout 0").exit_code == code
