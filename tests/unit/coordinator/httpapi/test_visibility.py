"""What people see of a cluster that is not theirs alone: nothing of other namespaces, and no passwords as viewers."""

import json
from contextvars import copy_context
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless import __version__
from cloudless.coordinator.identity.caller import AuthenticatedCaller, set_current_caller
from cloudless.coordinator.identity.state_checksum_masking import format_digest
from cloudless.core import keys
from cloudless.core.identity.authorization import Caller
from cloudless.core.model import (
    AuthorityPhase,
    AuthorityPurpose,
    AuthorityRecord,
    ClusterRecord,
    EventRecord,
    IdentityRecord,
    NodeStatus,
    Reachability,
    Resources,
    Role,
    SchedulerRecord,
    TaskDesired,
)
from cloudless.core.redaction import REDACTED
from cloudless.core.versions import level_of
from tests.harness.builders import TestCluster, build_task_template
from tests.unit.coordinator.httpapi.serving import serving
from tests.unit.coordinator.httpapi.visibility_fixtures import ADMIN, BOUND_VIEWER, OPERATOR, VIEWER, As, manifest
from tests.unit.coordinator.httpapi.watches_fixtures import events_of, next_with

BOUND = Caller("bob", Role.OPERATOR, ("team-a",))
AUTHORITY = AuthorityRecord(
    id="ca", purpose=AuthorityPurpose.CLUSTER, generation=1, phase=AuthorityPhase.ISSUING, phase_since_ms=0,
    certificate_pem="", sealed_key=b"", sealed_with="", pin="", not_after_ms=0, leaf_lifetime_s=0,
)  # fmt: skip


async def put_task(served, task_id, namespace, workload="web"):
    desired = TaskDesired(
        id=task_id, namespace=namespace, workload=workload, workload_uid="u", task_generation=1, slot=0, node_id="n1",
        spec=replace(build_task_template(command=("run",)), env={"DB_PASSWORD": "tiger", "LDAP_BIND": "tiger"}),
    )  # fmt: skip
    return await served.put(keys.task_desired(task_id), desired)


async def test_a_task_of_another_namespace_does_not_exist_for_who_is_bound():
    door = As(BOUND)
    async with serving(door) as served:
        await put_task(served, "mine", "team-a")
        await put_task(served, "theirs", "team-b")
        assert (await served.ask("GET", "/v1/tasks/mine"))[0] == 200
        status, there, _ = await served.ask("GET", "/v1/tasks/theirs")
        nowhere = (await served.ask("GET", "/v1/tasks/nowher"))[1]
        assert status == 404
        assert json.dumps(there).replace("theirs", "nowher") == json.dumps(nowhere)
        door.caller = OPERATOR
        assert (await served.ask("GET", "/v1/tasks/theirs"))[0] == 200


async def test_a_plan_names_no_task_of_another_namespace():
    """A task that frees capacity is shown only to callers who may see it."""
    door = As(ADMIN)
    async with serving(door) as served:
        await served.put(keys.CLUSTER, ClusterRecord(id="ours", feature_level=level_of(__version__)))
        await served.put(keys.SCHEDULER, SchedulerRecord(preemption=True))
        await served.put(keys.node_status("n1"), NodeStatus(reachability=Reachability.REACHABLE, since_ms=0))
        cpu = {"requests": {"cpu": "3"}}
        low = manifest("secret-project", "team-b", priority=-5, resources=cpu)
        assert (await served.ask("PUT", "/v1/workloads", data=low))[0] == 200
        task = TaskDesired(
            id="secret-task", namespace="team-b", workload="secret-project", workload_uid="u", task_generation=1,
            slot=0, node_id="n1", spec=build_task_template(command=("run",), requests=Resources(cpu_millicores=3000)),
        )  # fmt: skip
        await served.put(keys.task_desired("secret-task"), task)
        wanted = manifest(resources=cpu)
        seen = {}
        for caller in (ADMIN, BOUND_VIEWER):
            door.caller = caller
            status, answer, _ = await served.ask("POST", "/v1/plan", data=wanted)
            assert status == 200
            seen[caller] = answer["workloads"][0]
        assert seen[ADMIN]["stops"][0]["workload"] == "team-b/secret-project"
        assert len(seen[BOUND_VIEWER]["stops"]) == 1
        assert "secret" not in json.dumps(seen[BOUND_VIEWER])
        assert "team-b" not in json.dumps(seen[BOUND_VIEWER])


async def test_who_is_bound_sets_no_priority_over_other_namespaces_and_keeps_one_that_was_given():
    door = As(BOUND)
    async with serving(door) as served:
        await served.put(keys.CLUSTER, ClusterRecord(id="ours", feature_level=level_of(__version__)))

        async def apply(caller, **spec):
            door.caller = caller
            return (await served.ask("PUT", "/v1/workloads", data=manifest(**spec)))[0]

        for verb, path in (("PUT", "/v1/workloads"), ("POST", "/v1/plan")):
            status, problem, _ = await served.ask(verb, path, data=manifest(priority=1))
            assert (status, problem["code"]) == (403, "denied")
            assert "cannot set spec.priority to 1 because the limit in namespace team-a is 0" in problem["detail"]
        assert await apply(BOUND, priority=-1) == 200
        assert await apply(OPERATOR, priority=7) == 200
        assert await apply(BOUND, priority=7, replicas=2) == 200
        assert await apply(BOUND, priority=8) == 403
        door.caller = ADMIN
        status, answer, _ = await served.ask("PATCH", "/v1/namespaces/team-a", data=b'{"priorityMax": 8}')
        assert (status, answer["namespace"]["settings"]["priorityMax"]) == (200, "8")
        assert await apply(BOUND, priority=8) == 200
        assert await apply(BOUND, priority=9) == 403


async def test_viewers_see_no_passwords_wherever_an_env_is_returned():
    door = As(OPERATOR)
    reads = ["", "/explain", "/revisions", "/rollout", "?withManifest=true"]
    paths = [f"/v1/workloads/team-a/web{read}" for read in reads]
    paths += ["/v1/workloads?namespace=team-a", "/v1/tasks?namespace=team-a", "/v1/tasks/t1"]
    async with serving(door) as served:
        for mode in ("slow", "fast"):  # so that there is an earlier revision
            env = {"DB_PASSWORD": "tiger", "LDAP_BIND": "tiger", "MODE": mode}
            assert (await served.ask("PUT", "/v1/workloads", data=manifest(env=env)))[0] == 200
        await put_task(served, "t1", "team-a")
        for caller, shows in ((OPERATOR, True), (VIEWER, False), (OPERATOR, True)):
            door.caller = caller
            for path in paths:
                status, answer, _ = await served.ask("GET", path)
                assert status == 200
                text = json.dumps(answer)
                assert "DB_PASSWORD" in text, path
                assert ("tiger" in text, REDACTED in text) == (shows, not shows), path
            status, plan, _ = await served.ask("POST", "/v1/plan", data=manifest(env={"DB_PASSWORD": "lion"}))
            assert status == 200
            assert ("tiger" in json.dumps(plan)) == shows


async def test_a_manifest_that_a_viewer_read_changes_no_password_when_it_is_applied():
    door = As(OPERATOR)
    async with serving(door) as served:
        await served.ask("PUT", "/v1/workloads", data=manifest(env={"DB_PASSWORD": "tiger"}))
        door.caller = VIEWER
        read = (await served.ask("GET", "/v1/workloads/team-a/web?withManifest=true"))[1]["manifest"]
        assert REDACTED in read
        status, plan, _ = await served.ask("POST", "/v1/plan", data=read)
        assert (status, plan["workloads"][0]["action"]) == (200, "unchanged")
        door.caller = OPERATOR
        status, answer, _ = await served.ask("PUT", "/v1/workloads", data=read.replace("replicas: 1", "replicas: 2"))
        assert (status, answer["results"][0]["changedFields"]) == (200, ["replicas"])
        held = served.replica.machine.workloads["team-a", "web"].record.spec
        assert (held.env, held.replicas) == ({"DB_PASSWORD": "tiger"}, 2)
        status, problem, _ = await served.ask("PUT", "/v1/workloads", data=read.replace("DB_PASSWORD", "PASSWORD"))
        assert (status, problem["problems"][0]["field"]) == (400, "spec.env.PASSWORD")


@pytest.mark.parametrize(("caller", "sees"), [(ADMIN, True), (VIEWER, False), (OPERATOR, False)])
async def test_a_watch_sends_access_records_only_to_admins_and_no_passwords_to_viewers(caller, sees):
    async with serving(As(caller)) as served:
        problem = (await served.ask("GET", "/v1/watch?kinds=identity&fromRevision=-1"))[1]
        assert problem["code"] == ("invalid-spec" if sees else "denied")
        async with served.session.get(f"{served.base}/v1/watch") as answer:
            events = events_of(answer)
            await next_with(events, "data")
            await served.put(keys.identity("person", "carl"), IdentityRecord(name="carl", role=Role.ADMIN))
            await put_task(served, "t1", "team-a")
            told = ""
            while "t1" not in told:
                told += (await next_with(events, "data"))["data"]
        assert ("carl" in told) == sees
        assert ("tiger" in told) == (caller is not VIEWER)


@pytest.mark.parametrize(
    "build",
    [
        lambda password: {"env": {"DB_PASSWORD": password}},
        lambda password: {"env": {"SMTP": f"smtp://me@example.com:{password}@mail:587"}, "replicas": 2},
        lambda password: {"env": {"LDAP_BIND": password}},
        lambda password: {"args": ["--password", password]},
        lambda password: {"files": [{"path": "app.conf", "content": f"password: {password}"}]},
    ],
)
async def test_a_viewer_gets_the_same_plan_for_a_right_and_a_wrong_guess(build):
    door = As(OPERATOR)
    async with serving(door) as served:
        await served.put(keys.CLUSTER, ClusterRecord(id="ours", feature_level=level_of(__version__)))
        for password in ("earlier", "tiger"):
            assert (await served.ask("PUT", "/v1/workloads", data=manifest(**build(password))))[0] == 200

        async def plan(password, **more):
            answer = (await served.ask("POST", "/v1/plan", data=manifest(**build(password) | more)))[1]
            return answer["workloads"][0]

        assert [(await plan(guess))["action"] for guess in ("tiger", "lion")] == ["unchanged", "changed"]
        door.caller = VIEWER
        for more, action in (({}, "unchanged"), ({"replicas": 3}, "changed"), ({"stopGrace": "3s"}, "changed")):
            right, wrong, earlier = [await plan(guess, **more) for guess in ("tiger", "lion", "earlier")]
            assert right == wrong == earlier
            assert right["action"] == action
            assert "were not compared" in right["warnings"][-1]


async def test_a_viewer_cannot_move_a_hidden_word_to_where_it_would_be_shown():
    door = As(OPERATOR)
    async with serving(door) as served:
        await served.ask("PUT", "/v1/workloads", data=manifest(command=["redis-cli", "-a", "tiger"]))
        door.caller = VIEWER
        status, plan, _ = await served.ask("POST", "/v1/plan", data=manifest(command=["echo", "-a", REDACTED]))
        assert (status, "tiger" in json.dumps(plan)) == (200, False)


def test_a_viewer_gets_a_digest_that_is_keyed_with_a_secret():
    def digest_for(caller, sealed_key):
        authority = replace(AUTHORITY, sealed_key=sealed_key)
        cluster = TestCluster()
        cluster.put(keys.CLUSTER, ClusterRecord(id="ours", feature_level=level_of(__version__)))
        cluster.put(keys.authority(authority.id), authority)
        context = copy_context()
        context.run(set_current_caller, AuthenticatedCaller(caller, SimpleNamespace()))
        return context.run(format_digest, cluster.machine, 7)

    assert digest_for(OPERATOR, b"a") == f"{7:032x}"
    assert digest_for(VIEWER, b"a") == digest_for(VIEWER, b"a")
    assert len({digest_for(OPERATOR, b"a"), digest_for(VIEWER, b"a"), digest_for(VIEWER, b"b")}) == 3


async def test_a_restricted_user_gets_only_the_events_of_their_namespaces():
    own = ["workload/team-a/web", "volume/team-a/data", "namespace/team-a", "task/own"]
    others = ["workload/team-b/web", "task/other", "task/deleted", "person/team-a", "certificate/team-a", "cluster"]
    authorizer = As(BOUND)
    async with serving(authorizer) as served:
        for task_id, namespace in (("own", "team-a"), ("other", "team-b")):
            task = TaskDesired(
                id=task_id, namespace=namespace, workload="web", workload_uid="u", task_generation=1, slot=0,
                node_id="n1", spec=build_task_template(),
            )  # fmt: skip
            await served.put(keys.task_desired(task_id), task)
        for number, subject in enumerate([*own, *others]):
            event = EventRecord(id=f"{number:013d}-a", at_ms=number, kind="Changed", subject=subject, message="")
            await served.put(keys.event(event.id), event)

        async def list_subjects(query=""):
            return [event["subject"] for event in (await served.ask("GET", f"/v1/events{query}"))[1].get("events", [])]

        assert await list_subjects() == own
        assert await list_subjects("?limit=1") == own[-1:]
        assert await list_subjects("?subject=workload/team-b/web") == []
        assert await list_subjects("?namespace=team-b") == []
        authorizer.caller = VIEWER
        assert await list_subjects("?namespace=team-a&limit=4") == own
        assert await list_subjects() == [*own, *others]
