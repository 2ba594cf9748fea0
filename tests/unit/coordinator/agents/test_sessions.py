"""A coordinator's sessions with agents: what is left of one when it ends, however it ends."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.agents.secrets import resolve_secret_request
from cloudless.coordinator.agents.sessions import Sessions, SessionSettings
from cloudless.core import keys
from cloudless.core.model import (
    ClusterRecord,
    IdentityRecord,
    LeaderRecord,
    NodeSpec,
    Role,
    SecretRecord,
    SecretUse,
    SecretVersion,
)
from cloudless.errors import BootstrapRefused, NodeIdInUse, NoSpace, Unavailable
from cloudless.ports import Delete, Txn
from cloudless.rpc.codec import to_message
from cloudless.rpc.v1 import agent_pb2, objects_pb2
from tests.harness.builders import build_node
from tests.harness.faulty_store import NONE, Fault, always
from tests.harness.virtual_time import eventually, running, virtually
from tests.unit.coordinator.agents.sessions_fixtures import Agent, log_in, serving, use_image, with_logins
from tests.unit.coordinator.leading import CLOCK, report


@virtually
async def test_a_session_that_is_cancelled_while_it_ends_is_gone_with_its_reports() -> None:
    """A shed agent disconnects immediately, which cancels the stream during its cleanup."""
    async with serving() as (cluster, sessions), running(sessions.maps.run()):
        agent = Agent(sessions)
        stream = asyncio.create_task(agent.run())
        await eventually(lambda: "assignments" in agent.heard)
        cluster.store.choose = always(Fault(answer_delay_s=3600.0))
        reports = [to_message(report("t1", 1), objects_pb2.TaskObserved)]
        agent.say(agent_pb2.AgentMessage(reports=agent_pb2.TaskReports(reports=reports)))
        await eventually(lambda: report_tasks() == 2)
        sessions.shed_all("this coordinator is stopping")
        while "shed" not in agent.heard:
            await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert not stream.done(), "it ends already: this proves nothing"
        stream.cancel()
        await asyncio.gather(stream, return_exceptions=True)
        assert sessions.count == 0
        await eventually(lambda: report_tasks() == 0)


@virtually
async def test_connected_agents_are_notified_of_a_store_outage_and_stay_while_new_agents_are_rejected() -> None:
    async with serving() as (cluster, sessions), running(sessions.run(), sessions.maps.run()):
        agent = Agent(sessions)
        stream = asyncio.create_task(agent.run())
        await eventually(lambda: "assignments" in agent.heard)
        cluster.store.cut = True
        await eventually(lambda: agent.cut_off == [True])
        with pytest.raises(Unavailable, match="the connection to the cluster store was lost"):
            await Agent(sessions, "n2").run()
        agent.say(agent_pb2.AgentMessage(heartbeat=agent_pb2.Heartbeat(sequence=1)))
        await eventually(lambda: agent.cut_off == [True, True])
        cluster.store.cut = False
        await eventually(lambda: agent.cut_off == [True, True, False])
        assert not stream.done()
        stream.cancel()
        await asyncio.gather(stream, return_exceptions=True)


@virtually
async def test_an_agent_is_told_whether_its_node_gets_new_tasks() -> None:
    async with serving() as (cluster, sessions), running(sessions.run(), sessions.maps.run()):
        agent = Agent(sessions)
        stream = asyncio.create_task(agent.run())
        await eventually(lambda: "assignments" in agent.heard)
        for sequence, spec in enumerate((NodeSpec(), NodeSpec(draining=True), NodeSpec(cordoned=True), NodeSpec()), 1):
            revision = await cluster.put(keys.node_spec("n1"), spec)
            await cluster.replica.wait_for(revision, timeout_s=5)
            agent.say(agent_pb2.AgentMessage(heartbeat=agent_pb2.Heartbeat(sequence=sequence)))
            await eventually(lambda n=sequence: len(agent.cordoned) == n)  # type: ignore[misc]
        assert agent.cordoned == [False, True, True, False]
        stream.cancel()
        await asyncio.gather(stream, return_exceptions=True)


@virtually
async def test_assignments_name_no_term_while_nobody_leads_for_an_agent_may_know_a_later_one() -> None:
    async with serving() as (cluster, sessions), running(sessions.run(), sessions.maps.run()):
        agent = Agent(sessions)
        stream = asyncio.create_task(agent.run())
        term = await cluster.put(keys.election(1), LeaderRecord(coordinator_id="c1"))
        await cluster.add_task("t2", "n1")
        await eventually(lambda: term in agent.terms)
        await cluster.memory.txn(Txn(then=(Delete(keys.election(1)),)), timeout_s=1)
        await cluster.add_task("t3", "n1")
        await eventually(lambda: agent.terms[-1] == 0)
        stream.cancel()
        await asyncio.gather(stream, return_exceptions=True)


@virtually
async def test_an_agent_of_another_cluster_is_rejected_immediately_though_it_has_seen_a_later_revision() -> None:
    async with serving() as (_, sessions):
        agent = Agent(sessions)
        hello = agent_pb2.AgentHello(
            info=to_message(build_node("n1"), objects_pb2.NodeInfo), cluster_id="other", revision_seen=1_000_000
        )
        agent.said_first(agent_pb2.AgentMessage(hello=hello))
        async with asyncio.timeout(0.1):
            with pytest.raises(BootstrapRefused, match="belongs to cluster other, but this is cluster c1"):
                await agent.run()


@virtually
async def test_a_copy_of_an_agent_gets_in_when_that_is_silent_and_then_it_is_the_former_that_is_kept_out() -> None:
    async with serving() as (cluster, _):
        told: list[str] = []
        sessions, elsewhere = (
            Sessions(
                cluster.replica, cluster.committer, heartbeats, CLOCK, SessionSettings(coordinator_id=name),
                on_duplicate=lambda node_id, words: told.append(node_id),
            )
            for heartbeats in [HeartbeatTable(CLOCK)]
            for name in ("coordinator-1", "coordinator-2")
        )  # fmt: skip
        async with running(sessions.run(), sessions.maps.run()), running(elsewhere.run(), elsewhere.maps.run()):
            first = {"agent_id": "a", "incarnation": 5, "boot_id": "b1"}
            copy = {"agent_id": "a", "incarnation": 6, "boot_id": "b2"}
            original = Agent(sessions, **first)
            stream = asyncio.create_task(original.run())
            await eventually(lambda: "assignments" in original.heard)
            with pytest.raises(NodeIdInUse, match=r"duplicate identity: another agent is already running as node n1"):
                await Agent(elsewhere, **copy).run()
            assert told == [], "it may be the same machine after its reboot"
            await CLOCK.sleep(1.0)
            original.say(agent_pb2.AgentMessage(heartbeat=agent_pb2.Heartbeat(sequence=1)))
            await eventually(lambda: "heartbeat_ack" in original.heard)
            with pytest.raises(NodeIdInUse):
                await Agent(elsewhere, **copy).run()
            assert told == ["n1"]
            await CLOCK.sleep(5.0)
            second = Agent(elsewhere, **copy)
            stays = asyncio.create_task(second.run())
            await eventually(lambda: "assignments" in second.heard)
            await eventually(lambda: "shed" in original.heard)
            with pytest.raises(NodeIdInUse):
                await Agent(sessions, **first).run()
            assert not stays.done()
            for task in (stream, stays):
                task.cancel()
            await asyncio.gather(stream, stays, return_exceptions=True)


def report_tasks() -> int:
    return sum(task.get_name().startswith(("reports-", "session-read-")) for task in asyncio.all_tasks())


@virtually
async def test_facts_of_a_node_that_change_during_a_session_are_written_and_only_its_own() -> None:
    async with serving() as (cluster, sessions), running(sessions.maps.run()):
        agent = Agent(sessions)
        stream = asyncio.create_task(agent.run())
        await eventually(lambda: "assignments" in agent.heard)
        changed = replace(build_node("n1"), executors=("process",))
        agent.say(agent_pb2.AgentMessage(info=to_message(changed, objects_pb2.NodeInfo)))

        def known(node_id: str) -> tuple[str, ...]:
            node = cluster.replica.machine.nodes.get(node_id)
            return node.info.executors if node and node.info else ()

        await eventually(lambda: known("n1") == ("process",))
        assert not stream.done()
        agent.say(agent_pb2.AgentMessage(info=to_message(build_node("n2"), objects_pb2.NodeInfo)))
        await eventually(lambda: "shed" in agent.heard)
        assert known("n2") == ()
        stream.cancel()
        await asyncio.gather(stream, return_exceptions=True)


@virtually
async def test_a_full_store_keeps_no_known_agent_out_and_takes_its_facts_later() -> None:
    async with serving() as (cluster, sessions), running(sessions.run(), sessions.maps.run()):
        await cluster.add_node("n1")
        await cluster.replica.linearize(timeout_s=5)
        cluster.memory.full = True
        agent = Agent(sessions)
        stream = asyncio.create_task(agent.run())
        await eventually(lambda: "assignments" in agent.heard)
        moved = to_message(build_node("n1", zone="zone-b"), objects_pb2.NodeInfo)
        agent.say(agent_pb2.AgentMessage(info=moved))
        await asyncio.sleep(10)
        assert not stream.done()
        with pytest.raises(NoSpace):
            await Agent(sessions, "stranger").run()
        cluster.memory.full = False
        await eventually(lambda: cluster.replica.machine.nodes["n1"].info.zone == "zone-b")
        stream.cancel()
        await asyncio.gather(stream, return_exceptions=True)


@virtually
async def test_agents_are_notified_once_when_cluster_growth_lengthens_the_heartbeat_period(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("cloudless.core.cluster.heartbeat_period.HEARTBEATS_PER_S_MAX", 1)
    async with serving() as (cluster, sessions):
        agent = Agent(sessions)
        stream = asyncio.create_task(agent.run())
        await eventually(lambda: agent.periods_s == [1.0])
        for number in range(4):
            await cluster.add_node(f"more-{number}")
        await eventually(lambda: len(cluster.replica.machine.nodes) == 5)
        for sequence in range(1, 4):
            agent.say(agent_pb2.AgentMessage(heartbeat=agent_pb2.Heartbeat(sequence=sequence)))
            await eventually(lambda n=sequence: agent.heard.count("heartbeat_ack") == n)  # type: ignore[misc]
        assert agent.periods_s == [1.0, 5.0]
        for number in range(4):
            gone = Delete(keys.node_info(f"more-{number}")), Delete(keys.node_status(f"more-{number}"))
            await cluster.memory.txn(Txn(then=gone), timeout_s=1)
        await eventually(lambda: len(cluster.replica.machine.nodes) == 1)
        told = [to_message(report("gone", 1), objects_pb2.TaskObserved)]  # one that reports has no need to beat
        agent.say(agent_pb2.AgentMessage(reports=agent_pb2.TaskReports(reports=told)))
        await eventually(lambda: agent.periods_s == [1.0, 5.0, 1.0])
        stream.cancel()
        await asyncio.gather(stream, return_exceptions=True)


@virtually
async def test_concurrent_admissions_are_limited_and_excess_agents_are_rejected() -> None:
    async with serving() as (cluster, _):
        settings = SessionSettings(coordinator_id="coordinator-1", admissions_max=3)
        sessions = Sessions(cluster.replica, cluster.committer, HeartbeatTable(CLOCK), CLOCK, settings)
        cluster.store.choose = always(Fault(answer_delay_s=2.0))
        agents = [Agent(sessions, f"crowd-{number}") for number in range(10)]
        streams = [asyncio.create_task(agent.run()) for agent in agents]
        await asyncio.sleep(0.1)
        refused = [stream.exception() for stream in streams if stream.done()]
        assert len(refused) == 7
        assert all(isinstance(error, Unavailable) and "is already registering" in str(error) for error in refused)
        cluster.store.choose = always(NONE)
        await eventually(lambda: sessions.count == 3, within_s=10)
        late = Agent(sessions, "late")
        streams.append(asyncio.create_task(late.run()))
        await eventually(lambda: sessions.count == 4)
        for stream in streams:
            stream.cancel()
        await asyncio.gather(*streams, return_exceptions=True)


@virtually
async def test_agents_immediately_receive_the_enrolled_coordinators() -> None:
    c1 = IdentityRecord(name="c1", role=Role.COORDINATOR, key_hashes=("k",))
    async with serving() as (cluster, sessions), running(sessions.run(), sessions.maps.run()):
        await cluster.put(keys.identity("coordinator", "c1"), c1)
        await cluster.replica.linearize(timeout_s=5)
        agent = Agent(sessions)
        stream = asyncio.create_task(agent.run())
        await eventually(lambda: agent.enrolled == [{"c1": False}])
        await cluster.put(keys.identity("person", "ann"), IdentityRecord(name="ann", role=Role.ADMIN))
        await cluster.put(keys.identity("coordinator", "c1"), replace(c1, revoked_at_ms=1))
        await eventually(lambda: agent.enrolled == [{"c1": False}, {"c1": True}])
        stream.cancel()
        await asyncio.gather(stream, return_exceptions=True)


@virtually
async def test_an_agent_gets_the_secrets_that_its_own_tasks_name_and_no_others() -> None:
    async with serving() as (cluster, _):
        version = SecretVersion(number=1, sealed=b"sealed", sealed_with="k")
        for namespace, name in (("default", "db"), ("default", "other"), ("team", "db")):
            record = SecretRecord(namespace=namespace, name=name, versions=(version,))
            await cluster.put(keys.secret(namespace, name), record)
        for node in ("n1", "n2"):
            desired = cluster.replica.machine.tasks["t1"].desired
            uses = (SecretUse(name="db", version=1, file="db"),) if node == "n1" else ()
            named = replace(desired, id=f"of-{node}", node_id=node, spec=replace(desired.spec, secrets=uses))
            await cluster.put(keys.task_desired(named.id), named)
        await cluster.replica.linearize(timeout_s=5)

        def ask(node: str, namespace: str, name: str, version: int = 1, opens: bool = True) -> tuple[bytes, str]:
            ref = agent_pb2.SecretRef(namespace=namespace, name=name, version=version)
            told = resolve_secret_request(cluster.replica, node, (lambda *_: b"open") if opens else None, ref)
            return told.value, told.fault

        assert ask("n1", "default", "db") == (b"open", "")
        for question in (
            ("n2", "default", "db"),
            ("n1", "default", "other"),
            ("n1", "team", "db"),
            ("n1", "default", "db", 2),
        ):
            assert ask(*question) == (b"", "the requested secret or config is not used by any task on the node")
        assert ask("n1", "default", "db", opens=False)[0] == b""


@virtually
async def test_secrets_are_answered_over_the_session() -> None:
    async with serving() as (_, sessions):
        agent = Agent(sessions)
        stream = asyncio.create_task(agent.run())
        ref = agent_pb2.SecretRef(namespace="default", name="db", version=1)
        agent.say(agent_pb2.AgentMessage(secrets_wanted=agent_pb2.SecretsWanted(secrets=[ref])))
        await eventually(lambda: "secret" in agent.heard)
        stream.cancel()
        await asyncio.gather(stream, return_exceptions=True)


@virtually
async def test_an_agent_receives_registry_logins_before_its_tasks_and_when_they_change() -> None:
    async with with_logins(ghcr=b"first", docker=b"of nobody here") as (cluster, sessions):
        agent, other = Agent(sessions), Agent(sessions, "n2")
        streams = [asyncio.create_task(one.run()) for one in (agent, other)]
        await eventually(lambda: "assignments" in agent.heard and "assignments" in other.heard)
        assert agent.heard.index("registries") < agent.heard.index("assignments")
        assert agent.logins == [{"ghcr.io": "first"}]
        await log_in(cluster, "ghcr.io", b"second")
        await eventually(lambda: agent.logins[1:] == [{"ghcr.io": "second"}])
        assert other.logins == [{}]
        for stream in streams:
            stream.cancel()
        await asyncio.gather(*streams, return_exceptions=True)


@virtually
async def test_no_task_arrives_before_its_login_though_it_was_placed_while_logins_were_being_sent() -> None:
    async with with_logins(ghcr=b"first", quay=b"second") as (cluster, sessions):
        agent = Agent(sessions)
        told: set[str] = set()
        async for message in sessions.Session(agent._words(), None):
            if message.WhichOneof("body") == "registries":
                if not told:
                    await use_image(cluster, "t2", "quay.io/team/db")
                told = {one.registry for one in message.registries.logins}
            if "t2" in [task.id for task in message.assignments.tasks]:
                break
        assert told == {"ghcr.io", "quay.io"}


@virtually
async def test_the_memory_use_is_stored():
    async with serving() as (cluster, sessions), running(sessions.run(), sessions.maps.run()):
        await cluster.put(keys.CLUSTER, ClusterRecord(id="c1", feature_level="0.15"))
        await cluster.replica.linearize(timeout_s=1)
        agent, info = Agent(sessions), to_message(build_node("n1", memory_used_percent=40), objects_pb2.NodeInfo)
        agent.said_first(agent_pb2.AgentMessage(hello={"info": info}))
        async with running(agent.run()):
            await asyncio.sleep(10)
            assert cluster.replica.machine.nodes["n1"].info.memory_used_percent == 40


@pytest.mark.parametrize(("incarnation", "zone"), [(7, "stored"), (8, "hello")])
@virtually
async def test_a_hello_replaces_the_node_information_only_after_an_agent_restart(incarnation, zone):
    async with serving() as (cluster, sessions), running(sessions.run(), sessions.maps.run()):
        await cluster.put(keys.node_info("n1"), build_node("n1", zone="stored", incarnation=7))
        info = to_message(build_node("n1", zone="hello", incarnation=incarnation), objects_pb2.NodeInfo)
        agent = Agent(sessions)
        agent.said_first(agent_pb2.AgentMessage(hello={"info": info, "role": agent_pb2.SESSION_ROLE_WARM}))
        async with running(agent.run()):
            await eventually(lambda: "welcome" in agent.heard)
            assert cluster.replica.machine.nodes["n1"].info.zone == zone


@virtually
async def test_node_information_that_a_full_store_deferred_does_not_replace_newer_information() -> None:
    async with serving() as (cluster, sessions), running(sessions.run(), sessions.maps.run()):
        agent = Agent(sessions)
        async with running(agent.run()):
            await eventually(lambda: "assignments" in agent.heard)
            for cluster.memory.full, zone in ((True, "older"), (False, "newer")):
                agent.say(agent_pb2.AgentMessage(info=to_message(build_node("n1", zone=zone), objects_pb2.NodeInfo)))
                await asyncio.sleep(10.5)
            assert cluster.replica.machine.nodes["n1"].info.zone == "newer"
