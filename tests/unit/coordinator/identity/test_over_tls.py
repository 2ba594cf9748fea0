"""End to end over real TLS: a token is exchanged for an identity, which authenticates calls, is renewed while in use,
and can be recovered after it expires."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.pki.coordinator_credentials import CLUSTER
from cloudless.adapters.pki.credentials import Credentials, build_credentials
from cloudless.adapters.pki.csr import read_key
from cloudless.adapters.pki.enrollment import CertificateRenewer, enroll
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.core.model import Role
from cloudless.errors import CloudlessError, Denied, Unauthenticated, WrongAuthority
from cloudless.rpc.v1 import identity_pb2 as pb
from cloudless.rpc.v1 import objects_pb2
from tests.harness.memory_store import MemoryStore
from tests.harness.virtual_time import running
from tests.unit.coordinator.identity.over_tls_fixtures import LIFETIME_S, Coordinator
from tests.waiting import DEADLINE_S, until


@pytest.fixture
async def coordinator(tmp_path: Path) -> AsyncIterator[Coordinator]:
    made = Coordinator(tmp_path, MemoryStore(time.monotonic))
    async with made.serving():
        yield made


async def join(coordinator: Coordinator, directory: IdentityDir, token: str, name: str = "a1") -> Credentials:
    return await enroll(directory, token, name, Role.AGENT, [coordinator.join_address], coordinator.ask)


async def who_am_i(coordinator: Coordinator, own: Credentials | None, roots: bytes = b"") -> pb.WhoAmIResponse:
    trusted = own.roots_pem if own is not None else roots
    answer: pb.WhoAmIResponse = await coordinator.ask("", "WhoAmI", pb.WhoAmIRequest(), pb.WhoAmIResponse, trusted, own)
    return answer


def backdate(coordinator: Coordinator, directory: IdentityDir, lifetimes: float) -> Credentials:
    """Replace a stored certificate with one that was issued earlier, so that no test waits for an expiry."""
    current = directory.load()
    issuer = coordinator.holdings.decrypt_issuing(CLUSTER)
    issued_ms = int((time.time() - lifetimes * LIFETIME_S) * 1000)
    certificate = issuer.sign_identity(current.identity, read_key(current.key_pem).public_key(), issued_ms)
    older = build_credentials(issuer.chain_pem(certificate), current.key_pem, current.roots_pem)
    directory.store(older)
    return older


async def test_a_token_becomes_an_identity_that_is_authorized(coordinator: Coordinator, tmp_path: Path) -> None:
    made = await join(coordinator, IdentityDir(tmp_path / "a1"), await coordinator.token())
    answer = await who_am_i(coordinator, made)
    assert (answer.name, answer.role) == ("a1", objects_pb2.ROLE_AGENT)
    with pytest.raises(Unauthenticated, match="requires authentication"):
        await who_am_i(coordinator, None, made.roots_pem)
    with pytest.raises(Denied, match="the agent role is not allowed to call"):
        await coordinator.ask("", "CreateToken", pb.CreateTokenRequest(), pb.CreateTokenResponse, made.roots_pem, made)
    await until(lambda: "AccessRefused" in {event.kind for event in coordinator.replica.machine.events.values()})


async def test_a_token_of_another_cluster_is_never_sent(coordinator: Coordinator, tmp_path: Path) -> None:
    parts = (await coordinator.token()).split(".")
    asked: list[str] = []

    async def ask(address: str, method: str, request: Any, answer: Any, roots_pem: bytes, own: Any) -> Any:
        asked.append(method)

    with pytest.raises(WrongAuthority):
        await enroll(
            IdentityDir(tmp_path / "a1"), ".".join([*parts[:3], "a" * 51 + "q"]), "a1", Role.AGENT,
            [coordinator.join_address], ask,
        )  # fmt: skip
    assert asked == []


async def test_certificates_are_renewed_on_both_sides_while_they_are_used(
    coordinator: Coordinator, tmp_path: Path
) -> None:
    directory, server_directory = IdentityDir(tmp_path / "a1"), IdentityDir(tmp_path / "own")
    await join(coordinator, directory, await coordinator.token())
    old = backdate(coordinator, directory, 0.9)
    old_server = backdate(coordinator, server_directory, 0.9)
    changes: list[Credentials] = []
    keeper = CertificateRenewer(directory, old, lambda: [""], coordinator.ask, SystemClock(), changes.append)
    async with running(keeper.run()), asyncio.timeout(DEADLINE_S):
        while not changes:
            assert (await who_am_i(coordinator, keeper.credentials)).name == "a1"
    assert keeper.consecutive_failures == 0
    assert (await who_am_i(coordinator, changes[0])).name == "a1"
    assert changes[0].renew_at_ms > time.time() * 1000 > old.renew_at_ms
    assert server_directory.load().renew_at_ms > time.time() * 1000 > old_server.renew_at_ms


async def test_an_expired_certificate_is_refused_but_can_be_renewed(coordinator: Coordinator, tmp_path: Path) -> None:
    directory = IdentityDir(tmp_path / "a1")
    await join(coordinator, directory, await coordinator.token())
    held = backdate(coordinator, directory, 1.1)
    with pytest.raises(CloudlessError):
        await who_am_i(coordinator, held)
    keeper = CertificateRenewer(directory, held, lambda: [""], coordinator.ask, SystemClock(), lambda made: None)
    await keeper.step()
    assert keeper.credentials.key_hash == held.key_hash
    assert (await who_am_i(coordinator, keeper.credentials)).name == "a1"
