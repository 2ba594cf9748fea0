"""Inspect a coordinator's data directory without locking it. The result includes the owner, the Raft log position and
the contents of the directory.

Nothing is modified, created or locked, because the directory may be in use, belong to another user, or be a copy on a
failing disk. The lock owner is read from the kernel's lock table. Trying to acquire the lock could block a coordinator
that is starting at the same moment.
"""

from __future__ import annotations

import json
import os
import pwd
import re
import stat
from dataclasses import replace
from pathlib import Path

from cloudless.adapters.etcd_process import logfile
from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.etcd_process.membership_marker import DataState, Marker, classify_data
from cloudless.adapters.etcd_process.pidfile import find_orphan
from cloudless.adapters.etcd_process.raft_progress import LogProgress, detect_truncated_log
from cloudless.core.monitoring.doctor import DataDirFacts
from cloudless.errors import DataLost

_ARCHIVED_DATA = re.compile(r"etcd\.[a-z-]+-[0-9a-f]+")
_EXPECTED_FILES = re.compile(
    r"lock|etcd|etcd\.environment|etcd\.log(\.1)?|etcd\.pid|[\w.-]+\.json|[\w.-]+\.(pem|crt|key|csr)|\..*\.tmp"
    r"|disk\.reserve|pki|identity|backups?|snapshots?|addresses|discovery"
)
_SECRET = re.compile(r".*(\.key|-key\.pem|\.secret|token.*)")
_FILES_MAX = 20_000
_END_BYTES = 4_096


def inspect_datadir(path: Path, expected_id: str = "", etcd_version: str = "") -> DataDirFacts:
    """Inspect the permissions and contents of a coordinator's data directory for troubleshooting. Problems are reported
    in the result instead of being raised.
    """
    path = path.resolve()
    if not path.is_dir():
        return DataDirFacts(path=str(path), exists=False)
    facts = DataDirFacts(path=str(path), expected_id=expected_id, etcd_version=etcd_version)
    try:
        facts = _with_permissions(facts, path)
        datadir = DataDir(path)
        facts = _with_contents(facts, datadir)
        return _with_member(facts, datadir)
    except OSError as error:
        return replace(facts, error=f"{error.filename or path}: {error.strerror}")


def _with_permissions(facts: DataDirFacts, path: Path) -> DataDirFacts:
    status = path.stat()
    foreign = status.st_uid != os.geteuid() and not os.access(path, os.W_OK)
    return replace(facts, mode=stat.S_IMODE(status.st_mode), owned_by=_get_user_name(status.st_uid) if foreign else "")


def _get_user_name(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return f"uid {uid}"


def _with_contents(facts: DataDirFacts, datadir: DataDir) -> DataDirFacts:
    entries = sorted(datadir.path.iterdir())
    member = datadir.etcd_dir / "member"
    exposed_secrets = []
    for file in _list_files(datadir.path):
        mode = stat.S_IMODE(file.lstat().st_mode)
        if _SECRET.fullmatch(file.name) and mode & 0o077:
            exposed_secrets.append(f"{file} {mode:04o}")
    return replace(
        facts,
        asides=tuple((str(entry), _size_bytes(entry)) for entry in entries if _ARCHIVED_DATA.fullmatch(entry.name)),
        strays=tuple(
            entry.name
            for entry in entries
            if not (_ARCHIVED_DATA.fullmatch(entry.name) or _EXPECTED_FILES.fullmatch(entry.name))
        ),
        loose=tuple(exposed_secrets),
        db_bytes=_size_bytes(member / "snap" / "db") if member.exists() else -1,
        wal_bytes=_size_bytes(member / "wal") if member.exists() else -1,
    )


def _with_member(facts: DataDirFacts, datadir: DataDir) -> DataDirFacts:
    last_line = logfile.read_last_line(datadir.log_file, 0)
    orphan = find_orphan(datadir.pidfile, str(datadir.etcd_dir))
    owner = lock_owner(datadir.lock_file)
    facts = replace(
        facts,
        owner=owner,
        orphan_pid=orphan.pid if orphan else 0,
        log_last_words=last_line,
        # Check only the end of the log, because a member that rejoined has logged more lines since its removal.
        removed=not owner
        and logfile.reports_removal(datadir.log_file, max(0, _size_bytes(datadir.log_file) - _END_BYTES)),
    )
    try:
        marker, state = Marker.read(datadir.marker), classify_data(datadir)
    except DataLost as error:
        return replace(facts, marker_error=error.message)
    check_log = state in (DataState.PRESENT, DataState.FORMING) and not facts.owner and not orphan
    return replace(
        facts,
        state=state.value,
        node_id=marker.node_id,
        member_id=marker.member_id,
        cluster_id=marker.cluster_id,
        last_etcd_version=marker.last_etcd_version,
        # The log of a running member grows while it is read, so its coordinator checks the log instead.
        shortfall=detect_truncated_log(datadir) if check_log else "",
        doubt=LogProgress.read(datadir.progress).doubt,
    )


def lock_owner(lock_file: Path) -> str:
    """Describe the process that holds the lock on a data directory. An example result is "pid 12 on host". Return "" if
    the directory is not locked.
    """
    try:
        status = lock_file.stat()
        table = Path("/proc/locks").read_text(encoding="ascii")
        content = lock_file.read_bytes()
    except OSError:
        return ""
    name = f"{os.major(status.st_dev):02x}:{os.minor(status.st_dev):02x}:{status.st_ino}"
    if not any(fields[1:2] == ["FLOCK"] and name in fields for fields in map(str.split, table.splitlines())):
        return ""
    try:
        owner = json.loads(content)
        return f"pid {owner['pid']} on {owner['host']}"
    except (ValueError, KeyError, TypeError):
        return "another process"


def _size_bytes(path: Path) -> int:
    if not path.is_dir():
        return path.stat().st_size if path.exists() else -1
    return sum(file.lstat().st_size for file in _list_files(path))


def _list_files(path: Path) -> list[Path]:
    """List the files under `path` recursively, stopping after about `_FILES_MAX` files."""
    files: list[Path] = []
    for directory, _, names in os.walk(path):
        files += [Path(directory, name) for name in names]
        if len(files) > _FILES_MAX:
            break
    return files
