"""A manual restart stops the current attempt and starts the next attempt, regardless of the restart policy."""

from __future__ import annotations

from dataclasses import replace

import pytest

from cloudless.core.model import RestartCondition, TaskState
from cloudless.core.tasks.state_machine import observe, step
from cloudless.core.tasks.state_machine_types import Adopted, Assigned, BackoffOver, Exited, ScheduleAt, Start, Stop
from tests.unit.core.tasks.state_machine_fixtures import NOW, build_task, ended, living

S = TaskState


def asked(task, attempt=1):
    return Assigned(replace(task.desired, restart_attempt=attempt))


@pytest.mark.parametrize("condition", list(RestartCondition))
def test_the_attempt_stops_and_the_next_starts_immediately_under_any_policy(condition):
    task = build_task(S.RUNNING, retries=3, policy={"condition": condition, "max_retries": 1})
    ending, actions = step(task, asked(task), NOW)
    assert Stop(1, 7.0) in actions
    assert (ending.state, ending.ready, ending.message) == (S.RUNNING, False, "restarted by a user")
    again, repeated = step(ending, asked(task), NOW)
    assert not [action for action in repeated if isinstance(action, Stop)], "told twice it is ended once"
    waiting, actions = step(again, Exited(ended(0)), NOW)
    assert (waiting.state, actions[0]) == (S.BACKOFF, ScheduleAt(NOW.monotonic_s, 1))
    begun, actions = step(waiting, BackoffOver(1), NOW)
    assert (begun.state, begun.attempt, actions[0]) == (S.STARTING, 2, Start(2))
    seen = observe(begun, node_id="n1", host="")
    assert (seen.restarts, seen.retries) == (1, 0), "it is no failure"


def test_one_that_waits_for_its_next_start_waits_no_longer():
    task = build_task(S.BACKOFF, retries=6, backoff_until_s=NOW.monotonic_s + 60)
    begun, actions = step(task, asked(task), NOW)
    assert (begun.state, begun.retries, actions[0]) == (S.STARTING, 0, Start(2))


def test_the_word_is_about_one_attempt():
    task = build_task(S.RUNNING, attempt=2)
    after, actions = step(task, asked(task, attempt=1), NOW)
    assert (after.state, after.unhealthy, actions) == (S.RUNNING, "", ())


def test_an_agent_that_restarts_meanwhile_ends_the_attempt_all_the_same():
    task = build_task(S.RUNNING)
    ending, _ = step(task, asked(task), NOW)
    _, actions = step(ending, Adopted(living()), NOW)
    assert Stop(1, 7.0) in actions
