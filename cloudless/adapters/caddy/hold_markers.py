"""Store the state of the holds for Caddy and for the next agent.

The markers are empty, so that they can be created on a full disk. A marker's age is the age of its gap.
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from contextlib import suppress
from math import inf

from cloudless.adapters.caddy.proxy_directory import ProxyDirectory
from cloudless.core.network.proxy.caddy_config_snippets import HOLDING
from cloudless.core.network.proxy.hold_handlers import HOLD_UNTIL

_EXPIRED = ".expired"


def name_markers(held: Iterable[str], expired: Iterable[str]) -> dict[str, str]:
    return dict.fromkeys([*held, *(name + _EXPIRED for name in expired)], "")


def load_gap_ages_s(home: ProxyDirectory) -> dict[str, float]:
    """Return the age of each gap that started since the host booted. It is infinite if the hold has ended."""
    ages_s: dict[str, float] = {}
    with suppress(OSError):
        for path in sorted((home.path / HOLDING).iterdir()):
            age_s = max(0.0, time.time() - path.stat().st_mtime)
            if age_s < time.clock_gettime(time.CLOCK_BOOTTIME):
                ages_s[path.name.removesuffix(_EXPIRED)] = inf if path.name.endswith(_EXPIRED) else age_s
    return ages_s


def add_markers(home: ProxyDirectory, names: Iterable[str], until_ms: int) -> None:
    """Create markers without removing any. Raises OSError."""
    home.prepare()
    with suppress(OSError):  # Without this file, held requests only do not outlast a restart of the agent.
        (home.path / HOLD_UNTIL).write_text(str(until_ms), encoding="ascii")
        (home.path / HOLD_UNTIL).chmod(0o644)
    for name in names:
        with suppress(FileExistsError):
            (home.path / HOLDING / name).touch(exist_ok=False)
