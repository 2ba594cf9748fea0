"""Save a stream of bytes as a snapshot, without storing it on the local disk.

restic cannot distinguish the end of a pipe from the death of its writer. It therefore runs a command that copies the
pipe and then fails unless this process has confirmed that the stream is complete. A failed command leaves no snapshot.
"""

from __future__ import annotations

import asyncio
import os
import secrets
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from cloudless.adapters.restic.environment import open_memory_file
from cloudless.adapters.restic.pipes import PipeWriter, Write, run_together
from cloudless.adapters.restic.repository import Repository
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot

_COPY_IF_CONFIRMED = 'cat "$1" && read -r token <"$2" && [ "$token" = "$3" ]'


async def back_up_stream(
    repository: Repository, produce: Callable[[Write], Awaitable[None]], name: str, tags: Sequence[str], time_ms: int
) -> ResticSnapshot:
    """Save what `produce` writes as `/<name>`. There is no snapshot unless `produce` returns normally."""
    token = secrets.token_hex(16)
    read_fd, write_fd = os.pipe()
    with os.fdopen(read_fd, "rb"), PipeWriter(write_fd) as pipe, open_memory_file("") as confirmation:

        async def feed() -> None:
            with pipe:
                await produce(pipe.write)
                await asyncio.to_thread(Path(confirmation).write_text, f"{token}\n", "ascii")

        pipe_path = str(Path(confirmation).with_name(str(read_fd)))
        command = ("/bin/sh", "-c", _COPY_IF_CONFIRMED, "sh", pipe_path, confirmation, token)
        return await run_together(repository.back_up_output(command, name, tags, time_ms, pipe.is_idle), feed())
