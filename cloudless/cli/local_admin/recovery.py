"""Recover a cluster after a loss of quorum. The recovery uses the data directory of a surviving coordinator.

The CLI inspects the data directory, queries the other coordinators, stops the local coordinator, rebuilds the etcd
member and prints the next steps.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import socket
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.cli.local_admin.restore_target import build_peer_url
from cloudless.cli.options.client_options import Options
from cloudless.client.operations.cluster.quorum_probe import probe_coordinator
from cloudless.core.backups.state.quorum_recovery import OtherCoordinator, RecoveryCheck, check_recovery
from cloudless.errors import CloudlessError, DataDirInUse, DataDirLocked, FieldViolation, InvalidSpec
from cloudless.etcd.binary_lookup import EtcdBinary
from cloudless.offline.backup_restore import IDENTITY_DIR
from cloudless.offline.member_rebuild import find_ready, finish
from cloudless.offline.quorum_recovery import RecoveryResult, SurvivorInfo, inspect_survivor, rebuild_from_survivor
from cloudless.ports import Credentials
from cloudless.settings import read_coordinator_settings

_QUERY_TIMEOUT_S = 3.0
_STOP_TIMEOUT_S = 20.0
_LOCK_POLL_S = 0.02


@dataclass(frozen=True, slots=True)
class RecoveryPlan:
    """The result of inspecting a data directory, and the recovery plan based on it.

    `silent` maps the node ID of each unresponsive coordinator to its address.
    """

    data_dir: Path
    found: SurvivorInfo
    peer_url: str
    running_pid: int
    neighbours: tuple[OtherCoordinator, ...]
    silent: Mapping[str, str]
    outlook: RecoveryCheck

    def steps(self) -> list[str]:
        """Return the recovery steps as human-readable sentences."""
        found, steps = self.found, []
        if self.running_pid:
            steps.append(
                f"stop coordinator {found.node_id} (pid {self.running_pid}), because the cluster has lost quorum"
            )
        steps.append("copy the coordinator's etcd data, and mark all Raft log entries in the copy as committed")
        steps.append(
            f"create a single-member etcd cluster from the copied data (coordinator {found.node_id}, peer URL "
            f"{self.peer_url})"
        )
        steps.append(
            f"move the old etcd data to a subdirectory of {self.data_dir}, and replace it with the recovered data"
        )
        return steps


@dataclass(frozen=True, slots=True)
class RecoveryOutcome:
    """The result of a recovery. `stopped_pid` is 0 if no coordinator was running."""

    recovered: RecoveryResult
    stopped_pid: int


def plan_recovery(
    data_dir: Path, raft_address: str | None, ask: tuple[str, ...], options: Options, identity_dir: Path | None = None
) -> RecoveryPlan:
    """Inspect a data directory and return a recovery plan, without changing anything.

    Raises RecoveryRefused or InvalidSpec.
    """
    if not data_dir.is_dir():
        raise DataDirInUse(
            f"directory {data_dir} does not exist",
            hint="specify the data directory of the surviving coordinator with --data-dir",
        )
    datadir = DataDir(data_dir)
    found = inspect_survivor(datadir)
    node_ids = {address: node_id for node_id, address in found.addresses.items() if node_id != found.node_id}
    timeout_s, credentials = (
        min(_QUERY_TIMEOUT_S, options.timeout_s),
        _credentials(identity_dir or data_dir / IDENTITY_DIR, options),
    )
    running_pid = _lock_owner(datadir)
    own_address = _find_api_address(running_pid)
    if own_address:  # the local coordinator is the best source for whether it has a quorum
        node_ids[own_address] = found.node_id
    addresses = {**node_ids, **{address: node_ids.get(address, "") for address in ask}}
    with ThreadPoolExecutor(max_workers=8) as threads:
        results = threads.map(
            lambda address: probe_coordinator(address, found.cluster_id, timeout_s, credentials), addresses
        )
        responses = dict(zip(addresses, results, strict=True))
    local = next((response for response in responses.values() if response and response.node_id == found.node_id), None)
    neighbours = tuple(response for response in responses.values() if response and response.node_id != found.node_id)
    outlook = check_recovery(found.survivor, found.voters, neighbours)
    if local is not None and local.has_leader:
        outlook = RecoveryCheck(
            refusal=f"coordinator {found.node_id} is running and its cluster has a leader, so no recovery is needed"
        )
    elif local is None and running_pid and not outlook.refusal:
        outlook = RecoveryCheck(
            refusal=f"cannot check whether the cluster still has a leader: coordinator {found.node_id} (pid "
            f"{running_pid}) is running on this host but is not responding",
            hint="specify the coordinator's API address with --ask, or stop the coordinator first",
            can_override=True,
        )
    if not (raft_address or found.peer_url):
        raise InvalidSpec(
            [
                FieldViolation(
                    "--raft-address",
                    "is required because the data directory does not contain a readable Raft address",
                )
            ],
            hint="set --raft-address to the value that CLOUDLESS_RAFT_ADDR will have after the recovery",
        )
    return RecoveryPlan(
        data_dir=datadir.path,
        found=found,
        peer_url=_peer_url(raft_address, found.peer_url),
        running_pid=running_pid,
        neighbours=neighbours,
        silent={
            addresses[address] or address: address
            for address, response in responses.items()
            if response is None and address != own_address
        },
        outlook=outlook,
    )


async def run_recovery(prospect: RecoveryPlan, binary: EtcdBinary, *, resumes_dns: bool) -> RecoveryOutcome:
    """Stop the local coordinator if it is running, and rebuild its etcd member from its data directory. The old data is
    kept.

    Raises BackupError or DataDirLocked.
    """
    datadir = DataDir(prospect.data_dir)
    stopped = await _lock(datadir, prospect.running_pid)
    try:
        # Inspect the data again, because the coordinator may have written to it before it stopped.
        survivor = inspect_survivor(datadir)
        recovered = await rebuild_from_survivor(datadir, survivor, prospect.peer_url, binary, resumes_dns=resumes_dns)
        return RecoveryOutcome(recovered, prospect.running_pid if stopped else 0)
    finally:
        datadir.unlock()


def is_interrupted(data_dir: Path) -> bool:
    return data_dir.is_dir() and find_ready(DataDir(data_dir)) is not None


def finish_interrupted(data_dir: Path) -> bool:
    """Resume a cluster recovery that was interrupted after the new etcd member was created.

    Return whether such a recovery existed.
    """
    if not is_interrupted(data_dir):
        return False
    datadir = DataDir(data_dir)
    datadir.lock()
    try:
        ready = find_ready(datadir)
        if ready is not None:
            finish(datadir, ready)
        return ready is not None
    finally:
        datadir.unlock()


def _credentials(identity_dir: Path, options: Options) -> Credentials | None:
    """Return the credentials of the local coordinator, falling back to the user's credentials."""
    own = IdentityDir(identity_dir).load() if identity_dir.is_dir() else None
    return own or options.credentials()


def _peer_url(raft_address: str | None, recorded_url: str) -> str:
    """Return the peer URL of the recovered etcd member.

    This is the recorded URL unless `raft_address` is given. A new address keeps the recorded URL's scheme.
    """
    return (
        build_peer_url(raft_address, "--raft-address", recorded_url.partition("://")[0] or "https")
        if raft_address
        else recorded_url
    )


def _lock_owner(datadir: DataDir) -> int:
    """Return the PID of the coordinator that has locked the data directory, or 0 if the directory is not locked."""
    try:
        datadir.lock()
    except DataDirLocked:
        with contextlib.suppress(OSError, ValueError, KeyError, TypeError):
            owner = json.loads(datadir.lock_file.read_bytes())
            if owner["host"] == socket.gethostname():  # never signal a PID from another host or container
                return int(owner["pid"])
        raise
    datadir.unlock()
    return 0


def _find_api_address(pid: int) -> str:
    """Return the API address of the coordinator process `pid`, or "" if the address cannot be determined."""
    try:
        raw = Path(f"/proc/{pid}/environ").read_bytes() if pid else b""
        environ = dict(entry.split("=", 1) for entry in os.fsdecode(raw).split("\0") if "=" in entry)
        return read_coordinator_settings(environ).advertise_address if environ else ""
    except (OSError, CloudlessError):
        return ""


async def _lock(datadir: DataDir, pid: int) -> bool:
    """Lock the coordinator's data directory. If a running coordinator holds the lock, stop that coordinator first.
    Return whether one was stopped.

    A supervisor may restart the coordinator immediately, so the lock is polled at short intervals.
    """
    deadline_s = time.monotonic() + _STOP_TIMEOUT_S
    if pid:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
    while True:
        try:
            datadir.lock()
            return bool(pid)
        except DataDirLocked:
            if not pid or time.monotonic() > deadline_s:
                raise
        await asyncio.sleep(_LOCK_POLL_S)
