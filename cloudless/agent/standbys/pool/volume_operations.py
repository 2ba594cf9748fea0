"""Serialize the pool's operations on each volume."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from weakref import WeakValueDictionary

from cloudless.errors import TemporaryError


class VolumeOperations:
    """Runs one operation at a time for each volume ID, and converts OSError to TemporaryError."""

    def __init__(self) -> None:
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    @asynccontextmanager
    async def lock(self, volume_id: str) -> AsyncIterator[None]:
        async with self._locks.setdefault(volume_id, asyncio.Lock()):
            try:
                yield
            except OSError as error:
                raise TemporaryError(
                    f"cannot store the volume in the node's pool: {error.strerror or error}",
                    hint="check the disk and the kernel log (`dmesg`) on the node",
                ) from error
