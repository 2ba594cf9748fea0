"""ConfigService: files are kept in versions like secrets, roll out like them, and can be read."""

import json
from contextlib import asynccontextmanager

import pytest

from cloudless.coordinator.agents.secrets import resolve_secret_request
from cloudless.coordinator.api.secrets.configs import ConfigHandlers
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.core import keys
from cloudless.core.identity.key_rotation import keys_in_use
from cloudless.core.model import ClusterRecord, TaskDesired
from cloudless.core.tasks.task_template import build_task_spec
from cloudless.errors import Conflict, InvalidSpec, NotFound
from cloudless.rpc.v1 import secret_pb2 as pb
from cloudless.rpc.v1 import workload_pb2
from cloudless.rpc.v1.agent_pb2 import SecretRef
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.identity.serving import CLUSTER_ID, context
from tests.unit.coordinator.identity.serving import serving as serving_identity


class Serving:
    def __init__(self, service):
        self.service, self.cluster = service, service.cluster
        self.configs, self.workloads = ConfigHandlers(service.access), WorkloadHandlers(service.access)

    async def level(self, level):
        await self.cluster.put(keys.CLUSTER, ClusterRecord(id=CLUSTER_ID, feature_level=level))
        await self.cluster.replica.linearize(timeout_s=1)

    async def set(self, value, name="app.conf"):
        return await self.configs.SetConfig(pb.SetConfigRequest(name=name, value=value), context())

    async def get(self, version=0, name="app.conf"):
        return await self.configs.GetConfig(pb.GetConfigRequest(name=name, version=version), context())

    async def delete(self, name="app.conf"):
        return await self.configs.DeleteConfig(pb.DeleteConfigRequest(name=name), context())

    async def apply(self, config="app.conf", name="web"):
        spec = {"command": ["run"], "files": [{"path": "a", "config": config}] if config else []}
        manifest = {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": name}, "spec": spec}
        request = workload_pb2.ApplyWorkloadRequest(manifest=json.dumps(manifest))
        return (await self.workloads.ApplyWorkload(request, context())).results[0]

    def record(self, name="web"):
        return self.service.view.workloads["default", name].record


@asynccontextmanager
async def serving(folder, level="0.3"):
    async with serving_identity(folder) as service:
        made = Serving(service)
        await made.level(level)
        yield made


@virtually
async def test_new_content_rolls_out_to_the_workloads_that_name_the_file(tmp_path):
    async with serving(tmp_path) as api:
        assert (await api.set(b"\xff\x00")).version == 1
        await api.apply()
        generation = api.record().task_generation
        again = await api.set(b"\xff\x00")
        assert (again.created, list(again.workloads)) == (False, [])
        changed = await api.set(b"workers = 8")
        assert (changed.version, list(changed.workloads)) == (2, ["web"])
        assert api.record().spec.files[0].version == 2
        assert api.record().task_generation == generation + 1
        assert not (await api.apply()).changed_fields
        assert ((await api.get()).value, (await api.get(1)).value) == (b"workers = 8", b"\xff\x00")
        with pytest.raises(NotFound, match="has no version 7"):
            await api.get(7)
        (listed,) = (await api.configs.ListConfigs(pb.ListConfigsRequest(), context())).configs
        assert (listed.size_bytes, [user.workload for user in listed.used_by]) == (11, ["web"])


@virtually
async def test_a_file_in_use_stays_and_one_that_is_not_there_is_named(tmp_path):
    async with serving(tmp_path) as api:
        with pytest.raises(InvalidSpec) as refused:
            await api.apply()
        (problem,) = refused.value.problems
        assert problem.field == "spec.files[0].config"
        assert "`cloudless config set app.conf -n default -f FILE`" in problem.message
        await api.set(b"1")
        await api.apply()
        with pytest.raises(Conflict, match=r"config app\.conf is in use by workload web"):
            await api.delete()
        await api.set(b"1", "other")
        await api.delete("other")
        with pytest.raises(NotFound):
            await api.get(name="other")
        for value, words in ((b"", "must not be empty"), (b"x" * (256 * 1024 + 1), "must be at most 262144 bytes")):
            with pytest.raises(InvalidSpec) as refused:
                await api.set(value)
            assert words in refused.value.problems[0].message
        await api.set(b"x" * 256 * 1024)


@virtually
async def test_agents_get_the_files_that_their_tasks_name_without_any_key(tmp_path):
    async with serving(tmp_path) as api:
        await api.set(b"workers = 4")
        await api.apply()
        record = api.record()
        task = TaskDesired(
            id="t1", namespace="default", workload="web", workload_uid=record.uid, task_generation=1, slot=0,
            node_id="n1", spec=build_task_spec(record.spec),
        )  # fmt: skip
        await api.cluster.put(keys.task_desired("t1"), task)
        await api.cluster.replica.linearize(timeout_s=1)
        file = record.spec.files[0]
        ref = SecretRef(namespace="default", name="app.conf", version=1, version_id=file.version_id, config=True)
        assert resolve_secret_request(api.cluster.replica, "n1", None, ref).value == b"workers = 4"
        assert resolve_secret_request(api.cluster.replica, "n2", None, ref).fault
        ref.config = False
        assert resolve_secret_request(api.cluster.replica, "n1", lambda *_: b"", ref).fault
        assert "" not in keys_in_use(api.service.view)
