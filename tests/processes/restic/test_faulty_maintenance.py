"""The leader's maintenance on SFTP and SeaweedFS with faults: it harms no intact snapshot, and finds real damage.

CLOUDLESS_TEST_MAINTENANCE_SEEDS sets the number of seeds for each server. Use `-rP` to see the faults of each run.
"""

import asyncio
import itertools
import os
import random
import shutil
from contextlib import asynccontextmanager, nullcontext
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from cloudless.adapters.restic import repository as adapter
from cloudless.adapters.restic.repository import Repository
from cloudless.coordinator.backups.recovery.target_maintenance import maintain_target
from cloudless.coordinator.backups.volumes import pruning_job, repositories
from cloudless.coordinator.backups.volumes.job_context import JobContext
from cloudless.core.backups.recovery import state_backups
from cloudless.core.backups.recovery import target_layout as layout
from cloudless.core.backups.state import RetentionPolicy
from cloudless.core.backups.volumes.catalog import repository_key
from cloudless.core.backups.volumes.planner import Job
from cloudless.core.backups.volumes.transitions import Operation
from cloudless.core.model import BackupAttempt, VolumeSnapshot
from cloudless.errors import BackupError, CorruptBackup, TargetFailed
from tests.backup_servers import s3_server, sftp_server
from tests.processes.restic.faulty_targets import Faults, s3_proxy, sftp_proxy
from tests.processes.state_repository_fixtures import Target
from tests.restic_binary import needs_restic
from tests.unit.coordinator.backups.volumes.backup_rig import DAY_S, KEEP_ONE, backup_rig

pytestmark = needs_restic
SEEDS = int(os.environ.get("CLOUDLESS_TEST_MAINTENANCE_SEEDS", "1"))
STATES, FILES = "cluster", "artifacts/shop"
DAMAGE = (None, "altered", None, "missing", None, "truncated", None)


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    """Three states and three snapshots of files. The second snapshot's pack also has data of the third."""
    target = Target(tmp_path_factory.mktemp("template"))
    source, packs = target.root / "source", []
    source.mkdir()
    for number in range(3):
        (source / "own").write_bytes(os.urandom(40_000))
        if number < 2:
            (source / "common").write_bytes(os.urandom(2_000))
        asyncio.run(target.open(FILES).back_up(source, layout.format_artifact_tags(str(number), 2)))
        packs.append(max(set(target.root.glob(f"{FILES}/data/*/*")) - set(packs), key=os.path.getsize))
        target.add_state(1000 * (number + 1), str(number))
    ids = {path: [other.id for other in asyncio.run(target.open(path).list_snapshots())] for path in (STATES, FILES)}
    return SimpleNamespace(root=target.root, ids=ids, packs=[pack.relative_to(target.root) for pack in packs])


@pytest.fixture(scope="module", params=["sftp", "s3"])
def server(request, tmp_path_factory):
    """`publish` makes a directory available in the server, and returns its location."""
    directory, faults = tmp_path_factory.mktemp("server"), Faults()
    if request.param == "sftp":
        with sftp_server(directory) as access, sftp_proxy(directory, faults):
            prefix = access.location.partition(str(directory))[0]
            yield SimpleNamespace(access=access, faults=faults, publish=lambda root: f"{prefix}{root}")
        return
    boto3 = pytest.importorskip("boto3")
    with s3_server(directory) as access, s3_proxy(upstream := access.location.split("/")[2], faults) as address:
        session = boto3.Session(access.s3_access_key_id, access.s3_secret_access_key, region_name="us-east-1")
        client = session.client("s3", endpoint_url=f"http://{upstream}")
        client.create_bucket(Bucket="backups")

        def publish(root):
            for path in filter(os.path.isfile, root.rglob("*")):
                client.put_object(Bucket="backups", Key=str(path.relative_to(root.parents[1])), Body=path.read_bytes())
            return f"s3:http://{address}/backups/{root.relative_to(root.parents[1])}"

        yield SimpleNamespace(access=access, faults=faults, publish=publish)


def deploy(server, template, directory, damage):
    """Return a function that opens the repositories in a copy of the template, and the IDs of the damaged snapshots."""
    root, position = shutil.copytree(template.root, directory / "target"), 1 if damage == "altered" else 2
    if damage:
        pack = root / template.packs[position]
        content = pack.read_bytes()
        pack.unlink()
        if damage != "missing":
            pack.write_bytes(content[:20_000] + (bytes(8) + content[20_008:]) * (damage == "altered"))
    location = server.publish(root)

    def open_path(path):
        access = replace(server.access, location=f"{location}/{path}", password="the-key")
        return Repository(access, work_dir=directory)

    return open_path, {template.ids[FILES][position]} if damage else set()


def plan_faults(rng, horizon):
    """Start a fault at a random request, and more faults later. Each fault lasts for some requests of the same kind."""
    numbers, start, pending = itertools.count(), rng.randrange(horizon), {}

    def plan(request):
        if (number := next(numbers)) == start or (number > start and rng.random() < 0.03):
            fault, length = rng.choice([("cut", 1), ("cut", 2), ("deny", 2), ("deny", 1000), ("empty", 2)])
            pending[request] = itertools.repeat(fault, length if request.startswith("read") else min(length, 1))
        return next(pending.get(request, iter(())), None)

    return plan


@asynccontextmanager
async def state_maintenance(open_path, template, directory):
    """Yield a function that runs the maintenance, and returns the marked snapshots and any error."""

    async def run():
        try:
            return await maintain_target(open_path, directory, 9000, prune=True), None
        except CorruptBackup:
            raise
        except BackupError as error:
            return set(), error

    with patch.object(state_backups, "RETENTION", RetentionPolicy(last=2, daily=0, weekly=0)):
        yield run


@asynccontextmanager
async def volume_maintenance(open_path, template, directory):
    async with backup_rig(directory) as rig:
        await rig.add_target()
        await rig.enable(**KEEP_ONE | {"keep_last": 2})
        await rig.call("RunVolumeBackup", volume="data")
        snapshots = tuple(VolumeSnapshot(id=snapshot_id) for snapshot_id in template.ids[FILES])
        await rig.put(repository_key(rig.repository), replace(rig.repository, snapshots=snapshots))
        cluster, nodes = rig.service.cluster, SimpleNamespace(open=nullcontext)
        opener = repositories.Repositories(rig.view, rig.service.issuer, nodes)
        dependencies = SimpleNamespace(replica=cluster.replica, repositories=opener, clock=rig.service.clock)

        async def run():
            rig.skipped_s += 8 * DAY_S
            job, failure = Job(Operation.PRUNING, (rig.repository,)), None
            try:
                await pruning_job.prune(
                    JobContext(dependencies, cluster.committer, job, 1, BackupAttempt(id="test"), False)
                )
            except BackupError as error:
                failure = error
            return {snapshot.id for snapshot in rig.repository.snapshots if snapshot.damage}, failure

        with patch.object(repositories, "Repository", lambda _: open_path(FILES)):
            yield run


@pytest.mark.parametrize("seed", range(SEEDS))
async def test_random_faults_harm_no_intact_snapshot(server, template, tmp_path, seed):
    rng, faults, damage = random.Random(seed), server.faults, DAMAGE[seed % len(DAMAGE)]
    maintenance, paths = (volume_maintenance, [FILES]) if seed % 2 else (state_maintenance, [FILES, STATES])
    open_path, damaged = deploy(server, template, tmp_path, damage)
    horizon = 50 * (len(paths) + bool(damage)) * (2 if server.access.ssh_private_key else 1)
    faults.hits.clear()
    async with maintenance(open_path, template, tmp_path) as run:
        with patch.object(faults, "plan", plan_faults(rng, horizon)):
            while not faults.hits["cut"] + faults.hits["deny"]:
                marked, error = await run()
                assert marked <= damaged
        print(f"\nseed {seed}: {maintenance.__name__}, damage {damage}, faults {dict(faults.hits)}, error {error!r}")
        assert await run() == (damaged, None)
    for path in paths:
        kept = template.ids[path][0 if damage else 1 :]
        assert [snapshot.id for snapshot in await open_path(path).list_snapshots()] == kept
        for snapshot_id in set(kept) - damaged:
            await open_path(path).restore(snapshot_id, tmp_path / snapshot_id)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "request_kind", "fault"),
    [
        ("repair packs", "read data", "deny"),
        ("repair index", "list data", "empty"),
        ("prune", "list snapshots", "empty"),
    ],
)
async def test_a_destructive_command_is_stopped_by_a_bad_read(server, template, tmp_path, command, request_kind, fault):
    open_path, damaged = deploy(server, template, tmp_path, None if command == "prune" else "altered")
    repository, run_restic = open_path(FILES), adapter.run_restic

    def plan(request):
        has_begun = command != "repair packs" or any(tmp_path.glob("cloudless-pack-*/pack-*"))
        return fault if request == request_kind and has_begun else None

    async def run_with_fault(access, call):
        with patch.object(server.faults, "plan", plan if " ".join(call.arguments).startswith(command) else None):
            return await run_restic(access, call)

    with patch.object(adapter, "run_restic", run_with_fault), pytest.raises(TargetFailed):
        await (repository.prune(3) if command == "prune" else repository.check(repair=True))
    assert (await repository.check(repair=True)).damaged_ids == damaged
