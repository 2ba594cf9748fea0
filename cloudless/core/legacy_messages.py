"""Exchange reasons with releases before 0.12, which have no `reason_code` fields.

These releases write fixed markers into their messages and search for them, so a marker never changes. Messages that are
stored before feature level 0.12 have no code either. This is the only module that may parse the messages of cloudless.
"""

from __future__ import annotations

import re

MARKERS = {
    "awaiting-workload": "are waiting until workload",
    "backup-limit": "`cloudless backup enable ",
    "digest-missing": "the registry does not have the digest",
    "image-not-updated": "the image is not updated",
    "increment-failed": "the incremental transfer failed",
    "member-removal-blocked": "is not removed",
    "namespace-forbidden": "cannot access namespace",
    "out-of-memory": "ran out of memory",
    "outdated-values": "--new-values",
    "port-reserved": "is reserved by cloudless",
    "replay-failed": "cannot use the archived log",
    "run-replaced": "replaced by run",
    "source-unreachable": "no direct connection to node",
    "stopped-by-user": "stopped by a user",
    "stops-first": "the old task stops first because",
    "target-data-missing": "the repositories of target",
    "waiting-for-writer": "to stop because it is",
}
KEPT_FILES_MARKER = "keeps its own"
NOT_STARTED_MARKER = "not started: "
_PATTERNS = {
    "awaiting-workload": re.compile(r"are waiting until workload (\S+) "),
    "database-in-use": re.compile(
        r"^not started: volume (\S+) contains .+? data that slot (\d+) of workload (\S+) uses"
    ),
    "exited": re.compile(r"^(?:exited with code|ended by signal) \d"),
    "port-reserved": re.compile(r"port (\S+) is reserved by cloudless"),
    "stopped-by-user": re.compile(r"^stopped by a user$"),
    "waiting-for-writer": re.compile(r"waiting for task (\S+) to stop because it is"),
}
"""The groups of a pattern are the parts of the reason's subject."""


def parse_subject(code: str, message: str) -> str | None:
    """Return the subject of a message that has the given reason, or None for any other message."""
    if pattern := _PATTERNS.get(code):
        match = pattern.search(message)
        return "/".join(match.groups()) if match else None
    return "" if code in MARKERS and MARKERS[code] in message else None


def parse_kept_paths(warning: str, folder: str) -> list[str]:
    """Return the paths that a `folder_warning` lists for a folder. Long or unusual names are cut or escaped."""
    match = re.search(rf"pushed folder {re.escape(folder)}: (.*?)(?: and \d+ more)?(?:; |$)", warning)
    return match[1].split(", ") if match else []


def parse_folder_warning(message: str) -> str:
    """Return the parts of a task's message that newer agents also report as `folder_warning`."""
    return "; ".join(part for part in message.split("; ") if KEPT_FILES_MARKER in part)


def reports_drill(problem: str) -> bool:
    """Recognize the problem with which a coordinator before 0.15 reports that its cluster is a recovery drill."""
    return problem.startswith("this cluster is a recovery drill")


def strip_start_marker(message: str) -> str:
    return message.removeprefix(NOT_STARTED_MARKER)
