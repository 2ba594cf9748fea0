"""Run `etcdutl` to inspect a snapshot or to restore it into a new data directory."""

from __future__ import annotations

import asyncio
import contextlib
import json
from dataclasses import dataclass
from pathlib import Path

from cloudless.adapters.etcd_process.process import build_environment
from cloudless.errors import BackupError, CorruptBackup

REVISION_BUMP = 1_000_000_000
"""The amount by which a restore increases the store revision.

It exceeds the number of writes that the old store could have made after the snapshot. Agents and caches therefore never
see a term or a revision decrease.
"""

_STATUS_TIMEOUT_S = 120.0
_RESTORE_TIMEOUT_S = 900.0
_MEMORY_BYTES = 256 * 1024**2


@dataclass(frozen=True, slots=True)
class SnapshotStatus:
    """The output of `etcdutl snapshot status`."""

    revision: int
    keys: int


@dataclass(frozen=True, slots=True, kw_only=True)
class NewMember:
    """The only member of a cluster that is restored from a snapshot.

    A new `token` gives the cluster and the member new IDs.
    """

    name: str
    peer_url: str
    token: str


async def read_snapshot_status(tool: Path, snapshot: Path) -> SnapshotStatus:
    """Return the revision and key count of a snapshot. Raises CorruptBackup if the file is not a valid snapshot."""
    output = await _run(tool, "snapshot", "status", str(snapshot), "--write-out=json", timeout_s=_STATUS_TIMEOUT_S)
    try:
        document = json.loads(output)
        return SnapshotStatus(int(document["revision"]), int(document["totalKey"]))
    except (ValueError, KeyError, TypeError) as error:
        raise CorruptBackup(f"cannot parse the status that etcdutl printed: {output[-200:]!r}") from error


async def restore_snapshot(
    tool: Path, snapshot: Path, etcd_dir: Path, member: NewMember, *, bump_revision: bool
) -> None:
    """Create the data directory of a single-member cluster from a snapshot.

    `etcd_dir` must not exist. `bump_revision` increases the revision and marks all earlier revisions as compacted,
    which forces watchers to reload the state.
    """
    bump_flags = [f"--bump-revision={REVISION_BUMP}", "--mark-compacted"] if bump_revision else []
    await _run(
        tool,
        "snapshot",
        "restore",
        str(snapshot),
        f"--data-dir={etcd_dir}",
        f"--name={member.name}",
        f"--initial-cluster={member.name}={member.peer_url}",
        f"--initial-advertise-peer-urls={member.peer_url}",
        f"--initial-cluster-token={member.token}",
        *bump_flags,
        timeout_s=_RESTORE_TIMEOUT_S,
    )


async def _run(tool: Path, *arguments: str, timeout_s: float) -> str:
    process = await asyncio.create_subprocess_exec(
        str(tool),
        *arguments,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env=build_environment(_MEMORY_BYTES),
    )
    try:
        async with asyncio.timeout(timeout_s):
            stdout, stderr = await process.communicate()
    except TimeoutError as error:
        raise BackupError(f"`etcdutl {' '.join(arguments[:2])}` took longer than {timeout_s:g} s") from error
    finally:
        if process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()
    if process.returncode:
        lines = (stderr or stdout).decode(errors="replace").strip().splitlines()
        raise CorruptBackup(f"`etcdutl {' '.join(arguments[:2])}` failed: {lines[-1] if lines else process.returncode}")
    return stdout.decode(errors="replace")
