"""SecretService: values are sealed, versions roll out, are kept while they are named, and no answer has a value."""

import asyncio

import pytest

from cloudless.adapters.pki.encryption import ClusterKey
from cloudless.agent.state.secrets import refs_of
from cloudless.coordinator.identity.caller import AuthenticatedCaller, set_current_caller
from cloudless.coordinator.identity.secret_encryption import decrypt_secret_version, plan_secret_reencryption
from cloudless.core import keys
from cloudless.core.identity.authorization import Caller
from cloudless.core.identity.key_rotation import obsolete_keys, required_keys
from cloudless.core.model import Role
from cloudless.core.secrets import LIMITS
from cloudless.errors import Conflict, Denied, InvalidSpec, NotFound
from cloudless.rpc.v1 import secret_pb2 as pb
from cloudless.rpc.v1 import workload_pb2
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.secrets_fixtures import PASSWORD, serving
from tests.unit.coordinator.identity.serving import HOLDINGS, context

VALUE_BYTES_MAX = LIMITS[keys.Kind.SECRET].value_bytes_max


@virtually
async def test_a_value_is_stored_sealed_and_never_answered(tmp_path):
    async with serving(tmp_path) as api:
        answer = await api.set(request_id="r1")
        assert (answer.version, answer.created) == (1, True)
        again = await api.set(request_id="r1")
        assert (again.version, again.created) == (1, True)
        assert not (await api.set()).created
        await api.set(b"another")
        (shown,) = await api.list()
        assert (shown.name, shown.version) == ("db", 2)
        assert decrypt_secret_version(api.issuer, api.held().record, api.held().newest) == b"another"
        for prefix in ("/cloudless/", "/cloudless-requests/"):
            page = await api.cluster.memory.read_page(prefix)
            assert page.kvs
            assert not [kv.key for kv in page.kvs if PASSWORD in kv.value or b"another" in kv.value]
        assert PASSWORD not in shown.SerializeToString() + answer.SerializeToString()


@virtually
async def test_what_cannot_be_a_secret_is_refused_by_field(tmp_path):
    async with serving(tmp_path) as api:
        for name, value, field in (
            ("../db", b"x", "name"),
            ("", b"x", "name"),
            ("db", b"", "value"),
            ("db", b"x" * (VALUE_BYTES_MAX + 1), "value"),
        ):
            with pytest.raises(InvalidSpec) as refused:
                await api.set(value, name)
            assert [problem.field for problem in refused.value.problems] == [field]
        await api.set(b"x" * VALUE_BYTES_MAX)
        with pytest.raises(NotFound, match="secret other does not exist"):
            await api.delete("other")


@virtually
async def test_secrets_require_tls(tmp_path):
    async with serving(tmp_path) as api:
        for record in HOLDINGS.records:
            await api.cluster.memory.txn(_delete(keys.authority(record.id)), timeout_s=1)
        await api.cluster.replica.linearize(timeout_s=1)
        with pytest.raises(Conflict, match="secrets require TLS"):
            await api.set()


def _delete(key):
    from cloudless.ports import Delete, Txn

    return Txn(then=(Delete(key),))


@virtually
async def test_a_workload_names_only_secrets_that_its_namespace_has(tmp_path):
    async with serving(tmp_path) as api:
        with pytest.raises(InvalidSpec) as refused:
            await api.apply("db")
        (problem,) = refused.value.problems
        assert problem.field == "spec.secrets[0].name"
        assert "cloudless secret set db -n default" in problem.message
        await api.set()
        await api.apply("db")
        assert api.versions() == {"db": 1}


@virtually
async def test_a_new_version_rolls_out_and_can_be_rolled_back(tmp_path):
    async with serving(tmp_path) as api:
        await api.set()
        await api.apply("db")
        await api.apply(name="other")
        generation = api.record().task_generation
        answer = await api.set(b"second")
        assert list(answer.workloads) == ["web"]
        assert api.versions() == {"db": 2}
        assert api.record().task_generation > generation
        assert (await api.apply("db")).action == "unchanged"
        await api.undo()
        assert api.versions() == {"db": 1}
        assert (await api.apply("db")).action == "unchanged", "the same manifest does not take the rollback back"
        assert [(user.workload, user.version) for user in (await api.list())[0].used_by] == [("web", 1)]
        answer = await api.set(b"second")
        assert (answer.created, list(answer.workloads)) == (False, ["web"]), "setting it again does"
        assert api.versions() == {"db": 2}


@virtually
async def test_values_that_belong_together_reach_a_workload_in_one_rollout(tmp_path):
    async with serving(tmp_path) as api:
        names = ("certificate", "key")
        for name in names:
            await api.set(name=name)
        await api.apply(*names)
        generation = api.record().generation
        for name in names:
            answer = await api.set(b"second", name, no_rollout=True)
            assert (answer.version, list(answer.workloads), list(answer.outdated)) == (2, [], ["web"])
        assert (api.record().generation, api.versions()) == (generation, dict.fromkeys(names, 1))
        await api.restart(new_values=True)
        assert (api.record().generation, api.versions()) == (generation + 1, dict.fromkeys(names, 2))
        listed = await api.rollouts.ListRevisions(workload_pb2.ListRevisionsRequest(name="web"), context())
        assert list(listed.revisions[0].changes) == ["secret certificate: version 2", "secret key: version 2"]
        assert list(listed.revisions[1].versions) == ["secret certificate: version 1", "secret key: version 1"]


@virtually
async def test_the_same_manifest_after_a_rollback_says_how_to_try_the_new_value_again(tmp_path):
    async with serving(tmp_path) as api:
        await api.set()
        await api.apply("db")
        await api.set(b"second")
        await api.undo()
        (warning,) = (await api.apply("db")).warnings
        assert "version 1 of secret db, but the newest version is 2" in warning
        assert "`cloudless workload restart web -n default --new-values`" in warning
        await api.restart(new_values=True)
        assert api.versions() == {"db": 2}
        assert not (await api.apply("db")).warnings


@virtually
async def test_a_completed_job_runs_again_only_on_request(tmp_path):
    async with serving(tmp_path) as api:
        await api.set()
        await api.apply("db", restartPolicy="NEVER")
        await api.end_job()
        assert list((await api.set(b"second")).workloads) == []
        assert (await api.apply("db", restartPolicy="NEVER")).action == "unchanged"
        await api.apply("db", restartPolicy="NEVER", lostAfter=5)
        assert api.versions() == {"db": 1}
        await api.restart()
        assert api.versions() == {"db": 2}


@virtually
async def test_versions_are_kept_while_something_names_them(tmp_path):
    async with serving(tmp_path) as api:
        await api.set(b"1")
        await api.set(b"2")
        assert [one.number for one in api.held().record.versions] == [2]
        await api.apply("db")
        await api.set(b"3")
        await api.complete()
        await api.set(b"4")
        assert [one.number for one in api.held().record.versions] == [2, 3, 4]


@virtually
async def test_a_secret_in_use_is_not_deleted(tmp_path):
    async with serving(tmp_path) as api:
        await api.set()
        await api.apply("db")
        with pytest.raises(Conflict, match="in use by workload web"):
            await api.delete()
        await api.apply()
        with pytest.raises(Conflict, match="in use by workload web"):
            await api.delete()  # the rollout may have to be taken back
        await api.complete()
        await api.delete()
        assert await api.list() == []
        with pytest.raises(Conflict, match="secret db version 1, which no longer exists"):
            await api.undo()
        assert (await api.set()).version == 2, "a number that is named is not another value's"


@virtually
async def test_an_agent_does_not_take_a_deleted_value_for_a_new_one_of_its_number(tmp_path):
    async with serving(tmp_path) as api:
        asked = []
        for value in (b"first", b"second"):
            await api.set(value)
            await api.apply("db")
            asked.append(refs_of(api.task()))
            await api.cluster.memory.txn(_delete(keys.workload("default", "web")), timeout_s=1)
            await api.cluster.replica.linearize(timeout_s=1)
            await api.delete()
        (before,), (after,) = asked
        assert before.version == after.version == 1
        assert before != after


@virtually
async def test_only_one_of_a_concurrent_deletion_and_apply_succeeds(tmp_path):
    async with serving(tmp_path) as api:
        for attempt in range(5):
            name = f"s{attempt}"
            await api.set(name=name)
            results = await asyncio.gather(api.delete(name), api.apply(name, name=name), return_exceptions=True)
            assert len([one for one in results if isinstance(one, Exception)]) == 1, results


@virtually
async def test_of_a_deletion_and_a_rollback_that_needs_the_secret_only_one_is_done(tmp_path):
    async with serving(tmp_path) as api:
        await api.set()
        await api.apply("db")
        await api.apply()
        await api.complete()
        results = await asyncio.gather(api.delete(), api.undo(), return_exceptions=True)
        assert [type(one) for one in results if isinstance(one, Exception)] == [Conflict]


@virtually
async def test_no_workload_gets_a_version_that_is_dropped_at_the_same_moment(tmp_path):
    async with serving(tmp_path) as api:
        await api.set(b"1")
        await api.apply("db", restartPolicy="NEVER")
        await api.end_job()
        await api.set(b"2")  # which a job that is done does not get
        setting = asyncio.create_task(api.set(b"3"))
        restarting = asyncio.create_task(api.restart())
        while api.held().newest.number < 3:
            await asyncio.sleep(0)
        setting.cancel()  # its coordinator is killed before it gives the version to anybody
        await restarting
        assert api.held().find(api.versions()["db"]) is not None


@virtually
async def test_a_workload_names_as_many_large_secrets_as_it_may(tmp_path):
    async with serving(tmp_path) as api:
        names = [f"s{number}" for number in range(20)]
        for name in names:
            await api.set(b"x" * VALUE_BYTES_MAX, name)
        await api.apply(*names)
        assert api.versions() == dict.fromkeys(names, 1)


@virtually
async def test_a_new_version_reaches_many_workloads_with_much_to_say(tmp_path):
    async with serving(tmp_path) as api:
        await api.set()
        names = [f"web{number}" for number in range(12)]
        for name in names:
            await api.apply("db", name=name, args=["x" * 16_000] * 4)
        assert list((await api.set(b"second")).workloads) == sorted(names)
        assert {api.versions(name)["db"] for name in names} == {2}


@virtually
async def test_who_may_not_change_a_workload_gives_it_no_new_secret(tmp_path):
    async with serving(tmp_path) as api:
        await api.set()
        await api.apply("db", securityContext={"runAsUser": 0})
        set_current_caller(AuthenticatedCaller(Caller("bob", Role.OPERATOR, ("default",)), None))
        with pytest.raises(Denied, match="runAsUser"):
            await api.set(b"second")
        assert api.versions() == {"db": 1}
        assert api.held().newest.number == 1


@virtually
async def test_cluster_key_rotation_reencrypts_secrets_before_the_old_key_is_removed(tmp_path):
    async with serving(tmp_path) as api:
        await api.set()
        old, new = api.issuer.get_cluster_key(), ClusterKey.new()
        await api.issuer.add_key(new)
        change = plan_secret_reencryption(api.service.view, api.issuer, new)
        assert required_keys(api.service.view) == {old.name}
        await api.cluster.committer.commit(change)
        await api.cluster.replica.linearize(timeout_s=1)
        assert required_keys(api.service.view) == {old.name, new.name}
        assert new.name not in obsolete_keys(api.service.view, api.issuer.key_names(), 10**15)
        assert decrypt_secret_version(api.issuer, api.held().record, api.held().newest) == PASSWORD
        assert plan_secret_reencryption(api.service.view, api.issuer, new) is None


@virtually
async def test_comparing_a_value_stores_nothing(tmp_path):
    async def compare(value, name="db"):
        return (await served.secrets.CompareSecret(pb.CompareSecretRequest(name=name, value=value), context())).equal

    async with serving(tmp_path) as served:
        await served.set()
        assert (await compare(PASSWORD), await compare(b"other")) == (True, False)
        assert [secret.version for secret in await served.list()] == [1]
        with pytest.raises(NotFound):
            await compare(PASSWORD, "missing")
