"""The real backup handlers and controller in virtual time, with in-memory repositories and agents."""

import secrets
from collections import Counter, defaultdict
from contextlib import aclosing, asynccontextmanager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

from cloudless.adapters.restic.checker import CheckResult
from cloudless.agent.backups.operations import BackupOperations
from cloudless.coordinator.api.backups.volumes import policies, targets
from cloudless.coordinator.api.backups.volumes.backups import VolumeBackupHandlers
from cloudless.coordinator.api.backups.volumes.key_replacement import KeyReplacementHandlers
from cloudless.coordinator.api.backups.volumes.policies import PolicyHandlers
from cloudless.coordinator.api.backups.volumes.recovery_key import RecoveryKeyHandlers
from cloudless.coordinator.backups.volumes import repositories, target_probe
from cloudless.coordinator.backups.volumes.agent_calls import read_result
from cloudless.coordinator.backups.volumes.coordinator_steps import CoordinatorSteps
from cloudless.coordinator.backups.volumes.job_context import BackupDependencies
from cloudless.coordinator.backups.volumes.reconciler import VolumeBackupReconciler
from cloudless.coordinator.controllers.volume_backups import VolumeBackupController
from cloudless.core import keys
from cloudless.core.backups.methods.preset_checks import PresetResult
from cloudless.core.backups.volumes.catalog import list_repositories
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot, SnapshotTags, format_tags
from cloudless.core.model import ClusterRecord, NodeStatus, Reachability, Volume, VolumeRecord
from cloudless.core.monitoring.problems.volume_backup_problems import find_volume_backup_problems
from cloudless.errors import CorruptBackup, NotFound, RepositoryMissing, TargetFailed, WrongKey
from cloudless.offline import state_repositories
from cloudless.rpc.v1 import agent_backup_pb2 as agent_pb
from cloudless.rpc.v1 import volume_backup_pb2 as pb
from tests.harness.builders import DOCKER, build_node, build_workload
from tests.harness.virtual_time import running
from tests.unit.coordinator.identity.serving import CLUSTER_ID, context, serving
from tests.unit.coordinator.leading import CLOCK
from tests.waiting import DEADLINE_S

DAY_S = 86_400
WRITER = {"s3_access_key_id": "writer", "s3_secret_access_key": "the-writer-secret"}
APPENDER = {"s3_access_key_id": "appender", "s3_secret_access_key": "the-appender-secret"}
KEEP_ONE = {"keep_last": 1, "keep_daily": 0, "keep_weekly": 0, "keep_monthly": 0}


@dataclass
class StoredRepository:
    passwords: set
    snapshots: dict = field(default_factory=dict)


class FakeRepository:
    def __init__(self, rig, access, fallback_passwords=()):
        self.rig, self.access = rig, access
        self.passwords = {access.password, *fallback_passwords}

    def open(self):
        self.rig.inject("open")
        stored = self.rig.storage.get(self.access.location)
        if stored is None:
            raise RepositoryMissing("no repository")
        if self.passwords.isdisjoint(stored.passwords):
            raise WrongKey("wrong password")
        return stored

    async def exists(self):
        return self.access.location in self.rig.storage and bool(self.open())

    async def initialize(self, extra_password=""):
        await self.rig.work("initialize")
        self.rig.storage.setdefault(self.access.location, StoredRepository({self.access.password}))
        self.open().passwords.update(filter(None, [extra_password]))

    async def accepts(self, password):
        return await self.exists() and password in self.open().passwords

    async def add_key(self, password):
        await self.rig.work("key")
        self.rig.inject("key")
        self.open().passwords.add(password)

    async def remove_keys(self, password):
        await self.rig.work("key")
        assert await self.accepts(self.access.password)
        self.open().passwords.discard(password)

    async def list_snapshots(self, expected_ids=()):
        await self.rig.work("list")
        return list(self.open().snapshots.values())

    async def back_up(self, path, tags):
        snapshot = ResticSnapshot(id=secrets.token_hex(32), time_ms=0, tags=tags, file_count=1, size_bytes=1)
        self.open().snapshots[snapshot.id] = snapshot
        return snapshot

    async def forget(self, ids, prune=False):
        await self.prune()
        for snapshot_id in ids:
            self.open().snapshots.pop(snapshot_id, None)

    async def prune(self, snapshot_count=0):
        await self.rig.work("prune")
        self.rig.inject("prune")
        if self.access.s3_access_key_id == "appender":
            raise TargetFailed("access denied")

    async def check_structure(self):
        await self.rig.work("structure")
        self.rig.inject("structure")
        return self.rig.corrupted.isdisjoint(self.open().snapshots)

    async def check(self, subset, *, repair):
        self.rig.checks.append(subset)
        await self.rig.work("check")
        self.rig.inject("check")
        damaged_ids = frozenset(self.rig.corrupted.intersection(self.open().snapshots))
        return CheckResult(damaged_ids=damaged_ids) if repair else CheckResult(is_unrepaired=bool(damaged_ids))


class FakeAgents:
    def __init__(self, rig):
        self.rig, self.backups, self.verifications = rig, [], []
        self.operations = defaultdict(BackupOperations)

    async def back_up(self, node_id, request, on_progress):
        key = tuple(source.volume_id for source in request.volumes)
        return await self.call(node_id, key, self.run_backup, request, agent_pb.BackUpVolumesResponse, on_progress)

    async def verify(self, node_id, request, on_progress):
        key = (request.source.snapshot_id,)
        await self.call(node_id, key, self.run_verification, request, agent_pb.VerifySnapshotResponse, on_progress)

    async def call(self, node_id, key, work, request, response, on_progress):
        self.rig.inject("connect")
        stream = self.operations[node_id].stream(key, partial(work, node_id, request), response, request.attachment)
        async with aclosing(stream):
            return await read_result(node_id, stream, on_progress)

    async def cancel(self, node_id, operation_id):
        await self.operations[node_id].cancel(operation_id)

    async def run_backup(self, node_id, request, progress):
        self.backups.append(request)
        await self.rig.work("backup")
        self.rig.inject("backup")
        self.rig.inject(request.method or "freeze")
        result = agent_pb.BackUpVolumesResponse.Result(
            method=request.method or "freeze", captured_at_ms=self.rig.now_ms(), **self.rig.measurements
        )
        description = {"run_id": request.run_id, "method": result.method, "captured_at_ms": result.captured_at_ms}
        sizes = {"size_bytes": self.rig.size_bytes, "added_bytes": self.rig.added_bytes}
        for source in request.volumes:
            if self.rig.is_unchanged and (previous_id := source.previous_snapshot_id):
                result.snapshots.add(volume_id=source.volume_id, snapshot_id=previous_id, is_unchanged=True)
                continue
            tags = SnapshotTags(volume_name=source.volume_name, file_count=1, size_bytes=1, **description)
            snapshot = await FakeRepository(self.rig, source.repository).back_up(None, format_tags(tags))
            result.snapshots.add(volume_id=source.volume_id, snapshot_id=snapshot.id, **sizes)
        for saved in result.snapshots:
            saved.warning = self.rig.warning
        progress.update("uploading")
        await CLOCK.sleep(2.2)
        return result

    async def run_verification(self, node_id, request, progress):
        self.verifications.append(request)
        await self.rig.work("verify")
        await CLOCK.sleep(0.1)
        self.rig.inject("verify")
        self.rig.inject(node_id)
        if not request.read_only:
            self.rig.inject("unpack")
        if request.source.snapshot_id not in FakeRepository(self.rig, request.source.repository).open().snapshots:
            raise NotFound("no snapshot")
        if request.source.snapshot_id in self.rig.corrupted:
            raise CorruptBackup("a pack is corrupted")
        return agent_pb.RestoredSnapshot()


class Rig:
    """`faults` maps a step, or the name of a verifying node, to the error that it raises."""

    def __init__(self, service):
        self.service, self.view, self.agents = service, service.view, FakeAgents(self)
        self.storage, self.faults, self.corrupted, self.skipped_s = {}, {}, set(), 0
        self.checks = []
        self.size_bytes = 0
        self.added_bytes = 0
        self.measurements = {}
        self.is_unchanged = False
        self.warning = ""
        self.version_access = ""
        self.profiles = {}
        self.share_bytes = {}
        self.preset_result = {}
        service.clock.wall_ms = self.now_ms
        self.durations_s, self.starts, self.active, self.term = {}, Counter(), [], 0
        self.coordinators = {name: CoordinatorSteps(name, self.connect_to_coordinator) for name in ("c0", "c1", "c2")}

    def connect_to_coordinator(self, name):
        self.inject(name)
        steps = self.coordinators[name]
        stub = SimpleNamespace(
            FollowRepositoryStep=steps.stream, CancelRepositoryStep=lambda request: steps.cancel(name, request.id)
        )
        return nullcontext(stub)

    async def work(self, step):
        self.starts[step] += 1
        self.active.append(step)
        try:
            await CLOCK.sleep(self.durations_s.get(step, 0))
        finally:
            self.active.remove(step)

    def now_ms(self):
        return CLOCK.wall_ms() + 1000 * self.skipped_s

    async def fetch_profiles(self, *_):
        return self.profiles

    async def fetch_share_bytes(self, node_id, *_):
        return self.share_bytes.get(node_id)

    async def check_presets(self, *arguments):
        return [PresetResult(check, **self.preset_result) for check in arguments[-2]]

    async def probe_version_access(self, *_):
        return self.version_access

    def list_events(self, kind):
        return [event.message for event in self.view.events.values() if event.kind == kind]

    def inject(self, step):
        if step in self.faults:
            raise self.faults[step]

    def lead(self, save_state_s=0, new_term=True):
        async def save_state(target):
            self.inject("save_state")
            await CLOCK.sleep(save_state_s)

        async def remove(access):
            del self.storage[access.location]

        service, cluster = self.service, self.service.cluster
        nodes = SimpleNamespace(open=nullcontext, grant=lambda access, *_, **__: nullcontext(access), remove=remove)
        nodes.start_session = lambda *_: CLOCK.sleep(0)
        self.term += new_term
        dependencies = BackupDependencies(
            replica=cluster.replica,
            repositories=repositories.Repositories(self.view, service.issuer, nodes),
            agents=self.agents,
            coordinator_steps=self.coordinators[f"c{self.term % 3}"],
            clock=service.clock,
            ids=service.access.ids,
            fetch_profiles=self.fetch_profiles,
            fetch_share_bytes=self.fetch_share_bytes,
            check_presets=self.check_presets,
            save_state=save_state,
        )
        controller = VolumeBackupController(cluster.replica, partial(VolumeBackupReconciler, dependencies))
        return running(controller.run(self.term, cluster.committer))

    async def settle(self, after_s=0):
        """Skip some time, and let a new leader do all due work. No retry becomes due during its term."""
        self.skipped_s += after_s
        async with self.lead():
            await CLOCK.sleep(10)

    async def call(self, method, /, **fields):
        classes = (
            targets.TargetHandlers,
            RecoveryKeyHandlers,
            KeyReplacementHandlers,
            PolicyHandlers,
            VolumeBackupHandlers,
        )
        (handler_class,) = (candidate for candidate in classes if hasattr(candidate, method))
        access, issuer = self.service.access, self.service.issuer
        opened = repositories.Repositories(self.view, issuer, None)
        handler = handler_class(SimpleNamespace(access=access, issuer=issuer, dialer=None, backup_repositories=opened))
        request_name = "EnableVolumeBackups" if method == "ValidateBackupSettings" else method
        return await getattr(handler, method)(getattr(pb, f"{request_name}Request")(**fields), context())

    async def add_target(self, **fields):
        defaults = {"name": "offsite", "url": "s3://bucket/prefix", "credentials": WRITER}
        return await self.call("SetBackupTarget", **defaults | fields)

    async def enable(self, volume="data", **fields):
        return await self.call("EnableVolumeBackups", namespace="default", volume=volume, **fields)

    async def protect(self, **fields):
        await self.add_target()
        await self.enable(**fields)
        await self.settle()

    async def put(self, key, record):
        await self.service.cluster.put(key, record)
        await self.service.cluster.replica.linearize(timeout_s=DEADLINE_S)

    async def put_volume(self, name="data", namespace="default", **fields):
        fields = {"id": f"{namespace}-{name}", "node_id": "n1", "agent_id": "disk-n1", **fields}
        await self.put(keys.volume(namespace, name), VolumeRecord(namespace=namespace, name=name, **fields))

    async def put_workload(self, *mounts, name="db"):
        await self.put(
            keys.workload("default", name), build_workload(name, executor=DOCKER, image="db", volumes=mounts)
        )

    async def set_online(self, node_id, online):
        reachability = Reachability.REACHABLE if online else Reachability.UNREACHABLE
        await self.put(keys.node_status(node_id), NodeStatus(reachability=reachability, since_ms=self.now_ms()))

    @property
    def repository(self):
        (repository,) = list_repositories(self.view, "default", "data")
        return repository

    @property
    def stored_snapshots(self):
        return next(stored.snapshots for path, stored in self.storage.items() if path.endswith(self.repository.id))

    @property
    def problems(self):
        problems = find_volume_backup_problems(self.view, self.now_ms(), lambda _: True)
        return {problem.kind.removeprefix("volume-backup-"): problem for problem in problems if problem.volumes}


def claim(name):
    return Volume(name=name, mount_path=f"/{name}", persistent=True, claim=name)


@asynccontextmanager
async def backup_rig(directory):
    """Yield a cluster with the nodes n1 and n2, and the volume `data` of the workload `db` on n1."""
    async with serving(directory) as service:
        rig = Rig(service)
        await rig.put(keys.CLUSTER, ClusterRecord(id=CLUSTER_ID, feature_level="0.15"))
        for node_id in ("n1", "n2"):
            await rig.put(keys.node_info(node_id), build_node(node_id, agent_id=f"disk-{node_id}"))
            await rig.set_online(node_id, True)
        await rig.put_volume()
        await rig.put_workload(claim("data"))
        with (
            patch.object(repositories, "Repository", partial(FakeRepository, rig)),
            patch.object(target_probe, "Repository", partial(FakeRepository, rig)),
            patch.object(state_repositories, "Repository", partial(FakeRepository, rig)),
            patch.object(targets, "probe_version_access", rig.probe_version_access),
            patch.object(policies, "fetch_profiles", rig.fetch_profiles),
            patch.object(policies, "check_presets", rig.check_presets),
            patch.object(targets, "BackupAgents", lambda _: rig.agents),
        ):
            yield rig
