"""A Compose project on a coordinator with real handlers and controllers, and a node that runs every task instantly.

A task's behavior depends on its `MODE` variable: `crash` crashes repeatedly, `fail` exits with an error, `slow`
never starts, `unhealthy` fails its health check, and `serve` becomes ready. Other tasks become ready, or complete if
their restart policy is NEVER. With `500` the home page fails, and with `silent` its baseline is never reported.
"""

import json
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

from cloudless import __version__
from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.api.releases.handlers import ReleaseHandlers
from cloudless.coordinator.api.rollouts.handlers import RolloutHandlers
from cloudless.coordinator.api.secrets.configs import ConfigHandlers
from cloudless.coordinator.api.secrets.service import SecretHandlers
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.coordinator.controllers.compose_projects import ComposeProjectController
from cloudless.coordinator.controllers.garbage_collector import GarbageCollector
from cloudless.coordinator.controllers.standbys import StandbyController
from cloudless.coordinator.controllers.workload_scheduler import WorkloadScheduler
from cloudless.core import keys
from cloudless.core.artifacts.artifact_catalog import find_artifact
from cloudless.core.compose.names import NAME_ANNOTATION
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.model import (
    ArtifactHolder,
    ArtifactKind,
    ArtifactRecord,
    ArtifactVersion,
    ClusterRecord,
    PageBaseline,
    PrefetchStatus,
    RestartCondition,
    TaskObserved,
    TaskState,
)
from cloudless.core.state.releases import find_project
from cloudless.core.versions import level_of
from cloudless.ports import Delete, Txn
from cloudless.rpc.v1 import release_pb2, secret_pb2, workload_pb2
from tests.harness.builders import build_node
from tests.harness.virtual_time import running
from tests.unit.coordinator.identity.serving import CLUSTER_ID, context
from tests.unit.coordinator.identity.serving import serving as serving_identity
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.memory_disk import MemoryDisk

SETTLE_S = 40
AFTER_MIGRATION = [{"workload": "migrate", "condition": "COMPLETED"}]
JOB = {"restartPolicy": {"policy": "NEVER"}}


def build_manifest(name, project="shop", **spec):
    metadata = {
        "name": name,
        "namespace": "shop",
        "labels": {PROJECT_LABEL: "shop"},
        "annotations": {NAME_ANNOTATION: project},
    }
    spec = {"executor": "docker", "image": "app:1", **spec}
    return {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": metadata, "spec": spec}


def mount(claim, path="/data", **fields):
    return [{"name": "data", "mountPath": path, "persistent": True, "claim": claim, **fields}]


class Shop:
    def __init__(self, service):
        self.cluster, access = service.cluster, service.access
        self.workloads, self.rollouts = WorkloadHandlers(access), RolloutHandlers(access)
        self.secrets, self.configs = SecretHandlers(access, service.issuer), ConfigHandlers(access)
        self.releases = ReleaseHandlers(SimpleNamespace(access=access, dialer=None))
        self.disk = MemoryDisk()
        self.access = access
        self.started = []
        self.checked = []

    @property
    def view(self):
        return self.cluster.replica.machine

    async def put(self, key, record):
        await self.cluster.put(key, record)
        await self.cluster.replica.linearize(timeout_s=1)

    async def delete_key(self, key):
        await self.cluster.memory.txn(Txn(then=(Delete(key),)), timeout_s=1)
        await self.cluster.replica.linearize(timeout_s=1)

    async def set_level(self, level):
        await self.put(keys.CLUSTER, ClusterRecord(id=CLUSTER_ID, feature_level=level))

    async def delete_history(self):
        """Leave the services without a project record, as in the data of a cluster that stored no releases."""
        for number in self.list_statuses():
            await self.delete_key(keys.release("shop", number))
        await self.delete_key(keys.project("shop"))

    async def push(self, digest, name="app:1", kind=ArtifactKind.IMAGE):
        stored = find_artifact(self.view, "shop", kind, name)
        holder = ArtifactHolder(node_id="n1", agent_id=self.view.nodes["n1"].info.agent_id)
        versions = (*(stored.record.versions if stored else ()), ArtifactVersion(digest=digest, holders=(holder,)))
        record = ArtifactRecord(namespace="shop", kind=kind, name=name, versions=versions)
        await self.put(keys.artifact("shop", kind.value, name), record)

    async def set_secret(self, value, *, from_compose):
        request = secret_pb2.SetSecretRequest(
            namespace="shop", name="key", value=value, no_rollout=from_compose, from_compose=from_compose
        )
        await self.secrets.SetSecret(request, context())

    async def set_config(self, value):
        request = secret_pb2.SetConfigRequest(namespace="shop", name="settings", value=value, no_rollout=True)
        await self.configs.SetConfig(request, context())

    async def apply(self, *manifests, **fields):
        request = workload_pb2.ApplyWorkloadRequest(manifest="\n---\n".join(map(json.dumps, manifests)), **fields)
        return await self.workloads.ApplyWorkload(request, context())

    async def up(self, *manifests, wait_s=SETTLE_S, **startup):
        response = await self.apply(*manifests, compose=workload_pb2.ComposeStartup(**startup))
        await CLOCK.sleep(wait_s)
        return response

    async def scale(self, name, replicas):
        request = workload_pb2.ScaleWorkloadRequest(namespace="shop", name=name, replicas=replicas)
        await self.workloads.ScaleWorkload(request, context())

    async def remove(self, *names):
        for name in names:
            request = workload_pb2.DeleteWorkloadRequest(namespace="shop", name=name)
            await self.workloads.DeleteWorkload(request, context())
        await CLOCK.sleep(SETTLE_S)

    async def roll_back(self, wait_s=SETTLE_S, **fields):
        request = release_pb2.RestoreReleaseRequest(namespace="shop", **fields)
        response = await self.releases.RestoreRelease(request, context())
        await CLOCK.sleep(wait_s)
        return response

    async def list_releases(self):
        return (await self.releases.ListReleases(release_pb2.ListReleasesRequest(namespace="shop"), context())).releases

    def list_statuses(self):
        return {release.number: release.status.value for release in find_project(self.view, "shop").releases}

    def get_record(self, name):
        return self.view.workloads["shop", name].record

    def map_running(self):
        """Return the spec of each workload's running task. No workload may have several running tasks."""
        tasks = [task.desired for task in self.view.tasks.values() if task.state is TaskState.RUNNING]
        assert len({task.workload for task in tasks}) == len(tasks)
        return {task.workload: task.spec for task in tasks}

    def map_digests(self):
        return {name: spec.image_digest for name, spec in self.map_running().items()}

    async def run_node(self):
        while True:
            for task in list(self.view.tasks.values()):
                if not task.ended and (task.observed is None or not task.wanted):
                    await self.put(keys.task_observed(task.id), self._build_report(task))
                elif task.active and task.desired.baseline_request:
                    await self._report_baseline(task)
                elif task.active and (request := task.desired.prefetch):
                    status = PrefetchStatus(revision=request.revision, done=True)
                    if task.observed.prefetch != status:
                        await self.put(keys.task_observed(task.id), replace(task.observed, prefetch=status))
            await CLOCK.sleep(0.5)

    async def _report_baseline(self, task):
        request, spec = task.desired.baseline_request, task.desired.spec
        ports = [] if spec.env.get("MODE") == "500" else [port.name for port in spec.ports]
        pages = tuple(route.home_page for route in request.routes if route.port in ports)
        baseline = PageBaseline(rollout=request.rollout, working_pages=pages)
        if spec.env.get("MODE") != "silent":
            await self.put(keys.task_observed(task.id), replace(task.observed, baseline=baseline))

    def _build_report(self, task):
        spec, now_ms = task.desired.spec, CLOCK.wall_ms()
        report = TaskObserved(
            task_id=task.id, node_id=task.desired.node_id, sequence=1, state=TaskState.STARTING, started_at_ms=now_ms
        )
        if not task.wanted:
            return replace(report, sequence=2, state=TaskState.STOPPED)
        self.started.append(task.desired.workload)
        if task.desired.required_pages:
            self.checked.append(task.id)
        match spec.env.get("MODE"):
            case "500" if task.desired.required_pages:
                return replace(report, state=TaskState.RUNNING, ready=False, readiness_failure="status 500")
            case "crash":
                return replace(report, state=TaskState.BACKOFF, restarts=2, retries=2, exit_code=1)
            case "fail":
                return replace(report, state=TaskState.FAILED, exit_code=1)
            case "slow":
                return report
            case "unhealthy":
                return replace(
                    report, state=TaskState.RUNNING, ready=False, readiness_failure="curl exited with code 7"
                )
        if spec.restart_policy.condition is RestartCondition.NEVER and spec.env.get("MODE") != "serve":
            return replace(report, state=TaskState.COMPLETED, exit_code=0)
        return replace(report, state=TaskState.RUNNING, ready=True, ready_since_ms=now_ms)


@asynccontextmanager
async def run_shop(directory, build_shop=Shop):
    async with serving_identity(directory) as service:
        shop, cluster = build_shop(service), service.cluster
        await shop.set_level(level_of(__version__))
        service.access.clock = CLOCK  # The leader compares the timestamps of workloads with its own clock.
        await cluster.put(keys.node_info("n1"), build_node("n1", agent_id="a1"))
        await cluster.set_reachable("n1", True)
        await cluster.replica.linearize(timeout_s=1)
        await shop.push("v1")
        controllers = (WorkloadScheduler, GarbageCollector, partial(ComposeProjectController, ids=service.access.ids))
        loops = (controller(cluster.replica, CLOCK).run(1, cluster.committer) for controller in controllers)
        standbys = StandbyController(cluster.replica, HeartbeatTable(CLOCK), shop.disk, CLOCK)
        async with running(*loops, standbys.run(1, cluster.committer), shop.run_node()):
            yield shop
