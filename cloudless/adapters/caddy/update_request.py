"""Let `cloudless upgrade` ask the agent on the same host to switch to the best installed Caddy.

The request and the result are files in the proxy directory, to which only the agent's user can write.
"""

from __future__ import annotations

import os
import time
from enum import StrEnum

from cloudless.adapters.caddy.proxy_directory import ProxyDirectory
from cloudless.adapters.host.durable_files import write_durably

_REQUEST, _RESULT = "update", "updated"
_TIMEOUT_S = 180.0
_POLL_S = 0.1


class UpdateMethod(StrEnum):
    HANDOVER = "handover"
    RESTART = "restart"


class UpdateOutcome(StrEnum):
    UPDATED = "updated"
    KEPT = "kept"
    NEEDS_RESTART = "needs-restart"
    FAILED = "failed"


def request_update(home: ProxyDirectory, method: UpdateMethod) -> tuple[UpdateOutcome, str]:
    """Return the outcome and its description. This call blocks, and raises OSError."""
    request, result = home.path / _REQUEST, home.path / _RESULT
    result.unlink(missing_ok=True)
    write_durably(request, method)
    deadline_s = time.monotonic() + _TIMEOUT_S
    while not result.exists():
        if time.monotonic() > deadline_s:
            request.unlink(missing_ok=True)
            return UpdateOutcome.FAILED, "the agent did not confirm the update of Caddy; see its log"
        time.sleep(_POLL_S)
    outcome, _, message = result.read_text(encoding="utf-8").partition(" ")
    return UpdateOutcome(outcome), message


def has_request(home: ProxyDirectory) -> bool:
    return os.path.exists(home.path / _REQUEST)


def take_request(home: ProxyDirectory) -> UpdateMethod | None:
    request = home.path / _REQUEST
    try:
        method, age_s = request.read_text(encoding="ascii"), time.time() - request.stat().st_mtime
        request.unlink()
        return UpdateMethod(method) if age_s < _TIMEOUT_S else None
    except (OSError, ValueError):
        return None


def report_result(home: ProxyDirectory, outcome: UpdateOutcome, message: str) -> None:
    write_durably(home.path / _RESULT, f"{outcome} {message}")
