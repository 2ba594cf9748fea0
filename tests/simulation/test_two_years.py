"""Two years of ordinary work on virtual time, with the real handlers and controllers.

Each day has a new leader, ten deployments with new tags and a backup of every volume. The rest of the day is skipped.
The node, restic and the transfer of images are simulated, and the cluster state is not uploaded.
"""

import asyncio
import hashlib
import json
from collections import Counter
from functools import partial

import pytest
from loguru import logger

from cloudless.coordinator.api.artifacts.artifact_pushes import ArtifactPushHandler, _Push
from cloudless.coordinator.controllers.artifact_replication import ArtifactKeeper
from cloudless.coordinator.controllers.compose_projects import ComposeProjectController
from cloudless.coordinator.controllers.garbage_collector import GarbageCollector
from cloudless.coordinator.controllers.workload_scheduler import WorkloadScheduler
from cloudless.coordinator.identity.audit_trail import AuditTrail
from cloudless.coordinator.identity.caller import AuthenticatedCaller, set_current_caller
from cloudless.core import keys
from cloudless.core.backups.volumes.catalog import list_repositories, list_volumes_with_data
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.identity.authorization import Caller
from cloudless.core.identity.ci_credentials import TTL_DEFAULT_S
from cloudless.core.model import ArtifactKind, IdentityRecord, NotificationStatus, Resources, Role, VolumeProfile
from cloudless.core.monitoring.notifications.planner import NotificationPlanner
from cloudless.core.monitoring.problems.credential_problems import find_expiring_credentials
from cloudless.core.state.releases import find_project
from cloudless.rpc.v1.artifact_pb2 import ReceiveArtifactResponse
from cloudless.rpc.v1.common_pb2 import WriteOptions
from tests.harness.builders import build_node
from tests.harness.virtual_time import eventually, freeze, running, virtually
from tests.unit.coordinator.backups.volumes.backup_rig import DAY_S, backup_rig
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.shop import Shop, build_manifest, mount

PROJECTS = [f"project-{number}" for number in range(20)]
DAYS = 730
WORK_S = 60
DAY_MS = 1000 * DAY_S


class Team:
    """The first project gets half of the deployments, and its built image also runs its database."""

    def __init__(self, rig):
        self.rig, self.cluster, self.access = rig, rig.service.cluster, rig.service.access
        self.shop = Shop(rig.service)
        self.notifications, self.notified = NotificationPlanner(), NotificationStatus()
        self.notice_days = []

    async def set_up(self):
        for key in (
            keys.workload("default", "db"),
            keys.volume("default", "data"),
            keys.node_info("n2"),
            keys.node_status("n2"),
        ):
            await self.shop.delete_key(key)
        await self.rig.put(
            keys.node_info("n1"),
            build_node("n1", Resources(cpu_millicores=64_000, memory_mb=256_000), agent_id="disk-n1"),
        )
        await self.rig.add_target()
        await self.rig.call("EnableVolumeBackups")
        for project in PROJECTS:
            await self.renew_credential(project)

    async def work(self, day):
        others = [PROJECTS[1 + (5 * day + number) % 19] for number in range(5)]
        async with self.rig.lead(), running(*self.lead(), self.shop.run_node()):
            await asyncio.gather(
                self.deploy(PROJECTS[0], [f"{day}.{number}" for number in range(5)]),
                *(self.deploy(project, [day]) for project in others),
                CLOCK.sleep(WORK_S),
            )
        self.rig.profiles = {
            volume.id: VolumeProfile(database="PostgreSQL") for volume in list_volumes_with_data(self.rig.view)
        }
        await self.read_notifications()

    def lead(self):
        replica = self.cluster.replica
        controllers = (
            WorkloadScheduler(replica, CLOCK),
            GarbageCollector(replica, CLOCK),
            ComposeProjectController(replica, CLOCK, self.access.ids),
            ArtifactKeeper(replica, None, CLOCK),
            AuditTrail(self.cluster.store, replica, CLOCK, 2 << 30),
        )
        return [controller.run(self.rig.term, self.cluster.committer) for controller in controllers]

    async def deploy(self, project, tags):
        assert CLOCK.wall_ms() < self.rig.view.identities["ci", project].record.expires_at_ms
        set_current_caller(AuthenticatedCaller(Caller(project, Role.OPERATOR), None))
        for tag in tags:
            image = f"web:{tag}"
            await self.push(project, image)
            database = image if project == PROJECTS[0] else "postgres:17"
            manifests = [
                build_manifest("web", project, image=image),
                build_manifest("db", project, image=database, volumes=mount("data")),
            ]
            for manifest in manifests:
                manifest["metadata"] |= {"namespace": project, "labels": {PROJECT_LABEL: project}}
            await self.shop.up(*manifests, wait_s=1)
            await eventually(lambda: self.get_release(project).status.value != "DEPLOYING", within_s=900)
            assert self.get_release(project).status.value == "HEALTHY", (project, tag, self.get_release(project))

    def get_release(self, project):
        return find_project(self.rig.view, project).releases[-1]

    async def push(self, project, image):
        push = _Push(project, ArtifactKind.IMAGE, image, hashlib.sha256(image.encode()).hexdigest(), "", built=True)
        stored = ReceiveArtifactResponse.Stored(agent_id="disk-n1")
        record = partial(ArtifactPushHandler(self.access, None)._record_version, push, "n1", stored)
        await self.access.write(WriteOptions(), b"", record, None)

    async def read_notifications(self):
        """The team replaces a credential only after a notification."""
        problems = list(find_expiring_credentials(self.rig.view, CLOCK.wall_ms()))
        for offset_s in range(0, 1200, 10):
            self.notifications.update(self.notified, problems, CLOCK.monotonic_s() + offset_s)
            report, self.notified = self.notifications.plan(CLOCK.wall_ms() + 1000 * offset_s, is_leader=True)
            for group in report.new:
                expires_at_ms = self.rig.view.identities["ci", group.root.subject].record.expires_at_ms
                self.notice_days.append((expires_at_ms - CLOCK.wall_ms()) / DAY_MS)
                await self.renew_credential(group.root.subject)

    async def renew_credential(self, project):
        now_ms = CLOCK.wall_ms()
        times_ms = {"enrolled_at_ms": now_ms, "last_used_at_ms": now_ms, "expires_at_ms": now_ms + 1000 * TTL_DEFAULT_S}
        await self.rig.put(keys.identity("ci", project), IdentityRecord(name=project, role=Role.OPERATOR, **times_ms))

    async def skip_to(self, time_s):
        await self.cluster.memory.compact(self.cluster.memory.revision, timeout_s=1)
        freeze(time_s - CLOCK.monotonic_s())
        await self.cluster.memory.expire_leases()
        await CLOCK.sleep(5)

    async def measure(self):
        stored = (await self.cluster.memory.read_page("/", limit=10**6)).kvs
        sizes = Counter(keys.parse(entry.key).kind.value for entry in stored)
        sizes["bytes"] = sum(len(entry.key) + len(entry.value) for entry in stored)
        sizes["backups"] = sum(len(repository.snapshots) for repository in self.rig.storage.values())
        return sizes


@pytest.mark.slow
@pytest.mark.timeout(7200)
@virtually
async def test_no_deployment_fails_the_stored_data_levels_off_and_each_expiry_is_notified(tmp_path, request):
    logger.disable("cloudless")
    request.addfinalizer(partial(logger.enable, "cloudless"))
    async with backup_rig(tmp_path) as rig:
        team, sizes = Team(rig), {}
        await team.set_up()
        for day in range(1, DAYS + 1):
            await team.skip_to(day * DAY_S)
            await team.work(day)
            if day % 73 == 0:
                sizes[day] = await team.measure()
                print(day, json.dumps(sizes[day]), flush=True)
                ages_ms = [
                    CLOCK.wall_ms() - record.snapshots[-1].captured_at_ms for record in list_repositories(rig.view)
                ]
                assert len(ages_ms) == len(PROJECTS)
                assert max(ages_ms) < DAY_MS
                assert not rig.problems
    for name, size in sizes[DAYS].items():
        assert size <= 1.1 * sizes[DAYS // 2][name], f"{name} keeps growing"
    assert len(team.notice_days) >= len(PROJECTS) * (DAYS * DAY_S // TTL_DEFAULT_S)
    assert min(team.notice_days) > 12
