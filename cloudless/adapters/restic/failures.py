"""Convert restic's exit codes and error output to typed errors.

restic has exit codes for only a few failures, so the others are recognized by their text. The text only selects the
type of an error: a failure that matches nothing is still a BackupError. CorruptBackup is only a suspicion, which a
check of the repository must confirm before anything is marked as damaged.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from typing import NamedTuple

from cloudless.adapters.restic.evidence import NOT_FOUND, TOO_SHORT, find_unavailable_pack, is_failed_read
from cloudless.adapters.restic.supervisor import MARKER_MISSING_EXIT_CODE
from cloudless.core.backups.volumes.repository_access import RepositoryAccess
from cloudless.errors import (
    BackupError,
    CorruptBackup,
    InsufficientDiskSpace,
    RepositoryLocked,
    RepositoryMissing,
    TargetFailed,
    TargetFull,
    TargetUnreachable,
    WrongKey,
)

DETAIL_LENGTH_MAX = 400
FIRST_SIGNAL_EXIT_CODE = 129
_ADDRESS = re.compile(r'(?<![^\s"])(?!i/o)[\w:@.~%-]*(/|\w\.\w)[^\s"]*')
"""A URL, path or host name. It contains names that users have chosen, so it must not affect the diagnosis."""
_SERVER = re.compile(r"(?:s3:https?://|sftp://[^@/]+@)([^/]+)")


class Cause(NamedTuple):
    """A kind of failure. `summary` has a placeholder for the repository's location, or `{server}` for its host."""

    error: type[BackupError]
    summary: str
    hint: str

    def build_error(self, location: str, detail: str = "") -> BackupError:
        server = _SERVER.match(location)
        summary = self.summary.format(location, server=server[1] if server else location)
        detail = re.sub(rf"(create|unable to open) repository at {re.escape(location)}( failed)?: ", "", detail)
        suffix = f": {detail[:DETAIL_LENGTH_MAX]}" if detail else ""
        return self.error(summary + suffix, hint=self.hint)


UNREACHABLE = Cause(
    TargetUnreachable,
    "cannot reach {server}",
    "check that the backup target is running and that every host can reach it",
)
FULL = Cause(TargetFull, "the backup target of {} is full", "free up space in the target, or raise its quota")
DENIED = Cause(TargetFailed, "access to {} was denied", "check the credentials and permissions of the backup target")
EXPIRED = Cause(
    TargetFailed,
    "the temporary credentials for {} appear to have expired",
    "unset AWS_SESSION_TOKEN, and run `cloudless backup target add` again with a permanent access key",
)
DOWNLOAD_LIMIT = Cause(
    TargetFailed,
    "the backup target of {} has reached its limit for downloads or requests",
    "raise the limit in your provider's account, or wait until it is reset",
)
CORRUPT = Cause(
    CorruptBackup, "the repository {} contains damaged data", "check the target's storage, and use another backup"
)
CORRUPT_SNAPSHOT_FILE = CORRUPT._replace(
    hint="restic cannot remove a damaged backup; delete its file from the repository's `snapshots` directory"
)
NOT_REMOVED = Cause(
    TargetFailed, "cannot remove data from {}", "an append-only target needs separate credentials for pruning"
)
NO_BUCKET = Cause(RepositoryMissing, "the bucket of {} does not exist", "check the name of the bucket and its endpoint")
_WRONG_REGION = Cause(
    TargetFailed,
    "the bucket of {} appears to be in another region",
    "the region comes from --region, AWS_REGION or AWS_DEFAULT_REGION; set it to the bucket's region, or unset all "
    "three to detect the region automatically",
)
_WRONG_ENDPOINT = Cause(
    TargetFailed, "{server} rejects the requests for this bucket", "check the endpoint and the region of the bucket"
)
_UNTRUSTED = Cause(
    TargetFailed, "cannot verify the identity of the server {server}", "check the server's host key or TLS certificate"
)
_LOCAL_DISK_FULL = Cause(
    InsufficientDiskSpace, "the local disk ran out of space during a transfer for {}", "free up space on the host"
)
_NO_CONFIG = Cause(
    TargetFailed,
    "the repository {} has keys but no config file",
    "if it has no backups, its creation was interrupted; delete its `keys` directory in the target",
)
_INCONCLUSIVE = Cause(
    TargetFailed, "cannot read {} reliably", "check the connection to the backup target, and its permissions"
)
_UNKNOWN = Cause(BackupError, "restic failed on {}", "")

_CAUSE_BY_EXIT_CODE = {
    3: Cause(BackupError, "the backup to {} is incomplete", "check the node's disk and the permissions of the files"),
    10: Cause(RepositoryMissing, "there is no repository at {}", "check that the target's data is still in place"),
    11: Cause(
        RepositoryLocked,
        "the repository {} is locked",
        "wait for the other operation; a lock that a failed host left behind is removed after 30 minutes",
    ),
    12: Cause(WrongKey, "the key cannot decrypt {}", "use the recovery key of the cluster that created the backups"),
    MARKER_MISSING_EXIT_CODE: Cause(
        TargetUnreachable,
        "the backup directory of {} is not mounted, or its marker file is missing",
        "mount the same shared directory at this path on every host",
    ),
}
_REQUEST = r"(\b(Save|Load|Stat|List|Remove)\(|repository at |config file|load snapshot|unable to create lock|ssh: ).*"
_NO_SPACE = r"(no space left|quota.*exceed|exceed.*quota|insufficient storage|\(507\)|minimum free|cap exceeded)"
_CAUSE_BY_PATTERN = {
    _REQUEST + r"(ExpiredToken|token.* expired)": EXPIRED,
    r"(\b(Load|Stat|List)\(|config file|download|transaction).*(cap exceeded|quota.*exceed|exceed.*quota)": (
        DOWNLOAD_LIMIT
    ),
    _REQUEST + _NO_SPACE: FULL,
    _NO_SPACE: _LOCAL_DISK_FULL,
    r"bucket does not exist": NO_BUCKET,
    r"host key verification failed|x509: ": _UNTRUSTED,
    r"already contains (keys|snapshots)": _NO_CONFIG,
    _REQUEST + r"(denied|\(40[13]\)|forbidden|(un|not )authorized|access key|signature|read-only file system)": DENIED,
    r"failed loading snapshot.*invalid data returned": CORRUPT_SNAPSHOT_FILE,
    r"ciphertext verification failed|invalid data returned|wrong data returned|not found in (the )?(repository|index)"
    r"|unknown blob|index is not complete|packs from index missing|decompress\w* .*failed|pack size does not match"
    r"|config cannot be loaded: nonce is invalid"
    rf"|<data/.*({NOT_FOUND}|{TOO_SHORT})": CORRUPT,
    r"dial tcp|connection (refused|reset|lost|closed)|timed out|i/o timeout|no route to host|network is unreachable"
    r"|could not resolve|ssh command exited|unable to start the sftp session|returned error, retrying"
    r"|circuit breaker open": UNREACHABLE,
}


def parse_error_line(line: str) -> str:
    """Return the text of a line from restic's stderr, which may be JSON, as one line of printable characters."""
    try:
        document = json.loads(line)
        message = document.get("message") or document["error"]["message"]
        line = f"{message} ({document['item']})" if document.get("item") else message
    except (ValueError, KeyError, TypeError, AttributeError):
        pass
    words = "".join(character if character.isprintable() else " " for character in line).split()
    return " ".join(word for word in words if word != "Fatal:")


def find_cause(messages: Sequence[str]) -> tuple[Cause | None, str]:
    """Return the most specific cause that restic's messages mention, and the message that mentions it."""
    failed_reads = [message for message in messages if is_failed_read(message) and not find_unavailable_pack(message)]
    for pattern, cause in _CAUSE_BY_PATTERN.items():
        for message in () if failed_reads and cause.error is CorruptBackup else messages:
            if re.search(pattern, _ADDRESS.sub("", message), re.IGNORECASE):
                return cause, re.sub(r" returned error, retrying after \S+:", ":", message)
    return (_INCONCLUSIVE, failed_reads[0]) if failed_reads else (None, "")


def build_inconclusive_error(location: str, detail: str) -> BackupError:
    """Return the error for a read that proves neither that data is intact nor that it is lost."""
    cause = find_cause([detail])[0]
    if cause is None or cause.error in (CorruptBackup, RepositoryMissing):
        cause = _INCONCLUSIVE
    return cause.build_error(location, detail)


def build_error(location: str, exit_code: int, messages: Sequence[str]) -> BackupError:
    if exit_code >= FIRST_SIGNAL_EXIT_CODE:
        return _UNKNOWN.build_error(location, f"the process was killed by signal {exit_code - 128}")
    if cause := _CAUSE_BY_EXIT_CODE.get(exit_code):
        is_obvious = cause.error in (RepositoryMissing, WrongKey)
        return cause.build_error(location, "" if is_obvious else " ".join(messages).partition(" storage ID")[0])
    cause, detail = find_cause(messages)
    return (cause or _UNKNOWN).build_error(location, detail or "; ".join(messages[-3:]) or f"exit code {exit_code}")


def find_s3_rejection(access: RepositoryAccess, messages: Sequence[str]) -> BackupError | None:
    """Explain the status of the first request to S3. It is a HEAD request, so the response includes no reason.

    S3 rejects an expired token with 400, and a wrong region with 301 or 400. restic never corrects a given region.
    """
    match = re.search(r"Stat.*(301 Moved Permanently|400 Bad Request)", "\n".join(messages))
    if match is None or not access.location.startswith("s3:"):
        return None
    status = match[1]
    if access.s3_session_token and status.startswith("400"):
        return EXPIRED.build_error(access.location, status)
    if access.s3_region:
        return _WRONG_REGION.build_error(access.location, f"the response for region {access.s3_region} is {status}")
    return _WRONG_ENDPOINT.build_error(access.location, status)
