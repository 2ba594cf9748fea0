"""The setup that `test_secrets` shares with other test modules."""

import json
from contextlib import asynccontextmanager

from cloudless import __version__
from cloudless.coordinator.api.rollouts.handlers import RolloutHandlers
from cloudless.coordinator.api.secrets.service import SecretHandlers
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.core import keys
from cloudless.core.model import ClusterRecord, RolloutPhase, RolloutRecord, TaskDesired, TaskState
from cloudless.core.secrets import find_secret
from cloudless.core.tasks.task_template import build_task_spec
from cloudless.core.versions import level_of
from cloudless.rpc.v1 import secret_pb2 as pb
from cloudless.rpc.v1 import workload_pb2
from cloudless.rpc.v1.common_pb2 import WriteOptions
from tests.unit.coordinator.identity.serving import CLUSTER_ID, context
from tests.unit.coordinator.identity.serving import serving as serving_identity
from tests.unit.coordinator.leading import report

PASSWORD = b"tiger-in-the-tank"
CURRENT_LEVEL = level_of(__version__)


class Serving:
    def __init__(self, service):
        self.service, self.issuer, self.cluster = service, service.issuer, service.cluster
        self.secrets = SecretHandlers(service.access, service.issuer)
        self.workloads, self.rollouts = WorkloadHandlers(service.access), RolloutHandlers(service.access)

    async def level(self, level):
        await self.cluster.put(keys.CLUSTER, ClusterRecord(id=CLUSTER_ID, feature_level=level))
        await self.cluster.replica.linearize(timeout_s=1)

    async def set(self, value=PASSWORD, name="db", no_rollout=False, **options):
        written = WriteOptions(**options)
        request = pb.SetSecretRequest(name=name, value=value, options=written, no_rollout=no_rollout)
        return await self.secrets.SetSecret(request, context())

    async def delete(self, name="db"):
        return await self.secrets.DeleteSecret(pb.DeleteSecretRequest(name=name), context())

    async def list(self):
        return (await self.secrets.ListSecrets(pb.ListSecretsRequest(), context())).secrets

    async def apply(self, *secrets, name="web", **more):
        spec = {"command": ["run"], "secrets": list(secrets), **more}
        manifest = {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": name}, "spec": spec}
        request = workload_pb2.ApplyWorkloadRequest(manifest=json.dumps(manifest))
        return (await self.workloads.ApplyWorkload(request, context())).results[0]

    async def undo(self):
        request = workload_pb2.UpdateRolloutRequest(name="web", action="ROLLOUT_ACTION_UNDO")
        await self.rollouts.UpdateRollout(request, context())

    async def restart(self, new_values=False):
        request = workload_pb2.UpdateRolloutRequest(name="web", action="ROLLOUT_ACTION_RESTART", new_values=new_values)
        await self.rollouts.UpdateRollout(request, context())

    async def complete(self):
        """Say as the leader that the rollout of `web` is done."""
        record = self.record()
        done = RolloutRecord(
            namespace="default", workload="web", workload_uid=record.uid, rollout=record.rollout_generation,
            generation=record.task_generation, phase=RolloutPhase.COMPLETED,
        )  # fmt: skip
        await self.cluster.put(keys.rollout("default", "web"), done)
        await self.cluster.replica.linearize(timeout_s=1)

    async def end_job(self):
        """Say as an agent that the only task of `web` is completed."""
        await self.cluster.put(keys.task_desired("t1"), self.task())
        await self.cluster.put(keys.task_observed("t1"), report("t1", 1, TaskState.COMPLETED))
        await self.cluster.replica.linearize(timeout_s=1)

    def task(self):
        record = self.record()
        return TaskDesired(
            id="t1", namespace="default", workload="web", workload_uid=record.uid, task_generation=1, slot=0,
            node_id="n1", spec=build_task_spec(record.spec),
        )  # fmt: skip

    def record(self, name="web"):
        return self.service.view.workloads["default", name].record

    def versions(self, name="web"):
        return {use.name: use.version for use in self.record(name).spec.secrets}

    def held(self, name="db"):
        return find_secret(self.service.view, "default", name)


@asynccontextmanager
async def serving(folder, level=CURRENT_LEVEL):
    async with serving_identity(folder) as service:
        made = Serving(service)
        await made.level(level)
        yield made
