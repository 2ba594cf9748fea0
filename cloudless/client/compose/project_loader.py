"""Load a Compose project from this machine's files and environment."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Mapping, Sequence

from cloudless.adapters.compose_yaml import parse_documents
from cloudless.client.environment import copy_environment
from cloudless.core.compose.project import Project
from cloudless.core.compose.resolve.file_loader import STDIN, LocalMachine
from cloudless.core.compose.resolve.project_discovery import ProjectOptions
from cloudless.core.compose.resolve.project_resolver import resolve_outline, resolve_project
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
    variables: Mapping[str, str] | None = None,
    read_stdin: Callable[[int], bytes] | None = None,
    is_outline: bool = False,
) -> Project:
    """Load a project and resolve it the same way as Docker Compose.

    If `files` is empty, search the working directory and its parents. The profiles of `services` are enabled, but other
    services are not excluded. `variables` override the environment. `read_stdin` reads up to the given number of bytes
    of the file `-`. See `resolve_outline` for `is_outline`.

    Raises InvalidSpec with a list of all problems. Raises NotFound if there is no Compose file or a service does not
    exist.
    """
    request = ProjectOptions(
        files=files, name=name, directory=directory, env_files=env_files, profiles=profiles, services=services
    )
    home = os.path.expanduser("~")
    machine = LocalMachine(
        directory=_find_working_directory(),
        home=home if os.path.isabs(home) else "",
        environment={**copy_environment(), **(variables or {})},
        read=lambda path: _read(path, read_stdin),
        is_file=lambda path: os.path.exists(path) and not os.path.isdir(path),
        parse=parse_documents,
    )
    return resolve_outline(request, machine) if is_outline else resolve_project(request, machine)


def _find_working_directory() -> str:
    """Return the working directory as the shell reports it, without resolving symlinks.

    Docker Compose names a project after the symlink through which its directory was entered.
    """
    try:
        real, logical = os.getcwd(), os.environ.get("PWD", "")
    except FileNotFoundError as error:
        raise NotFound("the working directory no longer exists", hint="change to the project directory") from error
    return logical if logical == os.path.abspath(logical) and os.path.realpath(logical) == real else real


def _read(path: str, read_stdin: Callable[[int], bytes] | None) -> bytes:
    if path == STDIN:
        if read_stdin is None:
            raise OSError(errno.EBADF, "only the CLI can read standard input; pass the path of a file")
        content = read_stdin(FILE_BYTES_MAX + 1)
    else:
        with open(path, "rb") as file:
            content = file.read(FILE_BYTES_MAX + 1)
    if len(content) > FILE_BYTES_MAX:
        raise OSError(errno.EFBIG, f"the file is larger than {FILE_BYTES_MAX >> 20} MiB")
    return content
