"""Which requests of a rollout wait are long polls, and how the requests are paced."""

from types import SimpleNamespace

import pytest

from cloudless.client.operations import polling
from cloudless.client.operations.workloads import rollout_watch
from cloudless.client.operations.workloads.rollouts import wait_rolled_out
from cloudless.rpc.v1.workload_pb2 import GetRolloutResponse


@pytest.mark.parametrize(("timeout_s", "available_in_s", "wait_s"), [(60, None, 1), (60, 0.25, 0.25), (0.5, 9, 0.5)])
def test_the_first_request_of_a_round_waits_for_all_workloads(monkeypatch, timeout_s, available_in_s, wait_s):
    monkeypatch.setattr(rollout_watch, "time", SimpleNamespace(monotonic=lambda: 0.0))
    calls = []

    def call(method, request, timeout_s):
        calls.append((request.wait_s, request.wait_revision, list(request.wait_names), method.attempt_s))
        return GetRolloutResponse(header={"revision": len(calls)}, available_in_s=available_in_s)

    watch = rollout_watch.RolloutWatch(SimpleNamespace(call=call, timeout_s=10), "shop", timeout_s)
    for _ in range(2):
        watch.start_round(["web", "db"])
        watch.read("web")
        watch.read("db")
    immediate = (0, 0, [], 2)
    assert calls == [immediate, immediate, (wait_s, 1, ["web", "db"], 2 + wait_s), immediate]


@pytest.mark.parametrize(("waited_s", "sleep_s"), [(None, 0.02), (0.005, 0.015), (1, 0)])
def test_the_client_sleeps_only_if_the_coordinator_has_not_waited(monkeypatch, waited_s, sleep_s):
    sleeps_s, states = [], iter(("pending", "succeeded"))
    monkeypatch.setattr(polling, "time", SimpleNamespace(monotonic=lambda: 0.0))
    monkeypatch.setattr(polling.cancellation, "sleep", sleeps_s.append)

    def call(method, request, timeout_s):
        return GetRolloutResponse(outcome={"state": next(states), "generation": 1}, waited_s=waited_s)

    wait_rolled_out(SimpleNamespace(call=call, timeout_s=10), "shop", "web", 60)
    assert sleeps_s == [pytest.approx(sleep_s)]
