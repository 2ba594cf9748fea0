"""The time and memory that a real agent needs to back up and restore a volume, compared with plain restic.

The benchmark calls the agent as the leader does. The agent's repository has two keys, as in a cluster, and plain
restic's repository has one. Each size uses a new agent, so that their peak memory can be compared.
"""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import subprocess
import tempfile
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import grpc.aio

from cloudless.adapters.host.durable_files import sync_filesystem
from cloudless.adapters.restic.binary_lookup import find_restic
from cloudless.adapters.restic.repository import Repository
from cloudless.agent.state.volumes import volume_path
from cloudless.core.backups.volumes.repository_access import RepositoryAccess
from cloudless.core.model import Volume
from cloudless.errors import ToolMissing
from cloudless.rpc import codec
from cloudless.rpc.v1 import agent_backup_pb2 as pb
from cloudless.rpc.v1.agent_backup_pb2_grpc import AgentBackupServiceStub
from tests.bench.bench import Bench, Lacking
from tests.bench.figures import Figure, at_most, ratio
from tests.bench.sections.reactions import running_agent
from tests.processes.agent_process import Pair, primary_of
from tests.processes.scripted_coordinator import build_task
from tests.waiting import until

ROUNDS_BY_SIZE_GB = {1: 3, 5: 1}
FILE_MB = 10
RATIO_MAX = 1.3
SMALL_FILES = 200_000
SMALL_FILES_PAUSE_MAX_S = 5.0
_UPLOADER = "i=0; while echo new >/mnt/new-$i; do i=$((i + 1)); sleep 0.05; done"
_FREE_BYTES_MIN = 20 * 10**9
_TIMES = {
    "staging": "time to create the staging copy",
    "freeze": "time for which the task is frozen",
    "cleanup": "time to delete the staging copy",
    "backup": "time to upload the staging copy",
    "restore": "time to restore the volume",
}


async def measure(bench: Bench) -> list[Figure]:
    if os.geteuid() != 0 or shutil.disk_usage(tempfile.gettempdir()).free < bench.size(_FREE_BYTES_MIN):
        raise Lacking("needs root and 20 GB of free space in the temporary directory")
    try:
        restic = find_restic()
    except ToolMissing as error:
        raise Lacking(f"needs restic: {error}") from error
    bench.tool_versions["restic"] = (await asyncio.to_thread(_run, restic, "version")).split()[1]
    figures = [figure for size_gb in ROUNDS_BY_SIZE_GB for figure in await _measure_size(bench, restic, size_gb)]
    return [*add_memory_growth(figures), *await measure_small_files(restic, bench.size(SMALL_FILES))]


def add_memory_growth(figures: list[Figure]) -> list[Figure]:
    small, large = (figure.values for figure in figures if figure.unit == "MB")
    text = "peak memory of the agent with the large volume, relative to the small volume"
    return [*figures, ratio("memory_growth", text, large, small, at_most(1.05))]


async def _measure_size(bench: Bench, restic: Path, size_gb: int) -> list[Figure]:
    size_mb, rounds = bench.size(size_gb * 1000), []
    async with running_agent(alone=True, CLOUDLESS_RESTIC_BIN=str(restic)) as (agent, pair):
        address = await _start_writer(pair, "while date >>/mnt/log; do sleep 0.5; done")
        volume = volume_path(agent.data_dir, "v1")
        await asyncio.to_thread(_fill, volume, size_mb)
        async with grpc.aio.insecure_channel(address) as channel:
            for number in range(min(bench.rounds, ROUNDS_BY_SIZE_GB[size_gb])):
                times = await _time_agent(AgentBackupServiceStub(channel), volume, f"restored-{number}")
                times |= await asyncio.to_thread(_time_plain, restic, volume)
                bench.say(f"{size_mb} MB: " + ", ".join(f"{name} {value:.1f} s" for name, value in times.items()))
                rounds.append(times)
        peak_mb = _read_peak_mb(agent.pid)
    return build_figures(size_gb, size_mb, rounds, peak_mb)


def build_figures(size_gb: int, size_mb: int, rounds: list[dict[str, float]], peak_mb: float) -> list[Figure]:
    values = {name: tuple(times[name] for times in rounds) for name in rounds[0]}
    label = f"{size_mb / 1000:g} GB"
    figures = [Figure(f"{name}_{size_gb}", f"{text}, {label}", "s", values[name]) for name, text in _TIMES.items()]
    for name in ("backup", "restore"):
        text, plain = f"{name} time relative to plain restic, {label}", values[f"plain {name}"]
        figures.append(ratio(f"{name}_to_plain_{size_gb}", text, values[name], plain, at_most(RATIO_MAX)))
    return [*figures, Figure(f"memory_{size_gb}", f"peak memory of the agent, {label}", "MB", (peak_mb,))]


async def measure_small_files(restic: Path, count: int) -> list[Figure]:
    """Back up, verify and restore one directory of small files with the defaults, while new files arrive."""
    async with running_agent(alone=True, CLOUDLESS_RESTIC_BIN=str(restic)) as (agent, pair):
        address = await _start_writer(pair, _UPLOADER)
        volume = volume_path(agent.data_dir, "v1")
        await asyncio.to_thread(_create_uploads, volume, count)
        async with grpc.aio.insecure_channel(address) as channel:
            times = await _time_agent(AgentBackupServiceStub(channel), volume, "restored", verify=True)
        peak_mb = _read_peak_mb(agent.pid)
    return build_small_file_figures(count, times, peak_mb)


def build_small_file_figures(count: int, times: dict[str, float], peak_mb: float) -> list[Figure]:
    label, texts = f"{count:,} small files", _TIMES | {"verify": "time to verify the backup"}
    pause = f"{texts.pop('freeze')}, {label}"
    return [
        Figure("freeze_files", pause, "s", (times["freeze"],), at_most(SMALL_FILES_PAUSE_MAX_S)),
        *(Figure(f"{name}_files", f"{text}, {label}", "s", (times[name],)) for name, text in texts.items()),
        Figure("memory_files", f"peak memory of the agent, {label}", "MB", (peak_mb,)),
    ]


def _create_uploads(volume: Path, count: int) -> None:
    for number in range(count):
        (volume / f"upload-{number}").write_bytes(os.urandom(1000))


async def _start_writer(pair: Pair, script: str) -> str:
    """Start a task that keeps writing to the volume, and return the agent's address."""
    stream = primary_of(pair).stream
    task = build_task(
        "t1",
        *("sh", "-c", script),
        volumes=(Volume(name="data", mount_path="/mnt", persistent=True),),
        volume_ids={"data": "v1"},
        agent_id=stream.hello.info.agent_id,
    )
    stream.assign(task, revision=20)
    await until(lambda: primary_of(pair).state("t1") == "RUNNING")
    return stream.hello.info.address


def _fill(volume: Path, size_mb: int) -> None:
    for number in range(size_mb // FILE_MB):
        blocks = (os.urandom(4000) + b"row " * 1000 for _ in range(FILE_MB * 125))
        (volume / f"table-{number}").write_bytes(b"".join(blocks))
    sync_filesystem(volume)


async def _time_agent(stub: Any, volume: Path, restored_id: str, *, verify: bool = False) -> dict[str, float]:
    with tempfile.TemporaryDirectory(prefix="cloudless-bench-") as directory:
        access = RepositoryAccess(location=directory, password="agent")
        await Repository(replace(access, password="recovery")).initialize(access.password)
        repository = codec.to_message(access, pb.RepositoryAccess)
        source = {"volume_id": volume.name, "volume_name": "web.data.0", "repository": repository}
        backup = pb.BackUpVolumesRequest(volumes=[source], run_id="bench")
        saved, total_s = await _call(stub.BackUpVolumes, backup, volume)
        restore = pb.RestoreSnapshotRequest(
            source={"repository": repository, "snapshot_id": saved.snapshots[0].snapshot_id},
            volume={"id": restored_id, "namespace": "default", "name": "web.data.0"},
        )
        times = {}
        if verify:
            _, times["verify"] = await _call(
                stub.VerifySnapshot, pb.VerifySnapshotRequest(source=restore.source), volume
            )
        _, restore_s = await _call(stub.RestoreSnapshot, restore, volume)
    await asyncio.to_thread(_clear_restored, volume, volume.with_name(restored_id), saved.snapshots[0].size_bytes)
    return times | {
        "staging": saved.staging_s,
        "freeze": saved.freeze_s,
        "cleanup": total_s - saved.staging_s - saved.upload_s,
        "backup": saved.upload_s,
        "restore": restore_s,
    }


async def _call(method: Any, request: Any, volume: Path) -> tuple[Any, float]:
    await asyncio.to_thread(sync_filesystem, volume)
    started_s = time.monotonic()
    responses = [response async for response in method(request)]
    return responses[-1].result, time.monotonic() - started_s


def _clear_restored(volume: Path, directory: Path, expected_bytes: int) -> None:
    assert all(path.read_bytes() == (directory / path.name).read_bytes() for path in volume.glob("upload-*"))
    assert sum(path.stat().st_size for path in directory.iterdir()) == expected_bytes
    for path in directory.iterdir():
        path.unlink()


def _time_plain(restic: Path, volume: Path) -> dict[str, float]:
    with tempfile.TemporaryDirectory(prefix="cloudless-bench-") as directory:

        def run(*arguments: str) -> float:
            started_s = time.monotonic()
            _run(restic, f"--repo={directory}/repository", f"--cache-dir={directory}/cache", *arguments)
            sync_filesystem(volume)
            return time.monotonic() - started_s

        run("init")
        return {
            "plain backup": run("backup", str(volume)),
            "plain restore": run("restore", "latest", f"--target={directory}/restored"),
        }


def _run(restic: Path, *arguments: str) -> str:
    return subprocess.check_output([restic, *arguments], env={"RESTIC_PASSWORD": "plain"}, text=True)


def _read_peak_mb(pid: int) -> float:
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) / 1024
