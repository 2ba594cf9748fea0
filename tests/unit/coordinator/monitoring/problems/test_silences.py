"""The RPCs that silence problems."""

from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from cloudless import __version__
from cloudless.cli.output.problem_views import format_unmatched_silences
from cloudless.coordinator.api.cluster.status import ClusterHandlers
from cloudless.coordinator.api.monitoring.silences import SilenceHandlers
from cloudless.coordinator.identity.caller import AuthenticatedCaller, set_current_caller
from cloudless.core import keys
from cloudless.core.identity.authorization import Caller
from cloudless.core.model import NodeSpec, Role, Silence, SilenceList
from cloudless.core.monitoring.problem_groups.arrangement import arrange_problems
from cloudless.core.monitoring.problem_groups.silences import read_silences
from cloudless.errors import Denied, InvalidSpec, NotFound
from cloudless.rpc.v1.cluster_pb2 import GetStatusRequest
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.cluster_fixtures import MEMBERS, PEERS, QUOTA
from tests.unit.coordinator.api.notifications_fixtures import serving_api
from tests.unit.coordinator.leading import CLOCK
from tests.unit.core.monitoring.notifications.planner_fixtures import CRASH, FAILING, OFFLINE


@asynccontextmanager
async def silencing(folder):
    async with serving_api(folder) as api:
        api.list_visible = lambda *_: arrange_problems(api.service.view, [OFFLINE, CRASH, FAILING], CLOCK.wall_ms())
        api.handlers = SilenceHandlers(SimpleNamespace(access=api.service.access, problems=api))
        yield api


async def silence(api, **fields):
    return await api.call("SilenceProblem", **{"problem_id": CRASH.id, "duration_s": 60, "reason": "known", **fields})


@virtually
async def test_a_restricted_operator_changes_only_the_silences_of_their_namespaces(tmp_path):
    async with silencing(tmp_path) as api:
        set_current_caller(AuthenticatedCaller(Caller("ann", Role.OPERATOR, ("shop",)), None))
        for problem_id in (OFFLINE.id, "node-offline/shop", "maintenance/shop", "run-failed/blog/job"):
            for method in ("SilenceProblem", "UnsilenceProblem"):
                with pytest.raises(Denied):
                    await api.call(method, problem_id=problem_id)
        for _ in range(2):
            await silence(api, options={"request_id": "a" * 32})
        assert [problem.silence_reason for problem in api.list_visible()] == ["", "known", "known"]
        await api.call("UnsilenceProblem", problem_id=FAILING.id)
        assert not any(problem.silenced_until_ms for problem in api.list_visible())
        events = [event for event in api.service.view.events.values() if event.subject == "namespace/shop"]
        assert sorted(event.kind for event in events if "ann" in event.actor) == [
            "ProblemSilenced",
            "ProblemUnsilenced",
        ]


@virtually
async def test_a_write_removes_expired_silences(tmp_path):
    async with silencing(tmp_path) as api:
        await api.put(keys.SILENCES, SilenceList(silences=(Silence(problem_id=CRASH.id, until_ms=1),)))
        await silence(api, problem_id=OFFLINE.id)
        assert [stored.problem_id for stored in read_silences(api.service.view, 0).silences] == [OFFLINE.id]


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"problem_id": "unknown"}, NotFound),
        ({"problem_id": "maintenance/unknown"}, NotFound),
        ({"duration_s": 2**62}, InvalidSpec),
        ({"reason": " "}, InvalidSpec),
        ({"reason": "a\x1b[2J"}, InvalidSpec),
    ],
)
@virtually
async def test_an_invalid_request_is_rejected(tmp_path, fields, error):
    async with silencing(tmp_path) as api:
        with pytest.raises(error):
            await silence(api, **fields)


@virtually
async def test_the_status_lists_a_silence_after_its_problem_has_ended(tmp_path):
    async with silencing(tmp_path) as api:
        handlers = ClusterHandlers(
            api.service.access, SimpleNamespace(), MEMBERS, PEERS, CLOCK, __version__, QUOTA, api
        )

        async def list_lines(**fields):
            status = await handlers.GetStatus(GetStatusRequest(**fields), None)
            return list(format_unmatched_silences(status.silences))

        await silence(api)
        await silence(api, problem_id=OFFLINE.id)
        assert await list_lines() == []
        api.list_visible = lambda *_: []
        assert [line.split()[0] for line in (await list_lines())[:-1]] == [CRASH.id, OFFLINE.id]
        assert await list_lines(namespace="blog") == []
        set_current_caller(AuthenticatedCaller(Caller("ann", Role.OPERATOR, ("shop",)), None))
        _, hint = await list_lines()
        assert hint.endswith(f"`cloudless problem unsilence {CRASH.id}`")
        await api.call("UnsilenceProblem", problem_id=CRASH.id)
        assert await list_lines() == []


@virtually
async def test_the_maintenance_of_a_host_is_silenced_under_its_own_id(tmp_path):
    async with silencing(tmp_path) as api:
        await api.put(keys.node_spec("h1"), NodeSpec())
        await silence(api, problem_id="maintenance/h1")
        assert [problem.id for problem in api.list_visible() if problem.silenced_until_ms] == [OFFLINE.id]
        with pytest.raises(NotFound) as raised:
            await api.call("UnsilenceProblem", problem_id=OFFLINE.id)
        assert "unsilence maintenance/h1" in raised.value.hint
        await api.call("UnsilenceProblem", problem_id="maintenance/h1")
        assert not any(problem.silenced_until_ms for problem in api.list_visible())
