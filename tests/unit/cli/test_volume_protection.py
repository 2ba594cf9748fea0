"""The commands for protected volumes, against a scripted coordinator."""

import json

import pytest
from click.testing import CliRunner

from cloudless.cli.main import cli
from cloudless.client.operations.volumes import volume_protection
from cloudless.client.transport import rpc_catalog as rpc
from tests.unit.cli.command_tree import start_coordinator
from tests.unit.cli.option_effects_fixtures import sent
from tests.unit.cli.volume_backups_fixtures import answer
from tests.unit.cli.volume_protection_fixtures import AUTO, build_volume

FAILOVER = {"from_node_id": "h1", "to_node_id": "h2", "captured_at_ms": 60_000}


@pytest.fixture
def coordinator():
    coordinator = start_coordinator()
    yield coordinator
    coordinator.stop()


def run(coordinator, line, stdin=None):
    return CliRunner().invoke(cli, ["-c", coordinator.address, "volume", *line.split()], input=stdin)


def test_protect_prints_the_guarantees_and_reports_success_only_with_a_standby(coordinator, monkeypatch):
    answer(
        coordinator,
        rpc.PROTECT_VOLUME,
        volumes=[build_volume("PREPARING")],
        settings=AUTO,
        downtime_s=35,
        max_loss_s=84,
    )
    answer(coordinator, rpc.LIST_VOLUMES, volumes=[build_volume()])
    output = run(coordinator, "protect data --failover auto --interval 1m --no-wait").stdout
    for text in ("About 35 s", "worst case is 84 s", "majority of the coordinators for 15 s", "is getting a standby"):
        assert text in output
    (request,) = sent(coordinator, rpc.PROTECT_VOLUME)
    assert (request.interval_s, request.HasField("max_lag_s")) == (60, False)
    document = json.loads(run(coordinator, "protect data -o json").stdout)
    assert (document["maxLossS"], document["volumes"][0]["standby"]["state"]) == (84, "READY")
    monkeypatch.setattr(volume_protection, "ERROR_TOLERANCE_S", 0)
    answer(coordinator, rpc.LIST_VOLUMES, volumes=[build_volume("BROKEN", "the pool is full")])
    assert "is not ready: the pool is full" in run(coordinator, "protect data --wait").stderr


def test_list_and_get_show_the_standby(coordinator):
    answer(coordinator, rpc.LIST_VOLUMES, volumes=[build_volume()])
    assert run(coordinator, "list").stdout.endswith("  on h2, 4s behind\n")
    answer(coordinator, rpc.GET_VOLUME, volume=build_volume("BROKEN", "the pool is full", failovers=[FAILOVER]))
    output = run(coordinator, "get data").stdout
    for text in ("BROKEN, on h2", "the pool is full", "from node h1 to node h2"):
        assert text in output


@pytest.mark.parametrize("is_unfenced", [True, False])
def test_failover_states_the_loss_and_confirms_only_what_it_asked(coordinator, monkeypatch, is_unfenced):
    monkeypatch.setattr("cloudless.cli.options.confirmation.is_interactive", lambda: True)
    answer(coordinator, rpc.FAIL_OVER_VOLUME, volumes=[build_volume()], needs_confirmation=is_unfenced, **FAILOVER)
    prompt = run(coordinator, "failover data", "n\n").stderr
    assert "as of 1970-01-01 00:01:00 UTC" in prompt
    assert ("powered off" in prompt) == is_unfenced
    assert run(coordinator, "failover data --no-wait", "y\n").stdout.endswith("is failing over to node h2\n")
    (request,) = (request for request in sent(coordinator, rpc.FAIL_OVER_VOLUME) if not request.dry_run)
    assert request.host_is_off == is_unfenced


@pytest.mark.parametrize(
    ("is_unfenced", "options", "confirmations"),
    [
        (True, "--yes", []),
        (True, "--host-is-off", []),
        (True, "--yes --host-is-off", [True]),
        (False, "--yes", [False]),
        (True, "--yes --request-id r1", [False]),  # The coordinator rejects this request.
    ],
)
def test_yes_does_not_confirm_that_the_old_host_is_off(coordinator, is_unfenced, options, confirmations):
    answer(coordinator, rpc.FAIL_OVER_VOLUME, volumes=[build_volume()], needs_confirmation=is_unfenced, **FAILOVER)
    result = run(coordinator, f"failover data --no-wait {options}")
    requests = sent(coordinator, rpc.FAIL_OVER_VOLUME)
    assert [request.host_is_off for request in requests if not request.dry_run] == confirmations
    assert result.exit_code == (0 if confirmations else 5)
    assert ("add --host-is-off" in result.stderr) == (is_unfenced and options == "--yes")


@pytest.mark.parametrize("phase", ["COMPLETED", "FAILED"])
def test_failover_waits_for_its_result(coordinator, phase):
    answer(coordinator, rpc.FAIL_OVER_VOLUME, order="o", **FAILOVER)
    answer(
        coordinator, rpc.LIST_VOLUMES, volumes=[build_volume(switch={"order": "o", "phase": f"SWITCH_PHASE_{phase}"})]
    )
    assert (run(coordinator, "failover data -y").exit_code == 0) == (phase == "COMPLETED")


def test_unprotect_asks_first(coordinator):
    answer(coordinator, rpc.UNPROTECT_VOLUME, volumes=[build_volume()])
    run(coordinator, "unprotect data", "n\n")
    assert [request.dry_run for request in sent(coordinator, rpc.UNPROTECT_VOLUME)] == [True]
    assert run(coordinator, "unprotect data -y").stdout == "volume/data no longer has a standby\n"


@pytest.mark.extended
@pytest.mark.parametrize(
    ("state", "restarts", "waits"), [("STARTING", 0, True), ("STARTING", 1, False), ("RUNNING", 0, False)]
)
def test_protect_waits_for_the_first_start_of_a_restarted_task(coordinator, state, restarts, waits):
    answer(coordinator, rpc.PROTECT_VOLUME, volumes=[build_volume()], settings=AUTO)
    answer(coordinator, rpc.LIST_VOLUMES, volumes=[build_volume(task_ids=["db.0"])])
    answer(coordinator, rpc.GET_TASK, task={"observed": {"state": f"TASK_STATE_{state}", "restarts": restarts}})
    result = run(coordinator, "protect data --wait --wait-timeout 1")
    assert ("waiting for container db.0 to start" in result.stderr, result.exit_code != 0) == (waits, waits)
