"""A coordinator that deploys Compose files. It converts them in this process, which is faster."""

import pickle
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless import __version__
from cloudless.adapters.manifest_reader import compose_process, compose_worker
from cloudless.adapters.yaml_documents import dump_yaml
from cloudless.coordinator.api.compose_deploy import handler
from cloudless.coordinator.api.compose_deploy.project_store import get_record
from cloudless.coordinator.api.compose_deploy.removal import ComposeRemovalHandler
from cloudless.coordinator.api.registry_images.resolver import ImageResolver
from cloudless.coordinator.api.rollouts.edits import EditHandlers
from cloudless.coordinator.api.secrets.configs import ConfigHandlers
from cloudless.coordinator.api.secrets.service import SecretHandlers
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.coordinator.identity.caller import AuthenticatedCaller, set_current_caller
from cloudless.coordinator.identity.secret_encryption import decrypt_secret_version
from cloudless.coordinator.workers.manifest_cache import parse_inline
from cloudless.coordinator.workers.planner_thread import RequestPlanner
from cloudless.core import keys
from cloudless.core.compose.project_record import RECORD_CONFIG, encode_record
from cloudless.core.identity.authorization import Caller
from cloudless.core.model import ArtifactHolder, ArtifactRecord, ArtifactVersion, ClusterRecord, VolumeRecord
from cloudless.core.secrets import find_secret
from cloudless.core.versions import level_of
from cloudless.rpc.v1 import compose_pb2 as pb
from cloudless.rpc.v1.edit_pb2 import EditWorkloadRequest
from cloudless.rpc.v1.secret_pb2 import SetConfigRequest, SetSecretRequest
from cloudless.rpc.v1.workload_pb2 import ApplyWorkloadRequest, ScaleWorkloadRequest
from tests.harness.builders import build_node
from tests.unit.coordinator.identity.serving import CLUSTER_ID, context, serving
from tests.unit.coordinator.releases.fake_nodes import FakeNodeImages
from tests.waiting import DEADLINE_S


class Shop:
    def __init__(self, service):
        self.service, self.view = service, service.view
        self.workloads, self.configs = WorkloadHandlers(service.access), ConfigHandlers(service.access)
        self.images = FakeNodeImages()
        parts = SimpleNamespace(
            access=service.access,
            issuer=service.issuer,
            dialer=None,
            read_manifests=parse_inline,
            planner=RequestPlanner(),
            image_resolver=ImageResolver(service.access, self.images),
        )
        self._handler, self._removal = handler.ComposeDeployHandler(parts, self.workloads), ComposeRemovalHandler(parts)
        self._edits = EditHandlers(parts)

    def sign_in(self, role):
        set_current_caller(AuthenticatedCaller(Caller("ann", role, ("shop",)), None))

    async def send(self, text, env="", **fields):
        request = pb.DeployComposeRequest(namespace="shop", compose_file=text, env_file=env, **fields)
        return await self._handler.DeployCompose(request, context())

    async def plan(self, text, env="", **fields):
        revision = self.view.revision
        response = await self.send(text, env, dry_run=True, **fields)
        assert self.view.revision == revision
        return response

    async def deploy(self, text, env="", **fields):
        planned = await self.plan(text, env, **fields)
        assert not planned.plan.problems
        return await self.send(text, env, plan_token=planned.plan_token, **fields)

    async def edit(self, name, **fields):
        return await self._edits.EditWorkload(EditWorkloadRequest(namespace="shop", name=name, **fields), context())

    async def read_source(self):
        return await self._handler.GetComposeSource(pb.GetComposeSourceRequest(namespace="shop"), context())

    async def remove(self, **fields):
        return await self._removal.RemoveCompose(pb.RemoveComposeRequest(namespace="shop", **fields), context())

    async def apply(self, manifest):
        await self.workloads.ApplyWorkload(ApplyWorkloadRequest(manifest=dump_yaml(manifest)), context())

    async def scale(self, name):
        await self.workloads.ScaleWorkload(ScaleWorkloadRequest(namespace="shop", name=name, replicas=3), context())

    async def put(self, key, record):
        await self.service.cluster.put(key, record)
        await self.service.cluster.replica.linearize(timeout_s=DEADLINE_S)

    async def add_volume(self, name):
        await self.put(keys.volume("shop", name), VolumeRecord(namespace="shop", name=name, id=name, node_id="n1"))

    async def push(self, kind, name, digest):
        await self.put(keys.node_info("n1"), node := replace(build_node("n1"), executors=("docker",)))
        await self.service.cluster.set_reachable("n1", True)
        version = ArtifactVersion(digest=digest, holders=(ArtifactHolder(node_id="n1", agent_id=node.agent_id),))
        record = ArtifactRecord(namespace="shop", kind=kind, name=name, versions=(version,))
        await self.put(keys.artifact("shop", kind.value, name), record)

    async def set_secret(self, name, value):
        request = SetSecretRequest(namespace="shop", name=name, value=value)
        await SecretHandlers(self.service.access, self.service.issuer).SetSecret(request, context())

    async def change_metadata(self, **fields):
        value = encode_record(replace(get_record(self.view, "shop"), **fields))
        await self.configs.SetConfig(SetConfigRequest(namespace="shop", name=RECORD_CONFIG, value=value), context())

    def read_secret(self, name):
        stored = find_secret(self.view, "shop", name)
        return decrypt_secret_version(self.service.issuer, stored.record, stored.newest).decode()

    def __getitem__(self, name):
        return self.view.workloads["shop", name].record


@pytest.fixture
async def shop(tmp_path, monkeypatch):
    async def send(*request):
        return compose_worker._convert(pickle.dumps(request))[1]

    monkeypatch.setattr(compose_process, "_send", send)
    async with serving(tmp_path / "coordinator") as service:
        shop = Shop(service)
        await shop.put(keys.CLUSTER, ClusterRecord(id=CLUSTER_ID, feature_level=level_of(__version__)))
        yield shop
        set_current_caller(None)
