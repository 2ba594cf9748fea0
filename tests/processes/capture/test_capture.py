"""Capture the volumes of real processes and containers."""

import asyncio
import os
import subprocess
from contextlib import closing, nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.adapters.volume_backups import freezer
from cloudless.adapters.volume_backups.copy_on_write import try_snapshot
from cloudless.agent.backups.crash_recovery import SNAPSHOT, clean_up_capture
from cloudless.agent.backups.dump_command import run_dump
from cloudless.core.model import Probe, ProbeKind, TaskState
from cloudless.core.tasks.probes import ProbeAnswer
from cloudless.core.tasks.state_machine_types import ProbePurpose
from cloudless.errors import BackupError, InsufficientDiskSpace, NotFound
from cloudless.ports import LogChunk
from tests.docker_engine import image_layer
from tests.processes.capture.capture_fixtures import only_docker, only_process
from tests.processes.capture.node import DATA, mounted_filesystem, running_node
from tests.waiting import DEADLINE_S, NEVER_S, until

pytestmark = pytest.mark.root

WRITER = "while :; do echo >>/mnt/count; done"


async def wait_for_write(node):
    path = node.data / "count"
    await until(path.exists)
    size = path.stat().st_size
    await until(lambda: path.stat().st_size > size)


async def test_volumes_are_captured_at_one_moment_and_the_task_runs_during_the_upload(node):
    log = replace(DATA, name="log", mount_path="/srv")
    await node.start("while :; do echo >>/srv/count; echo >>/mnt/count; done", volumes=(DATA, log))
    await wait_for_write(node)
    async with node.capture.copy(["log", "data"], DEADLINE_S) as capture:
        await wait_for_write(node)
        sizes = {name: (volume.path / "count").stat().st_size for name, volume in capture.volumes.items()}
        assert sizes["log"] - sizes["data"] in (0, 1)
        assert (capture.volumes["data"].file_count, capture.volumes["data"].size_bytes) == (1, sizes["data"])
        assert capture.freeze_s > 0 or capture.method == "snapshot"
    assert node.list_staging() == []


@only_process
async def test_a_freeze_that_exceeds_its_timeout_fails_and_recommends_a_dump(node):
    await node.start(WRITER)
    with pytest.raises(BackupError, match=r"freeze timeout of 0.05 s.*dump command"):
        await node.run_frozen(lambda: asyncio.sleep(NEVER_S), 0.05)
    await wait_for_write(node)


@only_process
async def test_a_task_outside_of_a_v1_freezer_cgroup_is_frozen_too(node):
    await node.start(WRITER)
    group = node.executor.groups.find("t1")
    if path := group.paths.get("freezer"):  # as if an earlier release had started the task
        for pid in group.members():
            (freezer.CGROUP_ROOT / "freezer/cgroup.procs").write_text(str(pid))
        path.rmdir()

    async def check():
        (frozen,) = filter(freezer.is_frozen, node.executor.groups.find("t1").directories)
        assert str(node.runner.tasks["t1"].pid) in (frozen / "cgroup.procs").read_text().split()

    await node.run_frozen(check)


@only_process
async def test_readers_are_not_frozen_and_a_writer_that_cannot_wait_fails_the_backup(node):
    await node.start(volumes=(replace(DATA, read_only=True),))
    async with node.capture.copy(["data"]) as capture:
        assert capture.freeze_s == 0
    with pytest.raises(BackupError, match="container t2 had to start"):
        await node.run_frozen(lambda: node.start(WRITER, "t2"), 0.05)


async def test_probes_and_starts_wait_for_the_end_of_the_freeze(node):
    probe = Probe(kind=ProbeKind.EXEC, command=("true",), period_s=0.05, timeout_s=DEADLINE_S, failure_threshold=1)
    await node.start(task_id="probed", liveness_probe=probe)
    results = node.runner.probes.results
    await until(lambda: results[ProbePurpose.LIVENESS, ProbeAnswer.SUCCESS])

    async def start_writer():
        node.runner.assign(node.build(WRITER))
        await node.start(task_id="unrelated", volumes=())
        assert not (node.data / "count").exists()

    await node.run_frozen(start_writer)
    await wait_for_write(node)
    successes = results[ProbePurpose.LIVENESS, ProbeAnswer.SUCCESS]
    await until(lambda: results[ProbePurpose.LIVENESS, ProbeAnswer.SUCCESS] > successes)
    assert not results[ProbePurpose.LIVENESS, ProbeAnswer.FAILURE]
    assert node.runner.tasks["probed"].state is TaskState.RUNNING


@only_docker
@pytest.mark.parametrize("freeze_s", [1.5, pytest.param(12, marks=pytest.mark.slow)])
async def test_dockers_health_check_does_not_fail_during_a_freeze(node, freeze_s):
    with closing(node.daemon.client()) as client:
        # Before version 23, the delayed start of a check counts toward its timeout.
        timeout_s = 8 if int(client.version()["Version"].split(".")[0]) >= 23 else 30
        check = f'HEALTHCHECK --interval=500ms --timeout={timeout_s}s --retries=1 CMD ["true"]'
        client.import_image_from_data(image_layer(), repository="cloudless-test/checked", tag="1", changes=[check])
        await node.start(image="cloudless-test/checked:1")

        def read_health():
            return client.inspect_container("cloudless-t1-1")["State"]["Health"]

        await until(lambda: read_health()["Status"] == "healthy")
        with pytest.raises(BackupError, match="freeze timeout"):
            await node.run_frozen(lambda: until(lambda: read_health()["Status"] != "healthy"), freeze_s)
        log = read_health()["Log"]
        await until(lambda: read_health()["Log"] != log)
        assert {entry["ExitCode"] for entry in read_health()["Log"]} == {0}


@only_docker
async def test_a_task_stays_ready_if_docker_reports_it_as_unhealthy(node):
    """Docker 20.10 reports this status after a long freeze. Here, the check's short timeout causes it."""
    with closing(node.daemon.client()) as client:
        check = 'HEALTHCHECK --interval=500ms --timeout=1ms --retries=1 CMD ["sleep", "0.05"]'
        client.import_image_from_data(image_layer(), repository="cloudless-test/impatient", tag="1", changes=[check])
        probe = Probe(kind=ProbeKind.EXEC, of_image=True, period_s=0.5, timeout_s=DEADLINE_S, failure_threshold=1)
        await node.start(image="cloudless-test/impatient:1", readiness_probe=probe, liveness_probe=probe)
        await until(lambda: client.inspect_container("cloudless-t1-1")["State"]["Health"]["Status"] == "unhealthy")
        await until(lambda: node.runner.tasks["t1"].ready)
        assert (node.runner.tasks["t1"].attempt, node.runner.tasks["t1"].unhealthy) == (1, "")


async def test_a_dump_contains_only_the_standard_output_of_a_successful_command(node):
    await node.start()
    assert await node.dump("echo note >&2; head -c 700000 /dev/zero") == bytes(700_000)
    for script, options, message in (
        ("echo partial; echo no such table >&2; exit 3", {}, "exited with code 3: no such table$"),
        ("true", {}, "printed nothing"),
        ("echo partial; sleep 3600", {"timeout_s": 0.2}, "exceeded its timeout"),
        ("echo data", {"workload": "other"}, "no running container"),
    ):
        with pytest.raises(BackupError, match=message):
            await node.dump(script, **options)
    assert node.list_staging() == []


async def test_a_dump_whose_end_docker_has_discarded_is_rejected():
    async def output():
        yield LogChunk("stdout", b"the first rows" * 100)

    execution = SimpleNamespace(output=output, wait=lambda: asyncio.sleep(0, result=0))
    target = SimpleNamespace(request=None, executor=SimpleNamespace(exec=lambda _: nullcontext(execution)))
    with pytest.raises(BackupError, match="cut off"):
        await run_dump(target, ("pg_dumpall",), DEADLINE_S, lambda _: asyncio.sleep(0))


@only_process
async def test_a_missing_volume_is_not_captured_as_empty(node):
    await node.start()
    node.data.rename(node.data.with_name("elsewhere"))
    for volume_id, error in (("data", BackupError), ("../tasks", NotFound)):
        with pytest.raises(error, match=r"is missing|not stored"):
            async with node.capture.copy([volume_id]):
                pass


@pytest.fixture
def small_disk(tmp_path):
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", tmp_path], check=True)
    yield tmp_path
    subprocess.run(["umount", "--lazy", tmp_path], check=True)


async def test_staging_never_fills_the_disk(small_disk):
    async def upload_while_the_volume_grows():
        async with node.capture.copy(["data"], DEADLINE_S):
            (node.data / "more").write_bytes(b"x" * (20 << 20))
            await asyncio.sleep(NEVER_S)

    async with running_node(small_disk / "agent") as node:
        await node.start()
        (node.data / "file").write_bytes(b"x" * (20 << 20))
        with pytest.raises(InsufficientDiskSpace):
            await upload_while_the_volume_grows()
        with pytest.raises(InsufficientDiskSpace, match="the copy needs 4"):
            await upload_while_the_volume_grows()
        assert node.list_staging() == []


@pytest.mark.slow
@pytest.mark.parametrize(("filesystem", "method"), [("xfs", "reflink"), ("btrfs", "snapshot")])
async def test_a_cloned_volume_needs_no_space_for_its_data(tmp_path, filesystem, method):
    with mounted_filesystem(tmp_path, filesystem, 600) as disk:
        async with running_node(disk / "agent") as node:
            await node.start()
            (node.data / "file").touch()
            if filesystem == "btrfs":  # usual for databases
                subprocess.run(["chattr", "+C", node.data / "file"], check=True)
            content = os.urandom(1 << 20) * 300
            (node.data / "file").write_bytes(content)
            async with node.capture.copy(["data"], DEADLINE_S) as capture:
                assert capture.method == method
                assert (capture.volumes["data"].path / "file").read_bytes() == content
            assert node.list_staging() == []


@pytest.mark.slow
async def test_nested_subvolumes_are_copied_and_an_abandoned_snapshot_is_deleted(tmp_path):
    with mounted_filesystem(tmp_path, "btrfs", 600) as disk:
        async with running_node(disk / "agent") as node:
            await node.start()
            subprocess.run(["btrfs", "subvolume", "create", node.data / "nested"], check=True)
            (node.data / "nested/file").write_text("kept")
            async with node.capture.copy(["data"], DEADLINE_S) as capture:
                assert (capture.volumes["data"].path / "nested/file").read_text() == "kept"
            assert try_snapshot(node.data_dir / SNAPSHOT) == disk
            clean_up_capture(node.data_dir)
            assert node.list_staging() == []
