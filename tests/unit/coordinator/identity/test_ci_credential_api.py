"""The coordinator's side of CI credentials: creation, certificates, authorization, expiry and the last use."""

from __future__ import annotations

from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from cloudless import __version__
from cloudless.adapters.pki.ca_endorsements import follow_endorsements
from cloudless.adapters.pki.csr import build_csr, new_key
from cloudless.coordinator.api.identity.ci_credentials import CiCredentialHandlers
from cloudless.coordinator.identity.authorizer import Authorizer
from cloudless.coordinator.identity.caller import current_actor
from cloudless.coordinator.identity.last_use_recorder import LastUseRecorder
from cloudless.core import keys
from cloudless.core.identity.access_rules import PACKAGE, RULES
from cloudless.core.identity.ci_credentials import LAST_USE_PRECISION_MS, TTL_MAX_S
from cloudless.core.identity.credential_lifecycle import REVOKED_RETENTION_MS, plan_identity_reap
from cloudless.core.model import ClusterRecord, Role
from cloudless.core.versions import level_of
from cloudless.errors import AlreadyExists, Conflict, Denied, InvalidSpec, Unauthenticated
from cloudless.rpc.v1 import identity_pb2 as pb
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.event_pb2 import ListEventsRequest
from cloudless.rpc.v1.workload_pb2 import GetWorkloadRequest
from tests.harness.virtual_time import running, virtually
from tests.unit.coordinator.identity.serving import CLUSTER_ID, act_as, context, serving
from tests.unit.coordinator.leading import CLOCK

KEY = new_key()
GET_WORKLOAD = f"{PACKAGE}WorkloadService/GetWorkload"
LIST_EVENTS = f"{PACKAGE}EventService/ListEvents"


@asynccontextmanager
async def upgraded(tmp_path):
    async with serving(tmp_path) as service:
        await service.cluster.put(keys.CLUSTER, ClusterRecord(id=CLUSTER_ID, feature_level=level_of(__version__)))
        yield service


async def create(service, key=KEY, **fields):
    request = pb.CreateCiCredentialRequest(**{"name": "ci", "namespaces": ["shop"], **fields}, csr_pem=build_csr(key))
    return await CiCredentialHandlers(service).CreateCiCredential(request, context())


async def issue(service, key=KEY, name="ci"):
    request = pb.IssueCiCertificateRequest(name=name, csr_pem=build_csr(key))
    return (await service.enrolment.IssueCiCertificate(request, context())).issued


async def revoke(service):
    await service.admin.RevokeIdentity(pb.RevokeIdentityRequest(kind="ci", name="ci", reason="leaked"), context())


def build_authorizer(service, **options):
    return Authorizer(lambda: service.view, lambda: CLUSTER_ID, clock=service.clock, **options)


def get_record(service):
    return service.view.identities["ci", "ci"].record


@virtually
async def test_runners_get_certificates_without_changing_the_cluster_state(tmp_path):
    async with upgraded(tmp_path) as service:
        await create(service, ttl_s=TTL_MAX_S)
        revision = service.view.revision
        identities = {(await issue(service)).identity for _ in range(60)}  # more than the rate limit's burst
        assert identities == {f"spiffe://{CLUSTER_ID}/ci/ci"}
        assert service.view.revision == revision


@virtually
async def test_all_problems_of_a_request_are_reported_together(tmp_path):
    async with upgraded(tmp_path) as service:
        with pytest.raises(InvalidSpec) as raised:
            await create(service, name="A B", role="ROLE_ADMIN", ttl_s=TTL_MAX_S + 1, namespaces=[])
        assert [problem.field for problem in raised.value.problems] == ["name", "role", "ttl_s", "namespaces"]
        for fields in ({"role": "ROLE_AGENT"}, {"role": "ROLE_COORDINATOR"}, {"namespaces": [""]}, {"ttl_s": -1}):
            with pytest.raises(InvalidSpec):
                await create(service, **fields)


@virtually
async def test_a_repeated_request_succeeds_but_a_valid_credential_is_not_replaced(tmp_path):
    async with upgraded(tmp_path) as service:
        first, second = [await create(service, options=WriteOptions(request_id="r1")) for _ in range(2)]
        assert (first.pins, first.expires_at_ms) == (second.pins, second.expires_at_ms)
        with pytest.raises(AlreadyExists):
            await create(service, new_key())


@virtually
async def test_a_wrong_key_does_not_reveal_whether_the_credential_exists(tmp_path):
    async with upgraded(tmp_path) as service:
        with pytest.raises(Unauthenticated) as unknown:
            await issue(service, new_key())
        await create(service)
        await revoke(service)
        with pytest.raises(Unauthenticated) as wrong_key:
            await issue(service, new_key())
        assert unknown.value.message == wrong_key.value.message


@virtually
async def test_a_credential_acts_under_its_own_name_and_only_in_its_namespaces(tmp_path):
    async with upgraded(tmp_path) as service:
        await create(service)
        authorizer, call = build_authorizer(service), context(pem=(await issue(service)).chain_pem)
        authorizer.enter(GET_WORKLOAD, call)
        authorizer.check(GET_WORKLOAD, GetWorkloadRequest(namespace="shop"), call)
        assert current_actor() == "ci/ci"
        with pytest.raises(Denied, match="cannot access blog"):
            authorizer.check(GET_WORKLOAD, GetWorkloadRequest(namespace="blog"), call)
        admin_methods = [method for method, rule in RULES.items() if rule.people is Role.ADMIN]
        assert f"{PACKAGE}IdentityService/CreateCiCredential" in admin_methods
        for method in admin_methods:
            with pytest.raises(Denied):
                authorizer.enter(method, call)


@virtually
async def test_a_runner_cannot_renew_its_certificate_or_replace_the_key(tmp_path):
    async with upgraded(tmp_path) as service:
        await create(service)
        issued = await issue(service)
        request = pb.ReenrolRequest(certificate_pem=issued.chain_pem, csr_pem=build_csr(KEY))
        with pytest.raises(Denied, match="cannot be renewed"):
            await service.enrolment.Reenrol(request, context())
        act_as(issued, Role.OPERATOR)
        with pytest.raises(Denied, match="cannot be renewed"):
            await service.enrolment.Renew(pb.RenewRequest(csr_pem=build_csr(new_key())), context())


@pytest.mark.parametrize("change", [{"role": Role.ADMIN}, {"namespaces": ()}])
@virtually
async def test_a_stored_credential_with_wider_permissions_is_rejected(tmp_path, change):
    async with upgraded(tmp_path) as service:
        await create(service)
        call = context(pem=(await issue(service)).chain_pem)
        await service.cluster.put(keys.identity("ci", "ci"), replace(get_record(service), **change))
        await service.cluster.replica.linearize(timeout_s=5)
        with pytest.raises(Unauthenticated, match="is invalid"):
            build_authorizer(service).enter(GET_WORKLOAD, call)


@pytest.mark.parametrize("cause", ["was revoked: leaked", "has expired"])
@virtually
async def test_revocation_and_expiry_end_open_streams_and_reject_new_calls(tmp_path, cause):
    async with upgraded(tmp_path) as service:
        await create(service, ttl_s=60)
        authorizer, call = build_authorizer(service), context(pem=(await issue(service)).chain_pem)
        authorizer.enter(LIST_EVENTS, call)
        authorizer.check(LIST_EVENTS, ListEventsRequest(), call)
        authorizer.check(LIST_EVENTS, None, call)
        if cause == "has expired":
            service.clock.ahead_ms = 60_000
        else:
            await revoke(service)
        with pytest.raises(Unauthenticated, match=cause):
            authorizer.check(LIST_EVENTS, None, call)
        with pytest.raises(Unauthenticated, match=cause):
            authorizer.enter(LIST_EVENTS, call)
        with pytest.raises(Unauthenticated, match=cause):
            await issue(service)


@virtually
async def test_reusing_the_name_of_a_revoked_credential_does_not_restore_its_key(tmp_path):
    async with upgraded(tmp_path) as service:
        await create(service)
        old_call = context(pem=(await issue(service)).chain_pem)
        await revoke(service)
        with pytest.raises(Conflict, match="was revoked or has expired"):
            await create(service)
        await create(service, key := new_key())
        build_authorizer(service).enter(GET_WORKLOAD, context(pem=(await issue(service, key)).chain_pem))
        assert current_actor() == "ci/ci"
        with pytest.raises(Unauthenticated, match="was replaced"):
            build_authorizer(service).enter(GET_WORKLOAD, old_call)


@virtually
async def test_the_last_use_is_written_once_per_period(tmp_path):
    async with upgraded(tmp_path) as service:
        await create(service)
        recorder = LastUseRecorder(service.view, service.cluster.committer, service.clock)
        authorizer = build_authorizer(service, on_ci_use=recorder.record_use)
        call, revision = context(pem=(await issue(service)).chain_pem), service.view.revision
        async with running(recorder.run()):
            for period in (1, 2):
                started_ms = service.clock.wall_ms()
                for _ in range(20):
                    authorizer.enter(GET_WORKLOAD, call)
                    await CLOCK.sleep(1)
                assert service.view.revision == revision + period
                assert started_ms <= get_record(service).last_used_at_ms <= service.clock.wall_ms()
                service.clock.ahead_ms += LAST_USE_PRECISION_MS


@virtually
async def test_recording_a_use_does_not_undo_a_revocation(tmp_path):
    async with upgraded(tmp_path) as service:
        await create(service)
        recorder = LastUseRecorder(service.view, service.cluster.committer, service.clock)
        async with running(recorder.run()):
            recorder.record_use("ci")
            await revoke(service)
            await CLOCK.sleep(20)
        assert get_record(service).revoked_at_ms
        assert get_record(service).last_used_at_ms


@virtually
async def test_an_expired_credential_is_deleted_after_the_retention_period(tmp_path):
    async with upgraded(tmp_path) as service:
        deadline_ms = (await create(service)).expires_at_ms + REVOKED_RETENTION_MS
        assert plan_identity_reap(service.view, deadline_ms) == ()
        assert plan_identity_reap(service.view, deadline_ms + 1)[0].deletes == (keys.identity("ci", "ci"),)


@virtually
async def test_endorsements_lead_from_a_deleted_ca_to_the_current_ca(tmp_path):
    async with upgraded(tmp_path) as service:
        pins = (await create(service)).pins
        for _ in range(6):  # two rotations of three steps each
            await service.admin.RotateCa(pb.RotateCaRequest(hurry=True), context())
        current = service.issuer.get_authority().record
        assert (current.id, len(service.view.authorities)) == ("cluster-3", 3)
        assert current.pin in follow_endorsements(pins, current.endorsements)
        assert current.pin not in follow_endorsements(["ab" * 32], current.endorsements)
        altered = [replace(current.endorsements[0], pin="cd" * 32)]
        assert follow_endorsements(pins, altered) == set(pins)


@virtually
async def test_a_credential_does_not_pin_a_retiring_ca(tmp_path):
    async with serving(tmp_path) as service:
        await service.admin.RotateCa(pb.RotateCaRequest(), context())
        old, new = (service.view.authorities[name].record for name in ("cluster-1", "cluster-2"))
        assert list((await create(service)).pins) == [old.pin, new.pin]
        await service.admin.RotateCa(pb.RotateCaRequest(hurry=True), context())
        assert list((await create(service, name="second")).pins) == [new.pin]
