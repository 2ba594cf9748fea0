"""Explain why `install.sh` failed on a remote host."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import pairwise

from cloudless.cli.machines.libraries import NO_INDEX
from cloudless.errors import StartupError

_EXCEPTION = re.compile(r"[\w.]+(Error|Exception)\b")
_MISSING_LIBRARY = re.compile(r"(?:The user requested \(constraint\)|No matching distribution found for) (\S+)")
_CONNECTION_ERROR = re.compile(r"connection broken by '(?:.*\[Errno -?\d+\] ([^'\"]+)|(.+)': /)")
_FAILED_BUILD = re.compile(r"Failed (?:building wheel for|to build) '?([\w.-]+)")
_DISK_FULL = "No space left on device"
_INDEX_SETTINGS = "your local PIP_INDEX_URL or the host's pip settings select the index"


def build_install_error(lines: Sequence[str]) -> StartupError:
    cause, hint = _find_cause(lines)
    return StartupError(f"cannot install cloudless on the remote host: {cause}", hint=hint)


def _find_cause(lines: Sequence[str]) -> tuple[str, str]:
    """Return the cause and the fix."""
    output, no_index, index_output = "\n".join(lines).partition(NO_INDEX)
    if _DISK_FULL in output:
        return "its disk is full", "free some space in /opt and /tmp, and run the same command again"
    if missing := _MISSING_LIBRARY.search(output):
        if no_index:
            return (
                f"it must download {missing[1]}, but cannot use its Python package index: "
                f"{_find_connection_error(index_output)}",
                f"give the host access to PyPI or a mirror ({_INDEX_SETTINGS}), or run this command on a machine with "
                "the host's operating system, Python version and CPU architecture",
            )
        return (
            f"its package index does not offer {missing[1]} for the host's Python version and CPU architecture",
            f"add that version to your mirror, or use PyPI ({_INDEX_SETTINGS})",
        )
    if build := _FAILED_BUILD.search(output):
        return (
            f"its package index has no suitable wheel of {build[1]}, and compiling that library failed",
            "use a 64-bit host with a supported distribution, or install the library's build tools on the host",
        )
    return _find_error_line(output.splitlines()), ""


def _find_connection_error(output: str) -> str:
    if error := _CONNECTION_ERROR.search(output):
        return error[1] or error[2]
    return "the index denies access or does not list the libraries"


def _find_error_line(lines: Sequence[str]) -> str:
    """Return the exception that ends a traceback, the last error line from pip, or else the last line of output."""
    output = [line for line in lines if line.strip()]
    exceptions = [line for previous, line in pairwise(output) if previous[0] == " " and _EXCEPTION.match(line)]
    if exceptions:
        return exceptions[-1]
    errors = [line for line in output if line.startswith("ERROR")]
    return (errors or output or ["no error message was printed"])[-1].removeprefix("ERROR: ")
