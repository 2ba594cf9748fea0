"""The RPCs that start and list runs."""

from types import SimpleNamespace

import pytest

from cloudless.coordinator.api.runs import RunHandlers
from cloudless.core.identity.authorization import Caller
from cloudless.core.model import Role
from cloudless.errors import Denied, InvalidSpec, NotFound
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.run_pb2 import ListRunsRequest, StartRunRequest
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.privileges_fixtures import BOUND, CONTEXT, be, serving
from tests.unit.coordinator.api.scheduler_fixtures import build_access


def build_handlers(coordinator):
    return RunHandlers(SimpleNamespace(access=build_access(coordinator.cluster)))


@virtually
async def test_a_repeated_request_adds_one_run_whose_passwords_viewers_cannot_see():
    async with serving("0.15") as coordinator:
        await coordinator.apply()
        handlers = build_handlers(coordinator)
        request = StartRunRequest(options=WriteOptions(request_id="once"), name="web", args=["--password=hunter2"])
        assert [(await handlers.StartRun(request, CONTEXT)).number for _ in range(2)] == [1, 1]
        be(Caller("eve", Role.VIEWER, ()))
        (run,) = (await handlers.ListRuns(ListRunsRequest(name="web"), CONTEXT)).runs
        assert (run.trigger, run.state, "hunter2" in run.args[0]) == ("MANUAL", "PENDING", False)


@virtually
async def test_invalid_and_unauthorized_requests_are_rejected():
    async with serving("0.15") as coordinator:
        await coordinator.apply(security={"runAsUser": 0})
        handlers = build_handlers(coordinator)
        with pytest.raises(NotFound):
            await handlers.StartRun(StartRunRequest(name="other"), CONTEXT)
        with pytest.raises(InvalidSpec):
            await handlers.StartRun(StartRunRequest(name="web", args=["x" * 5_000]), CONTEXT)
        be(BOUND)
        with pytest.raises(Denied, match="runAsUser"):
            await handlers.StartRun(StartRunRequest(name="web", args=["id"]), CONTEXT)
        assert (await handlers.StartRun(StartRunRequest(name="web"), CONTEXT)).number == 1
