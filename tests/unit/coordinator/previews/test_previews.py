"""Previews and clones, with the real handlers and controllers. The project is the namespace `default`."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from unittest.mock import AsyncMock

import pytest

from cloudless.coordinator.api import previews
from cloudless.coordinator.api.backups.volumes import clones
from cloudless.coordinator.api.namespaces import NamespaceHandlers
from cloudless.coordinator.api.secrets import service as secret_service
from cloudless.coordinator.identity.authorizer import _add_previews
from cloudless.coordinator.monitoring.problems.monitor import ProblemMonitor
from cloudless.core import keys
from cloudless.core.backups.volumes.catalog import list_restore_sources, repository_key, resolve_policy
from cloudless.core.backups.volumes.planner import Job, Operation, is_obsolete
from cloudless.core.identity.access_model import CallScope
from cloudless.core.identity.access_table import RPC_RULES
from cloudless.core.identity.authorization import Allowed, Caller, RequestFacts, authorize
from cloudless.core.model import BackupPolicy, IdentityRecord, IssuedCertificate, Resources, Role
from cloudless.core.monitoring.what_if.loss import Loss
from cloudless.core.monitoring.what_if.prediction import predict_loss
from cloudless.core.previews.preparation import require_memory_limits
from cloudless.core.state.preview_catalog import find_preview, is_former_preview_host
from cloudless.core.tasks.node_features import LIMIT_CONTAINER_MEMORY
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.errors import AlreadyExists, Conflict, Denied, InvalidSpec
from cloudless.rpc.v1 import cluster_pb2, workload_pb2
from cloudless.rpc.v1 import preview_pb2 as pb
from tests.harness.builders import NODE_CAPACITY, TestCluster
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.api.privileges_fixtures import be
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.previews.preview_api import HOST, NAMESPACE, PORT, Api
from tests.unit.coordinator.standbys.protected_cluster import AUTO, DATA, NAME, protected_cluster
from tests.unit.core.backups.restores.restores import TARGET, build_repository, snapshot


@pytest.fixture(autouse=True)
def without_agents_or_authorities(monkeypatch):
    monkeypatch.setattr(secret_service, "require_encryption", lambda *_: None)
    for module in (previews, clones):
        monkeypatch.setattr(module, "measure_free_space", AsyncMock(return_value={}))


@asynccontextmanager
async def enabled(protection=AUTO, **spec):
    async with protected_cluster(protection, **spec) as cluster:
        api = Api(cluster)
        for name in ("db", "payments", "preview-login"):
            await api.set_secret("default", name)
        await api.configure()
        yield api


@virtually
async def test_a_preview_copies_only_the_named_data_and_keeps_it_when_it_is_deployed_again():
    async with enabled() as api:
        source, snapshot_id, first = api.cluster.volume, api.cluster.standby.snapshot_id, await api.prepare()
        await CLOCK.sleep(35)  # Newer snapshots arrive before a leader carries out the clone.
        async with api.lead():
            await api.deploy()
        clone = find_volume(api.view, NAMESPACE, NAME).record
        assert (clone.node_id, clone.protection, api.cluster.pools.origins) == ("n3", None, {clone.id: snapshot_id})
        await api.set_secret("default", "db", b"rotated")
        assert (await api.prepare(with_data=False)).expires_at_ms > first.expires_at_ms + 35_000
        assert (find_volume(api.view, NAMESPACE, NAME).record, api.cluster.volume) == (clone, source)
        assert api.secrets.versions.compare(api.view, (NAMESPACE, "db"), b"user:password")
        assert not api.view.mod_revision(keys.secret(NAMESPACE, "payments"))
        await eventually(lambda: (source.id, snapshot_id) not in api.cluster.pools.snapshots["n3"], within_s=30)


@virtually
@pytest.mark.parametrize(
    ("with_data", "allows", "is_internal"), [(1, 0, True), (1, 1, False), (0, 0, True), (0, 1, False)]
)
async def test_the_coordinator_adds_the_limits(with_data, allows, is_internal):
    async with enabled() as api:
        await api.configure(allow_outbound=bool(allows))
        await api.prepare(with_data=bool(with_data))
        spec = await api.apply(priority=9, resources={"limits": {"memory": "8Gi"}}, previewDiskLimit="99Gi")
        assert (spec.requests, spec.priority) == (Resources(), 0)
        assert (spec.limits.memory_mb, spec.container.preview_disk_mb) == (1024, 5120)
        assert (spec.container.internal_only, spec.service.routes[0].is_private) == (is_internal, True)
        assert api.secrets.versions.compare(api.view, (NAMESPACE, "preview-login"), b"user:password")
        assert bool(api.view.mod_revision(keys.secret(NAMESPACE, "db"))) == with_data


@virtually
async def test_a_preview_admits_nobody_until_its_project_has_a_login():
    async with protected_cluster() as cluster:
        api, login = Api(cluster), (NAMESPACE, "preview-login")
        await api.configure(volumes=[], secrets=[])
        assert list((await api.prepare(with_data=False)).secrets) == []
        assert (await api.apply()).service.routes[0].basic_auth == "preview-login"
        revision = api.view.mod_revision(keys.secret(*login))
        await api.prepare(with_data=False)
        assert api.view.mod_revision(keys.secret(*login)) == revision > 0
        await api.set_secret("default", "preview-login")
        assert list((await api.prepare(with_data=False)).secrets) == ["preview-login"]
        assert api.secrets.versions.compare(api.view, login, b"user:password")


@virtually
async def test_allowed_addresses_replace_the_login():
    async with enabled() as api:
        await api.configure(allow_from=["10.0.0.0/8"])
        await api.prepare(with_data=False)
        (route,) = (await api.apply()).service.routes
        assert (route.allow_from, route.basic_auth) == (("10.0.0.0/8",), "")
        assert not api.view.mod_revision(keys.secret(NAMESPACE, "preview-login"))


@virtually
async def test_even_an_admin_cannot_break_the_rules_of_a_preview():
    async with enabled() as api:
        await api.prepare()
        for changes in (
            {"replicas": 2},
            {"replicas": 0, "annotations": {"cloudless.io/compose-stopped": "9"}},
            {"securityContext": {"privileged": True}},
            {"sharedNetworks": ["default/default"]},
            {"ports": [PORT | {"publish": 8000}]},
            {"ingress": [{"host": "pr-2.preview.example.com"}]},
            {"ingress": [{"host": HOST, "forwardAuth": {"url": "http://web.default:80"}}]},
            {"volumes": [{"name": "data", "mountPath": "/data", "volumeName": "production"}]},
            {"volumes": [DATA | {"protect": {"failover": "auto"}}]},
            {"image": None, "command": ["run"], "ports": [], "ingress": []},
        ):
            with pytest.raises(InvalidSpec, match="a preview cannot"):
                await api.apply(**changes)
        await api.apply()
        with pytest.raises(InvalidSpec, match="more than one replica"):
            await api.cluster.workloads.ScaleWorkload(
                workload_pb2.ScaleWorkloadRequest(namespace=NAMESPACE, name="web", replicas=2), None
            )
        with pytest.raises(Conflict, match="is a preview"):
            await NamespaceHandlers(api.access).SetNamespace(
                cluster_pb2.SetNamespaceRequest(namespace=NAMESPACE, privileged=True), None
            )
        with pytest.raises(Denied, match="is a preview"):
            await api.clone(NAMESPACE)
        with pytest.raises(Conflict, match="more than 50 volumes"):
            await api.apply(volumes=[DATA | {"name": f"v{n}", "mountPath": f"/{n}"} for n in range(51)])
        with pytest.raises(InvalidSpec, match="reserved for previews"):
            await api.cluster.apply("v2", ports=[{"name": "http"}], ingress=[{"host": "pr-2.preview.example.com"}])


@virtually
async def test_a_preview_credential_is_limited_to_its_number_of_previews_of_one_project():
    async with enabled() as api:
        caller = Caller("ci", Role.OPERATOR, ("default--*",), is_ci=True)
        record = IdentityRecord(name="ci", role=Role.OPERATOR, expires_at_ms=1, previews_max=2)
        await api.cluster.cluster.put(keys.identity("ci", "ci"), record)
        be(caller)
        await api.prepare()
        results = await asyncio.gather(api.prepare("a"), api.prepare("b"), api.prepare(), return_exceptions=True)
        assert sum(isinstance(result, Conflict) for result in results) == 1
        for denied in (partial(api.prepare, project="blog"), partial(api.clone, "staging")):
            with pytest.raises(Denied):
                await denied()
        for method in (method for method, rule in RPC_RULES.items() if rule.reach is CallScope.NAMESPACE):
            for namespace in ("default", "default--other", "default--*", NAMESPACE):
                decision = authorize(_add_previews(api.view, caller), method, RequestFacts(namespaces=(namespace,)))
                ends_backups = method.endswith(("/DeleteVolumeBackups", "/DisableVolumeBackups"))
                assert isinstance(decision, Allowed) == (namespace == NAMESPACE and not ends_backups), (
                    method,
                    namespace,
                )


@pytest.mark.extended
@virtually
@pytest.mark.parametrize("cause", ["down", "expiry", "disable", "full pool"])
async def test_only_certificates_are_left_although_the_leader_keeps_changing(cause):
    async with enabled() as api:
        await api.configure(ttl_s=30 if cause == "expiry" else 0)
        async with api.lead():
            await api.deploy()
        for host in (HOST, f"api--{HOST}", "shop.example.com"):
            await api.cluster.cluster.put(keys.issued_certificate(host), IssuedCertificate(host=host))
        assert not is_former_preview_host(api.view, HOST)
        source = api.cluster.volume
        if cause == "down":
            assert await api.delete()
        await api.configure(enabled=cause != "disable")
        api.cluster.full_pools = {"n3"} if cause == "full pool" else set()
        for term_s in (0.05, 0.05, 2) * 20:
            async with api.lead():
                await CLOCK.sleep(term_s)
        assert api.list_leftovers() == [keys.issued_certificate(host) for host in (HOST, f"api--{HOST}")]
        assert (api.cluster.volume, await api.delete()) == (source, False)
        assert is_former_preview_host(api.view, HOST) == (cause != "disable")
        with pytest.raises(Conflict, match="reserved for a preview"):  # This is a deployment that was still building.
            await api.apply()


@virtually
async def test_a_deletion_during_the_clone_leaves_nothing():
    async with enabled() as api, api.lead():
        await api.prepare()
        await api.delete()
        with pytest.raises(Conflict, match="reserved for a preview"):
            await api.set_secret(NAMESPACE, "late")
        await CLOCK.sleep(20)
        assert api.list_leftovers() == []


@virtually
async def test_an_offline_node_delays_only_the_deletion_of_its_own_part():
    async with enabled() as api, api.lead():
        await api.deploy()
        await api.cluster.set_online("n3", False)
        await api.delete()
        await CLOCK.sleep(10)
        (status,) = (await api.previews.ListPreviews(pb.ListPreviewsRequest(), None)).previews
        assert (status.state, status.url, status.awaited_node_ids) == ("deleting", "", ["n3"])
        assert not api.view.mod_revision(keys.secret(NAMESPACE, "db"))
        await api.cluster.set_online("n3", True)
        await eventually(lambda: not api.list_leftovers(), within_s=30)


@virtually
async def test_an_existing_namespace_is_neither_adopted_nor_deleted():
    async with protected_cluster() as cluster:
        api = Api(cluster)
        await api.set_secret(NAMESPACE, "own")
        await api.configure(secrets=[])
        for request in (api.prepare, api.delete):
            with pytest.raises(Conflict, match="already exists and is not a preview"):
                await request()
        assert (await api.apply(replicas=2, ingress=[{"host": "a.example.com"}])).replicas == 2
        assert find_preview(api.view, NAMESPACE) is None
        with pytest.raises(InvalidSpec, match="already used by the route a"):
            await api.configure(secrets=[], domain="example.com")


@virtually
async def test_production_fails_over_to_a_node_whose_memory_a_preview_has_requested():
    resources = {"requests": {"memory": f"{NODE_CAPACITY.memory_mb}Mi"}}
    async with enabled(resources=resources) as api, api.lead():
        await api.deploy(resources=resources)
        assert "pr-1" not in str(predict_loss(api.view, Loss(frozenset({"n3"})), {"c1": True}, CLOCK.wall_ms()))
        await api.cluster.set_online("n1", False)
        await eventually(lambda: list(api.cluster.cluster.wanted().values()) == ["n3", "n3"], within_s=90)


@virtually
async def test_a_preview_has_no_backups_and_raises_no_problem():
    async with enabled() as api:
        await api.cluster.cluster.put(keys.backup_policy("", ""), replace(BackupPolicy(), enabled=True))
        await api.prepare(with_data=False)
        await api.apply(placement={"nodeSelector": {"missing": "label"}})
        await CLOCK.sleep(120)
        assert [resolve_policy(api.view, name, NAME).enabled for name in ("default", NAMESPACE)] == [True, False]
        monitor = ProblemMonitor(api.access.replica, CLOCK)
        assert "pr-1" in str(monitor.list_visible(NAMESPACE))
        assert "pr-1" not in str(monitor.list_all())


@virtually
async def test_a_clone_falls_back_to_a_backup_and_never_replaces_a_volume():
    async with enabled(None) as api:
        with pytest.raises(Conflict, match="no complete standby, and the volume has no backup"):
            await api.prepare()
        assert api.list_leftovers() == []
        repository = build_repository(api.cluster.volume, snapshot("a1"))
        await api.cluster.cluster.put(keys.backup_target(TARGET.name), TARGET)
        await api.cluster.cluster.put(repository_key(repository), repository)
        previews.measure_free_space.return_value = dict.fromkeys(api.view.nodes, snapshot("a1").size_bytes + 1)
        with pytest.raises(Conflict, match="more than half of the free space"):
            await api.prepare()
        await api.clone("staging")
        assert not is_obsolete(api.view, Job(Operation.BACKUP, (repository,), "n1"), 0)
        assert find_volume(api.view, "staging", NAME).record.restore.source.snapshot_id == "a1"
        assert list_restore_sources(api.view) == {("default", repository.id)}
        with pytest.raises(AlreadyExists):
            await api.clone("default")


@virtually
async def test_a_clone_needs_consent_if_it_gives_an_operator_the_data_of_another_project():
    async with enabled() as api:
        for name, role, namespaces in (
            ("bob", Role.OPERATOR, ("staging",)),
            ("both", Role.OPERATOR, ("default", "staging")),
            ("reader", Role.VIEWER, ("staging",)),
        ):
            record = IdentityRecord(name=name, role=role, namespaces=namespaces)
            await api.cluster.cluster.put(keys.identity("person", name), record)
        await eventually(lambda: len(api.view.identities) == 3)
        with pytest.raises(Conflict, match=r"without access to project default \(bob\)"):
            await api.clone("staging")
        assert find_volume(api.view, "staging", NAME) is None
        await api.clone("staging", share_data=True)
        assert find_volume(api.view, "staging", NAME).record.restore.source.namespace == "default"


@virtually
@pytest.mark.parametrize("is_isolated", [False, True])
async def test_a_clone_for_a_stopped_project_needs_consent_to_its_internet_access(is_isolated):
    async with protected_cluster() as cluster:
        api = Api(cluster)
        await api.apply(replicas=0, internalOnly=is_isolated)
        if not is_isolated:
            with pytest.raises(Conflict, match=r"services with internet access \(web\)"):
                await api.clone(NAMESPACE)
        await api.clone(NAMESPACE, allow_outbound=not is_isolated)
        assert find_volume(api.view, NAMESPACE, NAME).record.restore.source.namespace == "default"


@virtually
@pytest.mark.parametrize(("tls", "count"), [("none", 1), ("auto", 0)])
async def test_a_deployment_warns_if_the_added_login_would_use_plain_http(tls, count):
    async with enabled() as api:
        await api.prepare()
        await api.apply(ingress=[{"host": HOST, "tls": tls}])
        assert str(api.response).count("passwords are sent unencrypted over plain HTTP") == count


def test_a_preview_is_rejected_only_if_no_node_can_limit_the_memory_of_containers():
    cluster = TestCluster()
    cluster.add_node("pi", unable={LIMIT_CONTAINER_MEMORY: "no controller"})
    cluster.add_node("without-docker", executors=("process",))
    with pytest.raises(Conflict, match="it needs memory limits"):
        require_memory_limits(cluster.machine)
    cluster.add_node("server")
    require_memory_limits(cluster.machine)
