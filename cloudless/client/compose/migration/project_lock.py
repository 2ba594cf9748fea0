"""Prevent concurrent takeovers and hand-backs of the same project, because one could roll back the other.

The lock is released no matter how the process exits. On Linux it is an abstract socket, which all users share. On
macOS, where each user has a separate Docker engine, it is a file lock.
"""

from __future__ import annotations

import errno
import fcntl
import hashlib
import os
import socket
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from cloudless.errors import Conflict


@contextmanager
def lock_project(project: str) -> Iterator[None]:
    key = f"{os.environ.get('DOCKER_HOST', '')} {project}".encode(errors="surrogateescape")
    name = f"cloudless-move-{hashlib.sha256(key).hexdigest()}"
    with ExitStack() as stack:
        try:
            if sys.platform == "linux":
                stack.enter_context(socket.socket(socket.AF_UNIX)).bind(f"\0{name}")
            else:
                file = stack.enter_context(Path(tempfile.gettempdir(), name).open("ab"))
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            if error.errno in (errno.EADDRINUSE, errno.EWOULDBLOCK):
                raise Conflict(
                    f"another command on this machine is already taking over project {project} or handing it back"
                ) from error
        yield
