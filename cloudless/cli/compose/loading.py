"""Load a Compose project from this machine's files and environment."""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Sequence

from cloudless.adapters.compose_yaml import parse_documents
from cloudless.core.compose.project import Project
from cloudless.core.compose.resolve.discovery import Request
from cloudless.core.compose.resolve.resolution import resolve_project
from cloudless.core.compose.resolve.sources import STDIN, Machine
from cloudless.errors import NotFound

FILE_BYTES_MAX = 8 << 20


def load_project(
    files: Sequence[str],
    *,
    name: str = "",
    directory: str = "",
    env_files: Sequence[str] = (),
    profiles: Sequence[str] = (),
    services: Sequence[str] = (),
) -> Project:
    """Return the project as Compose resolves it; without `files`, that of the working directory or one above.

    Naming `services` switches their profiles on, and leaves no other service out.
    Raises InvalidSpec with all problems, and NotFound for no file or a service that the project does not have.
    """
    request = Request(
        files=files, name=name, directory=directory, env_files=env_files, profiles=profiles, services=services
    )
    home = os.path.expanduser("~")
    machine = Machine(
        directory=_find_working_directory(),
        home=home if os.path.isabs(home) else "",
        environment=dict(os.environ),
        read=_read,
        is_file=lambda path: os.path.exists(path) and not os.path.isdir(path),
        parse=parse_documents,
    )
    return resolve_project(request, machine)


def _find_working_directory() -> str:
    """Return it as the shell calls it: entered by a link, a project has the link's name in Compose."""
    try:
        real, said = os.getcwd(), os.environ.get("PWD", "")
    except FileNotFoundError as error:
        raise NotFound("the working directory is gone", hint="change into that of the project") from error
    return said if said == os.path.abspath(said) and os.path.realpath(said) == real else real


def _read(path: str) -> bytes:
    if path == STDIN:
        content = sys.stdin.buffer.read(FILE_BYTES_MAX + 1)
    else:
        with open(path, "rb") as file:
            content = file.read(FILE_BYTES_MAX + 1)
    if len(content) > FILE_BYTES_MAX:
        raise OSError(errno.EFBIG, f"it is larger than {FILE_BYTES_MAX >> 20} MiB")
    return content
