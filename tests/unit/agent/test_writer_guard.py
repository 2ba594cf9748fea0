"""The agent starts no second database server on a claim, and only warns about other writers."""

import asyncio
from dataclasses import replace

import pytest

from cloudless.agent.tasks.volumes.write_reservations import RESERVATION_S
from cloudless.core.model import RestartCondition, RestartPolicy, TaskState, Volume
from cloudless.core.volumes.write_conflicts import Holder, find_holder
from cloudless.errors import TemporaryError
from tests.harness.fake_executor import FakeMachine
from tests.harness.virtual_time import VirtualClock, eventually, virtually
from tests.unit.agent.writer_guard_fixtures import CLAIM, LONG_S, open_node

SIDECAR = ("stubborn",)


@pytest.mark.parametrize("second", [{"slot": 1}, {"workload": "renamed"}])
@virtually
async def test_a_second_server_is_blocked_until_the_first_has_ended(second):
    async with open_node("PostgreSQL") as node:
        await node.start("first")
        await node.block("second", **second)
        await asyncio.sleep(LONG_S)
        assert node.started == {"first"}
        assert find_holder(node.runner.tasks["second"]) == Holder("pgdata", "pg", 0)
        assert node.runner.tasks["second"].reason_code == "database-in-use/pgdata/0/pg"
        assert "PostgreSQL" in node.message("second")
        assert (node.runner.tasks["second"].restarts, node.message("first")) == (0, "")
        await node.stop("first")
        await eventually(lambda: node.running == {"second"}, within_s=RESERVATION_S + 5)


@virtually
async def test_the_image_identifies_a_server_in_another_repository():
    async with open_node("PostgreSQL") as node:
        await node.start("first", image="postgres:16", command=())
        await node.block("second", workload="renamed", image="postgres-with-extensions:17", command=())
        await node.start("backup", workload="backup", image="backup:17", command=())


@pytest.mark.parametrize(
    ("database", "first", "second", "warns"),
    [
        ("PostgreSQL", CLAIM, {"slot": 1, "mount": replace(CLAIM, shared=True)}, False),
        ("PostgreSQL", CLAIM, {"slot": 1, "mount": replace(CLAIM, read_only=True)}, False),
        ("PostgreSQL", replace(CLAIM, read_only=True), {"slot": 1}, False),
        ("PostgreSQL", replace(CLAIM, sub_path="a"), {"slot": 1, "mount": replace(CLAIM, sub_path="b")}, False),
        ("PostgreSQL", CLAIM, {"workload": "backup", "command": SIDECAR}, True),
        ("SQLite", CLAIM, {"slot": 1}, True),
    ],
)
@virtually
async def test_other_tasks_start_and_get_at_most_a_warning(database, first, second, warns):
    async with open_node(database) as node:
        await node.start("first", mount=first)
        await node.start("second", **second)
        await asyncio.sleep(LONG_S)
        assert (node.running, node.message("first")) == ({"first", "second"}, "")
        assert (
            f"contains database files ({database}) and is also written to by task first" in node.message("second")
        ) == warns
        await node.stop("first")
        await eventually(lambda: not node.message("second"))


@virtually
async def test_a_sidecar_of_a_recognised_server_may_have_replicas():
    async with open_node("PostgreSQL") as node:
        await node.start("backup-0", workload="backup", command=SIDECAR)
        await node.start("server", image="postgres", command=())
        await node.start("backup-1", workload="backup", slot=1, command=SIDECAR)


@pytest.mark.parametrize(("spec", "startup_s"), [({}, 3), ({"image": "postgres", "command": ()}, 25)])
@virtually
async def test_only_one_of_several_replicas_starts_on_a_new_volume(spec, startup_s):
    async with open_node() as node:
        for slot in range(3):
            node.assign(f"t{slot}", slot=slot, **spec)
        await asyncio.sleep(startup_s)
        node.databases = ("PostgreSQL",)
        await asyncio.sleep(LONG_S)
        assert len(node.started) == 1
        assert sum(find_holder(task) is not None for task in node.runner.tasks.values()) == 2


@virtually
async def test_replicas_that_create_no_database_are_delayed_only_once():
    async with open_node() as node:
        for slot in range(5):
            node.assign(f"t{slot}", slot=slot)
        await eventually(lambda: len(node.running) == 5, within_s=7)
        assert not any(task.message for task in node.runner.tasks.values())


@virtually
async def test_the_first_server_keeps_the_volume_through_a_crash_and_an_update():
    async with open_node("PostgreSQL") as node:
        await node.start("first")
        await node.block("second", workload="renamed")
        node.machine.end("first", 1, exit_code=1)
        await eventually(lambda: ("first", 2) in node.machine.attempts, within_s=LONG_S)
        await node.stop("first")
        await asyncio.sleep(RESERVATION_S / 2)
        node.machine.refuse += [TemporaryError("the registry is slow")] * 2
        node.assign("updated", generation=2)
        await asyncio.sleep(LONG_S)
        assert (node.running, node.started) == ({"updated"}, {"updated"})


@virtually
async def test_a_new_workload_starts_immediately_after_the_old_workload_was_stopped():
    async with open_node("PostgreSQL") as node:
        await node.start("first")
        await node.stop("first")
        node.assign("second", workload="renamed")
        await eventually(lambda: node.running == {"second"}, within_s=1)


@pytest.mark.parametrize("reboot", [False, True])
@virtually
async def test_a_blocked_task_stays_blocked_when_the_agent_restarts(reboot):
    async with open_node("PostgreSQL") as node:
        await node.start("first")
        await node.block("second", slot=1)
        node.leave()
        if reboot:
            node.machine = FakeMachine(VirtualClock())
        await node.boot()
        await asyncio.sleep(LONG_S)
        assert (node.running, node.started) == ({"first"}, {"first"})


@pytest.mark.parametrize("reboot", [False, True])
@virtually
async def test_writers_that_already_run_are_restarted_and_updated_with_a_warning(reboot):
    async with open_node() as node:  # an agent of 0.3 finds no database either
        await node.start("a")
        await node.start("b", slot=1)
        node.leave()
        node.databases = ("PostgreSQL",)
        if reboot:
            node.machine = FakeMachine(VirtualClock())
        await node.boot()
        await eventually(lambda: "is also written to by task a" in node.message("b"), within_s=LONG_S)
        node.machine.end("b", node.runner.tasks["b"].attempt, exit_code=1)
        await asyncio.sleep(LONG_S)
        assert node.running == {"a", "b"}
        await node.stop("a")
        await node.start("a2", generation=2)
        await node.stop("b")
        await node.block("scaled-up-again", slot=1)


POSTGRES = {"image": "postgres", "command": ()}


async def upgrade_with_two_writers(node, **options):
    """Start tasks `a` and `b` of generation 2 as an agent of 0.3 does, and restart the agent."""
    await node.start("a", generation=2, **options)
    await node.start("b", generation=2, slot=1, **options)
    node.leave()
    node.databases = ("PostgreSQL",)
    await node.boot()
    await eventually(lambda: "is also written to by task" in node.message("b"), within_s=LONG_S)


@pytest.mark.parametrize(
    "change",
    [
        {"generation": 1},
        {"generation": 3, "command": ("run", "v2")},
        {"generation": 3, "volumes": (CLAIM, Volume(name="cache", mount_path="/cache"))},
    ],
    ids=["rollback", "new command", "new volume"],
)
@virtually
async def test_writers_that_already_run_can_be_changed(change):
    async with open_node() as node:
        await upgrade_with_two_writers(node)
        for slot, task_id in enumerate("ab"):
            await node.stop(task_id)
            await node.start(f"{task_id}2", slot=slot, **change)
        await node.block("third", slot=2, **change)


@virtually
async def test_a_writer_that_already_ran_is_replaced_after_it_has_failed():
    async with open_node() as node:
        await upgrade_with_two_writers(node, restart_policy=RestartPolicy(condition=RestartCondition.NEVER))
        node.machine.end("b", 1, exit_code=1)
        await eventually(lambda: node.runner.tasks["b"].state is TaskState.FAILED)
        await node.start("b2", generation=2, slot=1)


@virtually
async def test_an_update_that_never_ran_can_be_rolled_back_beside_the_other_writer():
    async with open_node() as node:
        await upgrade_with_two_writers(node)
        await node.stop("b")
        node.machine.refuse += [TemporaryError("no such file")]
        node.assign("b2", generation=3, slot=1)
        await eventually(lambda: node.runner.tasks["b2"].state is TaskState.BACKOFF)
        await node.stop("b2")
        await node.start("b3", generation=2, slot=1)


@virtually
async def test_sidecars_that_already_run_cannot_become_two_servers():
    async with open_node() as node:
        await upgrade_with_two_writers(node, command=SIDECAR)
        await node.stop("a")
        await node.start("a2", generation=3, **POSTGRES)
        await node.stop("b")
        await node.block("b2", generation=3, slot=1, **POSTGRES)


@virtually
async def test_an_application_may_have_replicas_while_a_server_uses_a_subdirectory_of_its_claim():
    async with open_node("PostgreSQL") as node:
        await node.start("server", mount=replace(CLAIM, sub_path="pg"), **POSTGRES)
        for slot in range(2):
            await node.start(f"app-{slot}", workload="app", slot=slot, command=SIDECAR)


@virtually
async def test_a_known_server_is_blocked_even_if_the_agent_cannot_read_the_data():
    async with open_node() as node:
        node.is_restricted = True
        await node.start("first", **POSTGRES)
        await node.block("second", slot=1, **POSTGRES)
        for slot in range(2):
            await node.start(f"app-{slot}", workload="app", slot=slot, command=SIDECAR)
        await asyncio.sleep(LONG_S)
        assert node.running == {"first", "app-0", "app-1"}
