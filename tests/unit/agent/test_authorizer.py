"""Who may ask an agent, over real TLS: coordinators on record, until they are revoked."""

import asyncio
import time
from contextlib import asynccontextmanager

import grpc
import grpc.aio
import pytest

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.grpc.error_status import from_rpc_error
from cloudless.adapters.pki.cluster_key_store import generate_key_material
from cloudless.adapters.pki.credentials import build_credentials
from cloudless.adapters.pki.csr import key_to_pem, new_key
from cloudless.agent.api.authorizer import CoordinatorAuthorizer
from cloudless.agent.api.server import start_server
from cloudless.agent.config import AgentLimits
from cloudless.agent.state.journal import Journal
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.core.identity.identity_uri import Identity, IdentityKind, server_name
from cloudless.core.identity.trusted_coordinators import EnrolledCoordinators
from cloudless.core.model import AuthorityPurpose, IdentityRecord, Role, TaskDesired, TaskState
from cloudless.errors import Denied, Unauthenticated, Unavailable
from cloudless.rpc.call_cancellation import preserve_status
from cloudless.rpc.v1 import exec_pb2
from cloudless.rpc.v1.agent_pb2_grpc import AgentExecServiceStub
from cloudless.settings import AgentSettings
from tests.harness.builders import build_task_template
from tests.harness.fake_executor import FakeExecutor, FakeMachine
from tests.waiting import DEADLINE_S

OURS = generate_key_material("ours", int(time.time() * 1000))


def build(kind, name):
    key, authority = new_key(), OURS.decrypt_issuing(AuthorityPurpose.CLUSTER)
    signed = authority.sign_identity(Identity("ours", kind, name), key.public_key(), int(time.time() * 1000))
    return build_credentials(authority.chain_pem(signed), key_to_pem(key), OURS.roots_pem(AuthorityPurpose.CLUSTER))


def enrolled(revision, **coordinators):
    """Return a list; a coordinator's word is its credentials, or a pair of them and when it was revoked."""
    records = []
    for name, credentials in coordinators.items():
        held, revoked_at_ms = credentials if isinstance(credentials, tuple) else (credentials, 0)
        records.append(
            IdentityRecord(name=name, role=Role.COORDINATOR, key_hashes=(held.key_hash,), revoked_at_ms=revoked_at_ms)
        )
    return EnrolledCoordinators(revision, tuple(records))


@asynccontextmanager
async def agent(folder, door):
    """An agent with one running task, t1."""
    machine, journal = FakeMachine(), Journal(folder, threads_max=1)
    settings = AgentSettings(node_id="n1", advertise_address="127.0.0.1:1")
    executors = {"process": FakeExecutor(machine)}
    runner = TaskComponents(settings, AgentLimits(), executors, journal, ReportBuffer(), SystemClock()).runner
    await runner.recover((), incarnation=1)
    own = build(IdentityKind.AGENT, "n1")
    server, port = await start_server("127.0.0.1:0", "n1", runner, AgentLimits(), lambda: own, door)
    runner.assign(
        TaskDesired(
            id="t1", namespace="default", workload="web", workload_uid="u", task_generation=1, slot=0, node_id="n1",
            spec=build_task_template(command=("run",)),
        )
    )  # fmt: skip
    while runner.tasks["t1"].state is not TaskState.RUNNING:
        await asyncio.sleep(0.01)
    try:
        yield machine, f"127.0.0.1:{port}"
    finally:
        await server.stop(0)
        runner.detach()
        journal.close()


async def run(address, caller, *command):
    """Run a command beside t1 and return its exit code, or raise what it was refused or ended by."""
    channel = Dialer(lambda: caller).open(address, server_name(IdentityKind.AGENT, "n1"))
    async with channel:
        call = preserve_status(AgentExecServiceStub(channel).ExecTask())
        try:
            await call.write(exec_pb2.ExecTaskRequest(start=exec_pb2.ExecStart(task_id="t1", command=command)))
            async for answer in call:
                if answer.WhichOneof("body") == "exit_code":
                    return answer.exit_code
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError):
            raise from_rpc_error(await refusal_of(call)) from None
        raise AssertionError("the call ended without an exit code")


async def refusal_of(call):
    try:
        while await call.read() is not grpc.aio.EOF:
            pass
    except grpc.aio.AioRpcError as error:
        return error
    raise AssertionError("it was not refused")


@pytest.mark.extended
async def test_a_revoked_coordinator_runs_nothing_more_and_loses_what_it_runs(tmp_path):
    c1, c3 = build(IdentityKind.COORDINATOR, "c1"), build(IdentityKind.COORDINATOR, "c3")
    known = [enrolled(1, c1=c1, c3=c3)]
    async with (
        asyncio.timeout(DEADLINE_S),
        agent(tmp_path, CoordinatorAuthorizer(lambda: known[-1])) as (machine, address),
    ):
        assert await run(address, c3, "exit", "7") == 7
        silent = asyncio.create_task(run(address, c3, "hang"))
        while not machine.executions:
            await asyncio.sleep(0.01)
        known.append(enrolled(2, c1=c1, c3=(c3, 1)))
        with pytest.raises(Unauthenticated, match="coordinator/c3 was revoked"):
            await run(address, c3, "exit", "0")
        with pytest.raises(Unauthenticated, match="coordinator/c3 was revoked"):
            await silent
        assert machine.executions == 0
        assert await run(address, c1, "exit", "0") == 0


async def test_who_signed_for_itself_or_is_no_coordinator_is_not_answered(tmp_path):
    c1, forged = build(IdentityKind.COORDINATOR, "c1"), build(IdentityKind.COORDINATOR, "c1")
    door = CoordinatorAuthorizer()
    async with asyncio.timeout(DEADLINE_S), agent(tmp_path, door) as (_, address):
        with pytest.raises(Unavailable, match="has not loaded the list of authorized coordinators"):
            await run(address, c1, "exit", "0")
        door.find_enrolled = lambda: enrolled(1, c1=c1)
        with pytest.raises(Unauthenticated, match="does not match the enrolled key"):
            await run(address, forged, "exit", "0")
        with pytest.raises(Unavailable, match="coordinator/c9 is not yet authorized to call this agent"):
            await run(address, build(IdentityKind.COORDINATOR, "c9"), "exit", "0")
        for kind in (IdentityKind.AGENT, IdentityKind.PERSON):
            with pytest.raises(Denied, match="only from coordinators"):
                await run(address, build(kind, "c1"), "exit", "0")
