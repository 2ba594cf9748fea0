"""Ownership of hosts, published ports and aliases, including concurrent requests."""

import asyncio

import pytest

from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.core import keys
from cloudless.core.model import CoordinatorRecord
from cloudless.errors import Conflict, InvalidSpec
from cloudless.rpc.v1 import workload_pb2 as pb
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api import secrets_fixtures
from tests.unit.coordinator.api.claims_fixtures import apply, write
from tests.unit.coordinator.api.privileges_fixtures import BOUND, CONTEXT, be, serving
from tests.unit.coordinator.api.scheduler_fixtures import build_access

SITE = write("site", ingress=["a.example.com"])
API = {"host": "a.example.com", "path": "/api"}
PUBLISHED = write("db", port={"publish": 5432})
ALIASED = write("db", aliases=["pg"])
RIVALS = {
    "host": (SITE, write("b", "shop", ingress=[API])),
    "wildcard": (SITE, write("b", "shop", ingress=["*.example.com"])),
    "path": (write("a", ingress=[API]), write("b", ingress=[API | {"path": "/API/"}])),
    "tls": (SITE, write("b", ingress=[API | {"tls": "internal"}])),
    "publish": (PUBLISHED, write("b", "shop", port={"publish": 5432})),
    "hostPort": (PUBLISHED, write("b", "shop", port={"hostPort": 5432})),
    "http": (SITE, write("b", "shop", port={"publish": 80})),
    "https": (SITE, write("b", port={"publish": 443})),
    "proxy": (SITE, write("b", "shop", port={"hostPort": 443})),
    "alias": (ALIASED, write("b", aliases=["pg"])),
    "name": (ALIASED, write("pg")),
}


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("rivals", RIVALS)
@virtually
async def test_one_of_two_rivals_wins_and_the_other_once_that_is_deleted(rivals, order):
    first, second = RIVALS[rivals][::order]
    async with serving("0.15") as made:
        with pytest.raises(Conflict):
            await apply(made.workloads, first, second)
        elsewhere = WorkloadHandlers(build_access(made.cluster))
        won, lost = await asyncio.gather(apply(made.workloads, first), apply(elsewhere, second), return_exceptions=True)
        assert isinstance(lost, Conflict)
        assert f"workload {won.namespace}/{won.name}" in lost.message
        with pytest.raises(Conflict):
            await elsewhere.PlanWorkload(pb.PlanWorkloadRequest(manifest=second), CONTEXT)
        await made.workloads.DeleteWorkload(pb.DeleteWorkloadRequest(namespace=won.namespace, name=won.name), CONTEXT)
        assert (await apply(elsewhere, second)).action == "created"


@virtually
async def test_what_only_looks_alike_is_no_rival():
    async with serving("0.15") as made:
        await asyncio.gather(
            *(
                apply(made.workloads, document)
                for document in (
                    SITE,
                    PUBLISHED,
                    write("api", ingress=[API, "*.example.com"], port={"hostPort": 7000}),
                    write("deep", "shop", ingress=["example.com", "x.a.example.com"], port={"hostPort": 7000}),
                    write("udp", "shop", port={"publish": 5432, "protocol": "udp"}, aliases=["db"]),
                )
            )
        )
        assert len(made.cluster.replica.machine.workloads) == 5


@virtually
async def test_one_apply_hands_a_host_on_and_strangers_do_not_learn_to_whom():
    async with serving("0.15") as made:
        await apply(made.workloads, SITE)
        await apply(made.workloads, write("next", "shop", ingress=["a.example.com"]), write("site"))
        be(BOUND)
        with pytest.raises(Conflict, match="another namespace") as refused:
            await apply(made.workloads, SITE)
        assert "shop" not in refused.value.message


@virtually
async def test_a_deletion_from_a_full_store_ends_the_claims():
    async with serving("0.15") as made:
        await apply(made.workloads, SITE)
        made.cluster.memory.full = True
        await made.workloads.DeleteWorkload(pb.DeleteWorkloadRequest(name="site"), CONTEXT)
        assert (await apply(made.workloads, RIVALS["host"][1], dry_run=True)).action == "created"


@virtually
async def test_the_ports_of_cloudless_are_not_published():
    async with serving("0.15") as made:
        await made.cluster.put(keys.coordinator("c9"), CoordinatorRecord(id="c9", api_address="10.0.0.9:8080"))
        await made.cluster.replica.linearize(timeout_s=1)
        with pytest.raises(Conflict, match="the API port of coordinator c9") as refused:
            await apply(made.workloads, write("a", port={"publish": 8080}))
        assert "18080" in refused.value.hint


@virtually
async def test_one_apply_hands_port_80_to_the_proxy_and_back_but_no_workload_has_both():
    async with serving("0.15") as made:
        await apply(made.workloads, write("site", port={"publish": 80}))
        with pytest.raises(
            Conflict, match="the proxy needs port 80/tcp to serve routes, but that port is published by"
        ):
            await apply(made.workloads, write("site", port={"publish": 80}, ingress=["a.example.com"]))
        await apply(made.workloads, SITE, write("quic", port={"publish": 443, "protocol": "udp"}))
        await apply(made.workloads, write("site"), write("next", port={"publish": 80}))


@virtually
async def test_a_host_port_is_held_while_it_may_be_rolled_back_to_and_is_claimed_again_by_undo(tmp_path):
    async with secrets_fixtures.serving(tmp_path, "0.15") as api:
        await apply(api.workloads, write("web", port={"hostPort": 5432}))
        await apply(api.workloads, write("web"))
        with pytest.raises(Conflict, match="it is already a host port of"):
            await apply(api.workloads, PUBLISHED)
        await api.complete()
        await apply(api.workloads, PUBLISHED)
        with pytest.raises(Conflict, match="published by"):
            await api.undo()


@virtually
async def test_the_secret_of_a_login_has_to_exist_and_to_stay(tmp_path):
    guarded = write("web", ingress=[API | {"basicAuth": "db"}])
    async with secrets_fixtures.serving(tmp_path, "0.15") as api:
        with pytest.raises(InvalidSpec, match="basicAuth: secret db does not exist"):
            await apply(api.workloads, guarded)
        await api.set(b"ann:tiger")
        outcomes = await asyncio.gather(apply(api.workloads, guarded), api.delete(), return_exceptions=True)
        assert sum(isinstance(one, Conflict | InvalidSpec) for one in outcomes) == 1
        await api.set(b"ann:lion")
        await apply(api.workloads, guarded)
        assert api.record().generation == 1
        with pytest.raises(Conflict, match="in use by workload web"):
            await api.delete()
        await apply(api.workloads, write("web"))
        await api.delete()
