"""Fixtures for all tests of the command line."""

from __future__ import annotations

from dataclasses import replace

import pytest

from cloudless.client.operations import wait_reporter
from cloudless.client.transport import sync_client
from cloudless.client.transport.failover import Limits
from tests.waiting import NEVER_S


@pytest.fixture
def attempts_time_out() -> bool:
    """Tests of the attempt timeout override this with True."""
    return False


@pytest.fixture(autouse=True)
def _disable_attempt_timeout(monkeypatch: pytest.MonkeyPatch, attempts_time_out: bool) -> None:
    """Keep the client from repeating a request because a scripted coordinator stalled on a busy machine."""
    if not attempts_time_out:
        monkeypatch.setattr(sync_client, "Limits", lambda **fields: replace(Limits(**fields), attempt_s=NEVER_S))


@pytest.fixture
def _print_every_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    """Treat each reason of a wait as if it had lasted long enough to be printed."""
    monkeypatch.setattr(wait_reporter, "DELAY_S", 0.0)
