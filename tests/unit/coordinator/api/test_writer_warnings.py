"""Plan, apply and scale warn before a claim gets another writer, and name a dropped volume as `volume list` does."""

import json

import pytest

from cloudless.core import keys
from cloudless.core.model import VolumeRecord
from cloudless.rpc.v1 import workload_pb2 as pb
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.privileges_fixtures import CONTEXT, serving
from tests.unit.coordinator.api.warnings_fixtures import apply

DATA = {"name": "data", "mountPath": "/data", "persistent": True}


def write(name, replicas=1, namespace="default", volumes=None, **mount):
    volumes = [DATA | {"claim": "pgdata"} | mount] if volumes is None else volumes
    spec = {"command": ["run"], "replicas": replicas, "volumes": volumes}
    metadata = {"name": name, "namespace": namespace}
    return json.dumps({"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": metadata, "spec": spec})


def writers_in(warnings):
    return [text.partition("volume pgdata will have more than one writer (")[2].partition(")")[0] for text in warnings]


@pytest.mark.parametrize(
    ("existing", "documents", "writers"),
    [
        ([], [write("pg")], []),
        ([], [write("pg", 2)], ["2 replicas of pg"]),
        ([], [write("pg"), write("backup")], ["backup, pg"]),
        ([write("pg")], [write("pg", 2)], ["2 replicas of pg"]),
        ([write("pg")], [write("renamed")], ["renamed, pg"]),
        ([write("pg")], [write("renamed"), write("pg")], ["renamed, pg"]),
        ([write("pg")], [write("renamed"), write("pg", mountPath="/moved")], ["renamed, pg"]),
        ([write("pg")], [write("renamed"), write("pg", 0)], []),
        ([write("pg", 0)], [write("renamed")], []),
        ([write("pg", 0), write("other")], [write("pg")], ["pg, other"]),
        ([write("pg")], [write("pg", 2, shared=True)], []),
        ([write("pg")], [write("backup", readOnly=True)], []),
        ([write("pg"), write("backup", readOnly=True)], [write("backup")], ["backup, pg"]),
        ([write("pg", subPath="a")], [write("other", subPath="ab")], []),
        ([write("pg", subPath="a")], [write("other", subPath="a/b")], ["other, pg"]),
        ([write("pg", subPath="a")], [write("other")], ["other, pg"]),
        ([write("pg")], [write("other", namespace="staging")], []),
        ([write("pg")], [write("other", claim="another")], []),
        ([write("pg", 2)], [write("pg", 2, mountPath="/moved")], []),
        ([write("pg", 3)], [write("pg", 2)], []),
        ([write("pg", volumes=[DATA])], [write("pg", 2, volumes=[DATA])], []),
    ],
)
@virtually
async def test_a_change_warns_about_each_additional_writer(existing, documents, writers):
    async with serving("0.15") as made:
        for document in existing:
            await apply(made, document)
        assert writers_in(await apply(made, *documents)) == writers


@virtually
async def test_the_warning_about_scaling_is_available_before_the_write():
    async with serving("0.15") as made:
        await apply(made, write("pg"))
        preview = await made.workloads.GetWorkload(pb.GetWorkloadRequest(name="pg", planned_replicas=2), CONTEXT)
        assert (writers_in(preview.warnings), preview.workload.record.spec.replicas) == (["2 replicas of pg"], 1)
        for replicas, writers in ((2, ["2 replicas of pg"]), (2, []), (1, [])):
            scaled = await made.workloads.ScaleWorkload(pb.ScaleWorkloadRequest(name="pg", replicas=replicas), CONTEXT)
            assert writers_in(scaled.warnings) == writers


@pytest.mark.parametrize(
    ("mount", "names"),
    [({"claim": "pg"}, "pg"), ({"shared": True}, "db.pg-10b4ab"), ({}, "db.pg-10b4ab.0, db.pg-10b4ab.2")],
)
@virtually
async def test_a_dropped_volume_has_the_name_that_volume_list_shows(mount, names):
    async with serving("0.15") as made:
        await apply(made, write("db", volumes=[DATA | {"name": "pg-10b4ab"} | mount]))
        for name in (*names.split(", "), "other.data.1"):
            await made.cluster.put(keys.volume("default", name), VolumeRecord(namespace="default", name=name, id="v"))
        (warning,) = await apply(made, write("db", volumes=[]))
        assert f"no longer mount {names}; the data is not deleted" in warning


@pytest.mark.parametrize(
    ("volumes", "name", "database", "warns"),
    [
        ([DATA], "db.data.0", "", True),
        ([], "db.image-volumes.0", "PostgreSQL", True),
        ([], "db.image-volumes.0", "", False),
        ([DATA | {"shared": True}], "db.data", "", False),
        ([DATA], "other.data.0", "", False),
    ],
)
@virtually
async def test_scaling_a_single_replica_warns_that_the_new_replicas_do_not_have_its_data(
    volumes, name, database, warns
):
    async with serving("0.15") as made:
        await apply(made, write("db", volumes=volumes))
        record = VolumeRecord(namespace="default", name=name, id="v", node_id="n1", database=database)
        await made.cluster.put(keys.volume("default", name), record)
        preview = await made.workloads.GetWorkload(pb.GetWorkloadRequest(name="db", planned_replicas=2), CONTEXT)
        warnings = await apply(made, write("db", 2, volumes=volumes))
        assert list(preview.warnings) == warnings
        assert [f"do not have the data in volume {name}." in warning for warning in warnings] == [True] * warns
        assert await apply(made, write("db", 3, volumes=volumes)) == []
