"""Limit how many short restic commands of this process use one server at the same time.

Each command opens a connection, and needs up to 100 MB while it derives the key. The callers limit the transfers.
"""

from __future__ import annotations

import asyncio
import functools
import re
from weakref import WeakValueDictionary

from cloudless.adapters.host.memory_stats import measure_memory

SLOTS_MIN, SLOTS_MAX = 2, 5
"""OpenSSH rejects connections when ten are authenticating, and some storage services allow only ten in total."""
MEMORY_PER_SLOT_BYTES = 512 << 20
_SERVER = re.compile(r"(\w+:(\w+:)?/*[^/]*)?")
_slots: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()


def get_query_slots(location: str) -> asyncio.Semaphore:
    """A server that does not respond blocks only its own commands. All local directories count as one server."""
    server = _SERVER.match(location)
    return _slots.setdefault(server[0] if server else "", asyncio.Semaphore(_count_slots()))


@functools.cache
def _count_slots() -> int:
    memory = measure_memory()
    affordable = memory.total_bytes // MEMORY_PER_SLOT_BYTES if memory is not None else 0
    return max(SLOTS_MIN, min(SLOTS_MAX, affordable))
