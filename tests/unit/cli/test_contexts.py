"""Contexts: signing in makes one, commands go to the current one, and what is given on the command line comes first."""

from __future__ import annotations

import json
import os
import pwd
import stat
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from click.testing import CliRunner, Result

from cloudless.adapters.pki import enrollment
from cloudless.adapters.pki.cluster_key_store import generate_key_material
from cloudless.adapters.pki.csr import read_csr
from cloudless.cli.main import cli
from cloudless.cli.options.client_options import Options
from cloudless.client.identity.contexts import Context, ContextConfig, ContextFile, config_dir
from cloudless.client.identity.coordinator_cache import KnownCoordinators
from cloudless.client.identity.login import find_credentials, sign_in
from cloudless.client.transport import rpc_catalog
from cloudless.core.cluster.seeds.grpc_address_metadata import encode_addresses
from cloudless.core.identity.identity_uri import Identity, IdentityKind
from cloudless.core.identity.join_tokens import Token
from cloudless.core.model import AuthorityPurpose
from cloudless.errors import BadCredentials, Denied, InvalidSpec, NotFound, Unavailable
from cloudless.rpc.v1 import identity_pb2 as pb
from cloudless.rpc.v1 import node_pb2, objects_pb2, workload_pb2
from tests.unit.cli.scripted_coordinator import FakeCoordinator

NOW_MS = int(time.time() * 1000)
HOLDINGS = generate_key_material("feedbeef", NOW_MS - 86_400_000)
TOKEN = Token("abcdefgh23", bytes(32), HOLDINGS.get_issuing(AuthorityPurpose.CLUSTER).pin)
PROD = Context(name="prod", coordinators=("10.0.0.1:8080",), namespace="team-a")


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ContextFile:
    monkeypatch.setenv("CLOUDLESS_CONFIG", str(tmp_path / "config"))
    return ContextFile()


@pytest.fixture
def coordinator() -> Iterator[FakeCoordinator]:
    made = FakeCoordinator()
    made.answer(rpc_catalog.LIST_NODES, node_pb2.ListNodesResponse())
    made.answer(rpc_catalog.LIST_WORKLOADS, workload_pb2.ListWorkloadsResponse())
    yield made
    made.stop()


class Issuer:
    """A fake IdentityService that enrolls a user or any other identity that a test specifies."""

    def __init__(self, kind: IdentityKind = IdentityKind.PERSON) -> None:
        self.kind = kind
        self.now_ms = NOW_MS
        self.asked: list[tuple[str, str]] = []
        self.down = False

    async def __call__(
        self, address: str, method: str, request: Any, answer: type[Any], roots_pem: bytes, own: Any
    ) -> Any:
        self.asked.append((address, method))
        if self.down:
            raise Unavailable("down")
        authority = HOLDINGS.decrypt_issuing(AuthorityPurpose.CLUSTER)
        identity = Identity("feedbeef", self.kind, "ann")
        signed = authority.sign_identity(identity, read_csr(request.csr_pem), self.now_ms)
        roots = HOLDINGS.roots_pem(AuthorityPurpose.CLUSTER)
        return answer(issued=pb.Issued(chain_pem=authority.chain_pem(signed), roots_pem=roots))


@pytest.fixture(autouse=True)
def pinned(monkeypatch: pytest.MonkeyPatch) -> None:
    async def fetch(address: str, pin: str) -> str:
        assert pin == TOKEN.pin
        return HOLDINGS.roots_pem(AuthorityPurpose.CLUSTER)

    monkeypatch.setattr(enrollment, "fetch_pinned_root", fetch)


def run(*words: str) -> Result:
    return CliRunner().invoke(cli, list(words))


# --- the book -----------------------------------------------------------------------------------


def test_a_book_is_read_back(file: ContextFile) -> None:
    assert file.load() == ContextConfig()
    book = ContextConfig().with_context(PROD, current=True).with_context(replace(PROD, name="test"), current=False)
    file.save(book)
    assert file.load() == book
    assert file.load().use("test").current == "test"
    with pytest.raises(NotFound, match="context x does not exist"):
        book.use("x")


@pytest.mark.parametrize(
    "content", ["", "{}", "[]", '{"format": 2}', '{"format": 1, "contexts": {"a": 1}, "current": ""}', "\x00"]
)
def test_a_file_that_cannot_be_read_says_what_to_do(file: ContextFile, content: str) -> None:
    file.path.mkdir()
    (file.path / "contexts.json").write_text(content)
    with pytest.raises(BadCredentials):
        file.load()


def test_a_context_named_like_a_path_is_refused(file: ContextFile) -> None:
    file.path.mkdir()
    plain = {"format": 1, "current": "", "contexts": {"../x": {"coordinators": []}}}
    (file.path / "contexts.json").write_text(json.dumps(plain))
    with pytest.raises(InvalidSpec):
        file.load()


@pytest.mark.parametrize(
    ("environ", "expected"),
    [
        ({"CLOUDLESS_CONFIG": "/x", "XDG_CONFIG_HOME": "/y"}, Path("/x")),
        ({"XDG_CONFIG_HOME": "/y"}, Path("/y/cloudless")),
        ({}, Path.home() / ".config" / "cloudless"),
    ],
)
def test_where_it_is_kept(environ: dict[str, str], expected: Path) -> None:
    assert config_dir(environ) == expected


# --- signing in ---------------------------------------------------------------------------------


def test_signing_in_makes_the_current_context_and_keeps_the_key_private(file: ContextFile) -> None:
    issuer = Issuer()
    made = sign_in(file, replace(PROD, join_addresses=("10.0.0.1:8443",)), TOKEN.text, "ann", issuer)
    assert (made.cluster_id, made.person) == ("feedbeef", "ann")
    assert file.load().current == "prod"
    assert issuer.asked == [("10.0.0.1:8443", "Enrol")]
    (key_file,) = [path for path in file.identity_path("prod").iterdir() if path.name == "identity.pem"]
    assert stat.S_IMODE(key_file.stat().st_mode) == 0o600
    assert TOKEN.text not in (file.path / "contexts.json").read_text()
    held = find_credentials(file, made, issuer, NOW_MS)
    assert held is not None
    assert held.identity.name == "ann"


def test_one_signs_in_at_the_usual_port_of_whatever_address_was_given(file: ContextFile) -> None:
    issuer = Issuer()
    sign_in(file, replace(PROD, coordinators=("10.0.0.1:8081",)), TOKEN.text, "ann", issuer)
    assert issuer.asked == [("10.0.0.1:8070", "Enrol")]


def test_when_nobody_can_sign_one_in_each_address_says_why(file: ContextFile) -> None:
    issuer = Issuer()
    issuer.down = True
    with pytest.raises(Unavailable, match=r"10\.0\.0\.1:8070: down; 10\.0\.0\.1:8080: down") as refused:
        sign_in(file, PROD, TOKEN.text, "ann", issuer)
    assert "--join-address" in refused.value.hint


def test_a_token_for_a_machine_signs_nobody_in(file: ContextFile) -> None:
    with pytest.raises(BadCredentials, match="but a user token is required"):
        sign_in(file, PROD, TOKEN.text, "ann", Issuer(IdentityKind.AGENT))
    assert file.load() == ContextConfig()
    assert find_credentials(file, PROD, Issuer()) is None


def test_credentials_are_renewed_on_use_and_survive_an_outage(file: ContextFile) -> None:
    issuer = Issuer()
    made = sign_in(file, replace(PROD, join_addresses=("10.0.0.1:8443",)), TOKEN.text, "ann", issuer)
    first = find_credentials(file, made, issuer, NOW_MS + 3_600_000)
    assert len(issuer.asked) == 1
    issuer.down = True
    due_ms = NOW_MS + 50_000_000
    assert find_credentials(file, made, issuer, due_ms) == first
    with pytest.raises(Unavailable):
        find_credentials(file, made, issuer, NOW_MS + 2 * 86_400_000)
    issuer.down = False
    issuer.now_ms = due_ms
    renewed = find_credentials(file, made, issuer, due_ms)
    assert renewed is not None
    assert renewed != first
    assert issuer.asked[-1] == ("10.0.0.1:8080", "Renew")
    issuer.now_ms = due_ms + 30 * 86_400_000
    assert find_credentials(file, made, issuer, issuer.now_ms) is not None
    with pytest.raises(Denied, match="`cloudless login --ssh --as prod`"):
        find_credentials(file, made, AsyncMock(side_effect=Denied("expired")), issuer.now_ms + 40 * 86_400_000)
    assert issuer.asked[-1] == ("10.0.0.1:8443", "Reenrol")


def test_without_a_context_one_is_nobody_and_with_one_its_person(file: ContextFile) -> None:
    assert Options().credentials() is None
    sign_in(file, PROD, TOKEN.text, "ann", Issuer())
    shown, held = Options().credentials(), find_credentials(file, file.load().get("prod"), Issuer(), NOW_MS)
    assert (shown.key_pem, shown.chain_pem, shown.roots_pem) == (held.key_pem, held.chain_pem, held.roots_pem)
    assert Options(coordinators=("127.0.0.1:1",), coordinators_given=True).credentials() is None


# --- commands -----------------------------------------------------------------------------------


def test_commands_use_the_current_context_by_default(file: ContextFile, coordinator: FakeCoordinator) -> None:
    here = replace(PROD, coordinators=(coordinator.address,))
    file.save(
        ContextConfig()
        .with_context(here, current=True)
        .with_context(replace(here, name="b", namespace="x"), current=False)
    )
    for words, namespace in (
        ((), "team-a"),
        (("--context", "b"), "x"),
        (("-n", "own"), "own"),
        (("-c", coordinator.address), ""),
        (("-c", coordinator.address, "--context", "prod"), "team-a"),
    ):
        assert run(*words, "workload", "list").exit_code == 0
        assert coordinator.requests[-1].namespace == namespace, words
    assert run("--context", "nowhere", "node", "list").exit_code == 4


def test_login_knows_who_one_is_without_any_variable(file: ContextFile, monkeypatch: pytest.MonkeyPatch) -> None:
    from cloudless.client.identity import login as signing_in

    monkeypatch.setattr(signing_in.sign_in, "__defaults__", (Issuer(),))
    for name in ("USER", "LOGNAME", "LNAME", "USERNAME"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(pwd, "getpwuid", lambda _: ("ann",))
    result = CliRunner().invoke(cli, ["-c", "10.0.0.1:8080", "login"], input=TOKEN.text + "\n")
    assert " as ann " in result.stdout


def test_login_asks_for_the_token_and_names_the_person(file: ContextFile, monkeypatch: pytest.MonkeyPatch) -> None:
    from cloudless.client.identity import login as signing_in

    monkeypatch.setattr(signing_in.sign_in, "__defaults__", (Issuer(),))
    monkeypatch.setenv("USER", "Ann")
    result = CliRunner().invoke(cli, ["-c", "10.0.0.1:8080", "login", "--as", "prod"], input=TOKEN.text + "\n")
    assert result.exit_code == 0, result.output
    assert result.stdout == "signed in to cluster feedbeef as ann (context prod)\n"
    assert TOKEN.text not in result.output
    listed = run("context", "list")
    assert listed.stdout.splitlines()[1].split()[:4] == ["*", "prod", "ann", "feedbeef"]
    assert run("logout").stdout == "context/prod forgotten\n"
    assert not file.identity_path("prod").exists()
    assert run("logout").exit_code == 2


def test_signing_in_to_another_cluster_prints_how_to_switch_back(
    file: ContextFile, monkeypatch: pytest.MonkeyPatch
) -> None:
    from cloudless.client.identity import login as signing_in

    monkeypatch.setattr(signing_in.sign_in, "__defaults__", (Issuer(),))
    file.save(ContextConfig().with_context(replace(PROD, name="dev"), current=True))
    words = ["-c", "10.0.0.1:8080", "login", "--as", "bob", "--token", TOKEN.text]
    assert "`cloudless context use dev` to switch back" in CliRunner().invoke(cli, words).stderr
    assert "switch back" not in CliRunner().invoke(cli, words).stderr


def test_contexts_are_switched_and_deleted(file: ContextFile) -> None:
    file.save(ContextConfig().with_context(PROD, current=True).with_context(replace(PROD, name="test"), current=False))
    assert run("context", "use", "test").exit_code == 0
    assert file.load().current == "test"
    assert run("context", "delete", "test").exit_code == 0
    assert file.load().current == ""
    assert run("context", "use", "test").exit_code == 4
    assert json.loads(run("context", "list", "-o", "json").stdout)[0]["namespace"] == "team-a"


def test_whoami(file: ContextFile, coordinator: FakeCoordinator) -> None:
    answer = pb.WhoAmIResponse(name="ann", role=objects_pb2.ROLE_OPERATOR, namespaces=["team-a"])
    coordinator.answer(rpc_catalog.WHO_AM_I, answer)
    said = run("-c", coordinator.address, "whoami").stdout
    assert "ann" in said
    assert "operator" in said
    assert "team-a" in said


@pytest.mark.parametrize("words", [(), ("--token", "-")])
def test_a_token_that_is_piped_in_is_taken(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, words: tuple[str]) -> None:
    given = []

    def take(file: ContextFile, context: Context, text: str, person: str, *, named: bool) -> Context:
        given.append(text)
        return context

    monkeypatch.setattr("cloudless.client.identity.login.sign_in", take)
    said = CliRunner().invoke(cli, ["-c", "10.0.0.1", "login", *words], input="cl1.from-a-pipe\n")
    assert (said.exit_code, given) == (0, ["cl1.from-a-pipe"]), said.output


def test_without_a_terminal_the_token_is_read_quietly(tmp_path: Path) -> None:
    program = [sys.executable, "-c", "from cloudless.cli.main import main; main()", "-c", "127.0.0.1:1", "login"]
    environ = {**os.environ, "CLOUDLESS_CONFIG": str(tmp_path)}
    said = subprocess.run(
        program, input="no-token\n", env=environ, text=True, capture_output=True, start_new_session=True
    )
    assert "cl1." in said.stderr
    assert "echo" not in said.stderr, "as getpass warns"


def test_a_context_signs_in_again_at_the_servers_to_which_its_cluster_has_moved(file):
    saved = sign_in(file, PROD, TOKEN.text, "ann", Issuer())
    KnownCoordinators(file, saved).record_response("", "", encode_addresses({"h4": "10.0.1.1:7380"}))
    assert "10.0.1.1:7380" in run("context", "list").stdout
    issuer = Issuer()
    sign_in(file, saved, TOKEN.text, "ann", issuer)
    assert issuer.asked == [("10.0.1.1:8070", "Enrol")]
