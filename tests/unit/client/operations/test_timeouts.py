"""A default timeout outlasts the work of the cluster, and an explicit timeout does not."""

import math
from types import SimpleNamespace

import click
import pytest
from click.testing import CliRunner

from cloudless.cli.options import waiting
from cloudless.client.operations import polling
from cloudless.client.operations.timeouts import DefaultTimeout, OngoingWork, get_limit_s, shorten_timeout
from cloudless.errors import WaitTimeout


@pytest.mark.parametrize(
    ("timeout_s", "work_s", "expected_s", "message"),
    [
        (600.0, math.inf, 600, "the work continues: migrating"),
        (DefaultTimeout(600), math.inf, 3600, "the work continues: migrating"),
        (DefaultTimeout(600), 0, 600, "timed out"),
        (DefaultTimeout(600, math.inf), 9000, 9600, "timed out"),
    ],
)
def test_when_a_wait_ends(monkeypatch, timeout_s, work_s, expected_s, message):
    clock = SimpleNamespace(now_s=0, monotonic=lambda: clock.now_s, sleep=lambda _: None)
    monkeypatch.setattr(polling, "time", clock)
    monkeypatch.setattr(polling, "cancellation", clock)

    def poll():
        clock.now_s += 100
        return False, None, {"web": OngoingWork("migrating") if clock.now_s <= work_s else "starting"}

    with pytest.raises(WaitTimeout, match=message):
        polling.wait_for(poll, timeout_s, "running")
    assert clock.now_s == expected_s


def test_the_stages_of_a_wait_share_its_limit():
    later = shorten_timeout(DefaultTimeout(600), 2000)
    assert (later, get_limit_s(later), shorten_timeout(600.0, 2000)) == (600, 1600, 0)


@pytest.mark.parametrize(
    ("words", "has_terminal", "limit_s"), [([], True, math.inf), ([], False, 3600), (["--wait-timeout=600"], True, 600)]
)
def test_the_limit_of_a_command(monkeypatch, words, has_terminal, limit_s):
    monkeypatch.setattr(waiting, "is_interactive", lambda: has_terminal)
    command = click.command()(waiting.wait_timeout_option(600.0)(lambda wait_timeout: get_limit_s(wait_timeout)))
    assert CliRunner().invoke(command, words, standalone_mode=False).return_value == limit_s
