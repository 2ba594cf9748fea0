"""A restore succeeds only if the workloads of the volume start with the restored data."""

from itertools import chain, repeat

import pytest

from cloudless.client.operations.volumes import workload_readiness
from cloudless.client.transport import rpc_catalog as rpc
from tests.unit.cli.volume_backups_fixtures import answer, restoring
from tests.unit.cli.volume_backups_fixtures import coordinator as coordinator
from tests.unit.cli.volume_backups_fixtures import run as run
from tests.waiting import NEVER_S

MOUNTS = [{"persistent": True, "claim": "data"}]
CHECKED = {"volumes": MOUNTS, "readiness_probe": {"kind": "PROBE_KIND_EXEC"}}
READY, STARTING = (1, 0), (0, 0)


def crashed(count):
    return 0, count


def script(coordinator, specs, *rounds):
    """Each round has the ready tasks and the crashes of each workload. The last round repeats."""
    remaining, states = chain(rounds, repeat(rounds[-1])), {}

    def list_workloads(request):
        states.update(zip(specs, next(remaining), strict=True))
        return rpc.LIST_WORKLOADS.response(
            workloads=[
                {"record": {"name": name, "spec": spec}, "summary": {"desired": 1, "ready": states[name][0]}}
                for name, spec in specs.items()
            ]
        )

    def get_rollout(request):
        crashes = states[request.name][1]
        return rpc.GET_ROLLOUT.response(crashes=crashes, crashing="exit code 1" * (crashes >= 3))

    answer(coordinator, rpc.RESTORE_VOLUME_BACKUP, volumes=[restoring()], order="o", warnings=["old password"])
    answer(coordinator, rpc.LIST_VOLUMES, volumes=[restoring("COMPLETED", displaced_id="old")])
    answer(coordinator, rpc.GET_VOLUME, copies=[{"id": "old"}])
    answer(coordinator, rpc.LIST_TASKS)
    answer(coordinator, rpc.GET_WORKLOAD)
    coordinator.answer(rpc.LIST_WORKLOADS, list_workloads)
    coordinator.answer(rpc.GET_ROLLOUT, get_rollout)


def test_a_crash_loop_fails_the_restore(coordinator, run):
    specs = {"db": CHECKED, "web": {"after": [{"workload": "db"}]}}
    script(coordinator, specs, (STARTING, STARTING), (crashed(3), STARTING))
    result = run("backup restore data -y")
    assert result.exit_code == 10
    for text in ("default/db does not start: exit code 1", "the data is in place", "--undo", "old password"):
        assert text in result.stderr


def test_a_workload_that_never_becomes_ready_fails_the_restore(coordinator, run):
    script(coordinator, {"db": CHECKED}, (STARTING,))
    assert run("backup restore data -y --wait-timeout 0.01").exit_code == 3
    assert run("backup restore data -y --no-wait").exit_code == 0


def test_a_database_that_accepts_no_connections_fails_the_restore(coordinator, run, monkeypatch):
    script(coordinator, {"db": {"volumes": MOUNTS}}, (READY,))
    answer(coordinator, rpc.LIST_TASKS, tasks=[{"state": "RUNNING", "observed": {"ready": True}}])
    monkeypatch.setattr(workload_readiness, "is_database_starting", lambda *_: True)
    result = run("backup restore data -y --wait-timeout 0.01")
    assert (result.exit_code, "accepts no connections" in result.stderr) == (3, True)


def test_a_workload_without_a_health_check_is_not_ready_just_before_it_crashes(coordinator, run, monkeypatch):
    monkeypatch.setattr(workload_readiness, "SETTLE_S", NEVER_S)
    script(coordinator, {"db": {"volumes": MOUNTS}}, (READY,), (crashed(1),), (READY,), (crashed(3),))
    assert run("backup restore data -y").exit_code == 10


@pytest.mark.parametrize(("last", "exit_code"), [(READY, 0), (crashed(6), 10)])
def test_a_client_may_crash_until_its_database_is_ready(coordinator, run, last, exit_code):
    rounds = (STARTING, crashed(4)), (READY, crashed(4)), (READY, crashed(5)), (READY, last)
    script(coordinator, {"db": CHECKED, "web": CHECKED}, *rounds)
    assert run("backup restore data -y").exit_code == exit_code
