"""Present the files of a request as a project directory. No function in this module accesses a real file system.

A path that is not in the request is missing, whether or not it exists on the coordinator's host.
"""

from __future__ import annotations

import errno
import re
from collections.abc import Iterable, Iterator
from posixpath import dirname, join, normpath, relpath

from cloudless.core.compose.convert.inputs_and_outputs import PathKind
from cloudless.core.compose.self_contained.inputs_and_outputs import MAIN_FILE, SubmittedProject
from cloudless.errors import FieldViolation

FILES_MAX = 1000
PATH_LENGTH_MAX = 255
_ROOT = "/.compose-request"
HOME = f"{_ROOT}/home"
DIRECTORY = f"{_ROOT}/1/2/3/4/5/6/7/project"
"""The directory is nested so that a mount such as `../../data` gets the same folder name as in a real checkout."""
_VIRTUAL_PREFIX = re.compile(rf"{re.escape(_ROOT)}(?:/home|(?:/[1-7])*(?:/project)?)(?![\w-])")


def find_path_problems(paths: Iterable[str]) -> Iterator[FieldViolation]:
    """Validate the names of the additional files in a request."""
    paths = sorted(paths)
    if len(paths) > FILES_MAX:
        yield FieldViolation("files", f"has {len(paths)} entries, but the limit is {FILES_MAX}")
        return
    for path in paths:
        if path == MAIN_FILE:
            yield FieldViolation("files", f"must not contain {MAIN_FILE}; send the main Compose file in `compose_file`")
        elif len(path) > PATH_LENGTH_MAX or not path.isprintable() or {"", ".", ".."} & {*path.split("/")}:
            yield FieldViolation(
                "files",
                f"{path[:PATH_LENGTH_MAX]!r} is not a valid name; use a path of at most {PATH_LENGTH_MAX} characters "
                "that is relative to the project directory and contains neither `.` nor `..`, such as conf/app.env",
            )


class VirtualDirectory:
    def __init__(self, submitted: SubmittedProject) -> None:
        self._missing_reason = (
            "only the variables (.env) are available; move the content of the file into the variables or compose.yaml"
            if submitted.is_deployment
            else "it is not in the request; add it to `files`, and use a relative path"
        )
        self._files = {join(DIRECTORY, name): content for name, content in submitted.files.items()}
        self.kinds = {parent: PathKind.DIRECTORY for path in self._files for parent in _list_parents(path)}
        self.kinds |= dict.fromkeys(self._files, PathKind.FILE)

    def is_file(self, path: str) -> bool:
        return normpath(path) in self._files

    def read(self, path: str) -> bytes:
        if not self.is_file(path):
            raise OSError(errno.ENODATA, self._missing_reason)
        return self._files[normpath(path)]


def _list_parents(path: str) -> Iterator[str]:
    while path != DIRECTORY:
        yield (path := dirname(path))


def shorten_paths(text: str) -> str:
    """Replace the virtual paths in a message with paths that start with `.`, `..` or `~`."""
    return _VIRTUAL_PREFIX.sub(lambda match: "~" if match[0] == HOME else relpath(match[0], DIRECTORY), text)
