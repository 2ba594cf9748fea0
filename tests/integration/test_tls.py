"""A cluster with TLS: without credentials nothing answers but liveness and joining, and everybody does no more than
their part. Judged from outside by plain gRPC clients and by openssl. Then one of its coordinators is taken over: after
one command what it had opens nothing, and who was away is let in again.
"""

from __future__ import annotations

import asyncio
import http.client
import json
import ssl
import subprocess
import tarfile
import time
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest

from cloudless.adapters.grpc.channel import server_name_options, to_channel_credentials
from cloudless.adapters.grpc.identity_client import call_identity_service
from cloudless.adapters.pki.cluster_key_store import KeyMaterial, Vault
from cloudless.adapters.pki.coordinator_credentials import ensure_coordinator_credentials
from cloudless.adapters.pki.enrollment import enroll
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.adapters.pki.server_certificates import build_root, new_key_pem, sign_host
from cloudless.adapters.state_backups.file_format import extract
from cloudless.cli.install.service_paths import COORDINATOR, Layout
from cloudless.cli.install.uninstall import InstalledService, use_cluster_context
from cloudless.client.connection import ConnectionSettings
from cloudless.client.identity.contexts import ContextFile
from cloudless.client.transport.rpc_catalog import WATCH_ENDPOINTS
from cloudless.coordinator.api.grpc_services import SERVICES
from cloudless.core.identity.authorization import INITIAL_ENROLLMENT_MS
from cloudless.core.identity.identity_uri import ANY_COORDINATOR
from cloudless.errors import BadCredentials, CloudlessError, Denied, Unauthenticated, Unavailable, WrongAuthority
from cloudless.ports import Credentials
from cloudless.rpc.v1 import identity_pb2 as pb
from cloudless.rpc.v1.names_pb2 import WatchEndpointsRequest
from cloudless.rpc.v1.workload_pb2 import Task
from tests.architecture.tree import ROOT
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import COORDINATORS, LocalCluster, manifest_of
from tests.integration.cluster_spec import ClusterSpec, run_cluster
from tests.integration.http_caller import context_of
from tests.integration.planted_secrets import Viewer, find_files, find_in, plant, spec_with
from tests.integration.tls_fixtures import DENIED, FOR_AGENTS, OPEN_TO_ALL, outcome_of
from tests.integration.trusted import identity_dir
from tests.waiting import DEADLINE_S

FIRST, SECOND, THIRD = COORDINATORS
ASK_AGAIN_S = 0.2
LONG_TIMEOUT = ("--timeout", "60")
"""For commands that may have to wait for an election."""

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with run_cluster(ClusterSpec(zoned=True, tls=True), tmp_path_factory.mktemp("tls")) as cluster:
        yield cluster


def told(cluster: LocalCluster, *words: str) -> Any:
    return json.loads(must(run_cli(cluster, *words, "-o", "json", *LONG_TIMEOUT)))


def identity_of(cluster: LocalCluster, name: str) -> Credentials:
    held = IdentityDir(identity_dir(cluster.processes[name])).load()
    assert held is not None
    return held


def door(cluster: LocalCluster) -> str:
    """Return where to enrol."""
    return cluster.processes[FIRST].address("enrol")


def open_channel(address: str, credentials: grpc.ChannelCredentials) -> grpc.aio.Channel:
    return grpc.aio.secure_channel(address, credentials, server_name_options(ANY_COORDINATOR))


async def outcomes(address: str, credentials: grpc.ChannelCredentials, allowed: set[str]) -> dict[str, grpc.StatusCode]:
    async with open_channel(address, credentials) as channel:
        return {
            method.name: await outcome_of(channel, service.full_name, method, allowed)
            for service in SERVICES.values()
            for method in service.methods
        }


async def test_without_a_certificate_nothing_answers_but_liveness_and_joining(cluster: LocalCluster) -> None:
    roots = identity_of(cluster, "coordinator-1").roots_pem
    nobody = grpc.ssl_channel_credentials(roots)
    async with grpc.aio.insecure_channel(cluster.processes[FIRST].address()) as channel:
        with pytest.raises(grpc.aio.AioRpcError):
            await channel.unary_unary("/cloudless.rpc.v1.ClusterService/GetStatus")(b"", timeout=DEADLINE_S)
    async with open_channel(cluster.processes[FIRST].address(), nobody) as channel:
        with pytest.raises(grpc.aio.AioRpcError):
            await channel.unary_unary("/cloudless.rpc.v1.ClusterService/GetStatus")(b"", timeout=DEADLINE_S)
    found = await outcomes(door(cluster), nobody, OPEN_TO_ALL)
    assert {name for name, code in found.items() if code not in DENIED} == OPEN_TO_ALL
    async with open_channel(door(cluster), nobody) as channel:
        await channel.unary_unary("/grpc.health.v1.Health/Check")(b"", timeout=DEADLINE_S)


async def test_an_agent_certificate_authorizes_nothing_else_and_denials_are_audited(cluster: LocalCluster) -> None:
    agent = to_channel_credentials(identity_of(cluster, "agent-1"))
    found = await outcomes(cluster.processes[SECOND].address(), agent, FOR_AGENTS)
    assert {name for name, code in found.items() if code not in DENIED} == FOR_AGENTS

    def is_audited() -> bool:
        events = told(cluster, "events", "--limit", "1000")
        refused = [event for event in events if event["kind"] == "AccessRefused" and event["actor"] == "agent/agent-1"]
        return any("ApplyWorkload" in event["message"] for event in refused)

    # The coordinator writes audit events in the background, one at a time.
    cluster.until(is_audited, "the refusal is audited", poll_s=ASK_AGAIN_S)


def open_http(cluster: LocalCluster, identity: IdentityDir) -> http.client.HTTPSConnection:
    context = ssl.create_default_context(cafile=str(identity.roots_file))
    context.load_cert_chain(identity.identity_file)
    context.check_hostname = False
    return http.client.HTTPSConnection(cluster.processes[FIRST].address("http"), context=context, timeout=DEADLINE_S)


def post_join(cluster: LocalCluster, who: str) -> dict[str, Any]:
    """Ask over HTTP to let coordinator-9 in, as `who`."""
    connection = open_http(cluster, IdentityDir(identity_dir(cluster.processes[who])))
    body = json.dumps({"nodeId": "coordinator-9", "raftAddress": "127.0.0.1:1"})
    connection.request("POST", "/v1/join", body)
    answer: dict[str, Any] = json.loads(connection.getresponse().read())
    return answer


def test_joining_over_http_requires_the_same_authorization(cluster: LocalCluster) -> None:
    assert post_join(cluster, "agent-1")["code"] == "denied"
    refused = post_join(cluster, "coordinator-2")
    reason = "is not allowed to act on behalf of another identity: coordinator-9"
    assert (refused["code"], reason in refused["detail"]) == ("denied", True)
    assert "coordinator-9" not in must(run_cli(cluster, "cluster", "members"))


async def test_a_wrong_pin_ends_the_joining_before_the_secret_is_sent(cluster: LocalCluster, tmp_path: Path) -> None:
    token = told(cluster, "token", "create", "--role", "agent")["token"]
    scheme, token_id, secret, pin = token.split(".")
    wrong = ".".join((scheme, token_id, secret, ("a" if pin[0] != "a" else "b") + pin[1:]))
    with pytest.raises(WrongAuthority, match="the join token was not sent"):
        await enroll(IdentityDir(tmp_path), wrong, "stranger", None, [door(cluster)], call_identity_service)
    left = {one["id"]: one["usesLeft"] for one in told(cluster, "token", "list")}
    assert left[token_id] == 1


async def test_a_token_used_at_all_coordinators_concurrently_admits_only_one_node(
    cluster: LocalCluster, tmp_path: Path
) -> None:
    token = told(cluster, "token", "create", "--role", "agent")["token"]

    async def try_in(number: int) -> str:
        address = cluster.processes[COORDINATORS[number % 3]].address("enrol")
        directory = IdentityDir(tmp_path / str(number))
        try:
            await enroll(directory, token, f"twin-{number}", None, [address], call_identity_service)
        except CloudlessError as error:
            return error.code
        return "in"

    results = await asyncio.gather(*(try_in(number) for number in range(9)))
    assert results.count("in") == 1, results
    known = [one["record"]["name"] for one in told(cluster, "identity", "list")]
    assert sum(name.startswith("twin-") for name in known) == 1


def openssl(*words: str) -> str:
    done = subprocess.run(["openssl", *words], input=b"", capture_output=True, check=False, timeout=DEADLINE_S)
    return (done.stdout + done.stderr).decode(errors="replace")


def shake_hands(address: str, identity: Path, *options: str) -> str:
    own = ("-cert", f"{identity}/identity.pem", "-key", f"{identity}/identity.pem", "-CAfile", f"{identity}/roots.pem")
    return openssl("s_client", "-connect", address, "-alpn", "h2", *own, *options)


def test_openssl_finds_tls_1_2_or_newer_the_names_and_a_days_life(cluster: LocalCluster) -> None:
    identity, agent = (identity_dir(cluster.processes[name]) for name in (FIRST, "agent-2"))
    for address in (cluster.processes[FIRST].address(), cluster.processes["agent-2"].address()):
        said = shake_hands(address, identity)
        assert "Verification: OK" in said
        assert "Verify return code: 0 (ok)" in shake_hands(address, identity, "-tls1_2")
        assert "Cipher is (NONE)" in shake_hands(address, identity, "-tls1_1", "-cipher", "ALL:@SECLEVEL=0")
    for directory, names in (
        (
            identity,
            ["/coordinator/coordinator-1", "DNS:coordinator-1.coordinator.cloudless", "DNS:coordinator.cloudless"],
        ),
        (agent, ["/agent/agent-2", "DNS:agent-2.agent.cloudless"]),
    ):
        shown = openssl("x509", "-in", f"{directory}/identity.pem", "-noout", "-ext", "subjectAltName")
        assert shown.count("URI:spiffe://") == 1
        assert all(name in shown for name in names)
        assert "will expire" in openssl("x509", "-in", f"{directory}/identity.pem", "-noout", "-checkend", "86400")
        assert "will not" in openssl("x509", "-in", f"{directory}/identity.pem", "-noout", "-checkend", "80000")
        assert oct((directory / "identity.pem").stat().st_mode)[-3:] == "600"


async def test_etcd_answers_nobody_but_its_coordinator(cluster: LocalCluster) -> None:
    first = cluster.processes[FIRST]
    agent = identity_of(cluster, "agent-1")
    for credentials in (None, to_channel_credentials(agent)):
        address = first.address("etcd")
        channel = grpc.aio.insecure_channel(address) if credentials is None else open_channel(address, credentials)
        async with channel:
            with pytest.raises(grpc.aio.AioRpcError):
                await channel.unary_unary("/etcdserverpb.Maintenance/Status")(b"", timeout=DEADLINE_S)
    assert "Cipher is (NONE)" not in openssl("s_client", "-connect", first.address("raft"))
    # The client sends nothing: a write to the closed connection could fail before the client has read the alert.
    assert "alert" in openssl("s_client", "-ign_eof", "-connect", first.address("raft"))


# --- secrets ---

PASSWORD, TOKEN, LOGIN = SECRETS = (plant("tiger"), plant("token"), plant("login"))
SERVER_KEY = new_key_pem()
KEY_LINE = SERVER_KEY.decode().splitlines()[2]
"""Two secrets that a task names, and a registry's password."""
WRITTEN = plant("written")
"""A password that is written in a manifest: it is in the cluster's state, but no viewer sees it."""


def enter_as_viewer(cluster: LocalCluster, directory: Path, known: dict[str, Any]) -> Viewer:
    token, home = told(cluster, "token", "create", "--role", "viewer")["token"], directory / "vera"
    made = asyncio.run(enroll(IdentityDir(home), token, "vera", None, [door(cluster)], call_identity_service))
    first = cluster.processes[FIRST]
    return Viewer(first.address(), first.address("http"), made, context_of(home), known)


def running(cluster: LocalCluster, workload: str) -> list[Task]:
    return [task for task in cluster.tasks(workload) if task.state == "RUNNING"]


def wait_for_only_task(cluster: LocalCluster, workload: str, generation: int) -> Task:
    """Wait until a rollout has left one running task, of the given generation, and return that task."""

    def find_task() -> Task | None:
        tasks = cluster.tasks(workload)
        states = [(task.state, task.desired.task_generation) for task in tasks]
        return tasks[0] if states == [("RUNNING", generation)] else None

    return cluster.until(find_task, f"only generation {generation} of {workload} runs")


def read_environment(cluster: LocalCluster, task: Task) -> bytes:
    """Return the environment of a task's process. The kernel reports an empty one during an exec."""
    return cluster.until(Path(f"/proc/{task.observed.pid}/environ").read_bytes, "the task has an environment")


def test_only_the_task_that_names_a_secret_gets_it(cluster: LocalCluster, tmp_path: Path) -> None:
    for name, value in (("db-password", PASSWORD), ("api-token", TOKEN)):
        (tmp_path / name).write_text(value)
        must(run_cli(cluster, "secret", "set", name, "-f", tmp_path / name))
        assert find_files([value], tmp_path) == [tmp_path / name]
        (tmp_path / name).unlink()
    login = ("registry", "login", "registry.test:5000", "-u", "ci", "--no-check", "-f", tmp_path / "given")
    (tmp_path / "given").write_text(LOGIN)
    must(run_cli(cluster, *login))
    (tmp_path / "given").write_text(f"password = {json.dumps(WRITTEN)}\n")
    must(run_cli(cluster, "config", "set", "beside", "-f", tmp_path / "given"))
    chain = sign_host("app.test", SERVER_KEY, build_root(SERVER_KEY, 0), SERVER_KEY, int(time.time() * 1000))
    (tmp_path / "given").write_text(chain.pem + SERVER_KEY.decode())
    must(run_cli(cluster, "certificate", "set", "app", tmp_path / "given"))
    (tmp_path / "given").unlink()
    applied = cluster.apply((ROOT / "examples" / "secrets.yaml").read_text(encoding="utf-8"))
    for number in range(2):
        (beside,) = cluster.apply(manifest_of("beside", **spec_with(f"{WRITTEN}{number}"))).results
    holder = wait_for_only_task(cluster, "secrets", applied.results[0].generation)
    other = wait_for_only_task(cluster, "beside", beside.generation)

    def read_complete_logs() -> str:
        logs = must(run_cli(cluster, "workload", "logs", "secrets"))
        return logs if "characters" in logs else ""

    logs = cluster.until(read_complete_logs, "the task has written its last line", poll_s=ASK_AGAIN_S)
    assert "db-password 400" in logs
    assert f"token: {len(TOKEN)} characters" in logs

    environment = read_environment(cluster, holder)
    assert find_in(environment, SECRETS) == [TOKEN]
    others = {pid for agent in cluster.agents for pid in (agent.pid, *cluster.task_pids(agent.name))}
    for pid in others - {holder.observed.pid}:
        assert find_in(Path(f"/proc/{pid}/environ").read_bytes(), SECRETS) == []
    words = dict(word.split(b"=", 1) for word in environment.split(b"\0") if word)
    file = Path(words[b"PASSWORD_FILE"].decode())
    assert file.read_text() == PASSWORD
    assert (file.stat().st_uid, file.stat().st_mode & 0o777) == (
        Path(f"/proc/{holder.observed.pid}").stat().st_uid,
        0o400,
    )

    answers = tmp_path / "answers"
    answers.mkdir()
    for number, words_said in enumerate(
        (
            "workload get secrets -o yaml", "workload list -o json", "workload history secrets -o json",
            "workload explain secrets -o json", "task list -o json", "secret list -o json", "events -o json",
            "node list -o json", "cluster status -o json", "certificate list -o json",
        )
    ):  # fmt: skip
        (answers / str(number)).write_text(must(run_cli(cluster, *words_said.split())))
    must(run_cli(cluster, "cluster", "debug", "--to", tmp_path / "bundle.tar.gz"))
    with tarfile.open(tmp_path / "bundle.tar.gz") as bundle:
        parts = [bundle.extractfile(member) for member in bundle if member.isfile()]
        (tmp_path / "bundle").write_bytes(b"".join(part.read() for part in parts if part is not None))
    must(run_cli(cluster, "cluster", "snapshot", "save", tmp_path / "backup", "--unencrypted", "--quick"))
    (tmp_path / "parts").mkdir()
    extract(tmp_path / "backup", None, tmp_path / "parts")
    assert len(list((tmp_path / "parts").iterdir())) > 1
    assert find_files([*SECRETS, KEY_LINE], cluster.root, tmp_path) == []
    assert find_files([WRITTEN], cluster.root, pattern="*.log") == []
    assert find_files([WRITTEN], tmp_path, pattern="bundle") == []

    shown = must(run_cli(cluster, "workload", "get", "beside", "-o", "yaml"))
    assert find_in(shown.encode(), [WRITTEN]), "an admin sees it"
    known = {
        "namespace": "default", "name": "beside", "workload": "beside", "id": "0123abcd",
        "task_id": other.desired.id, "node_id": other.desired.node_id,
        "manifest": manifest_of("beside", **spec_with(plant("another"))), "from_revision": applied.header.revision,
        "project": "default", "compose_file": "services: {beside: {image: x}}",
    }  # fmt: skip
    viewer = enter_as_viewer(cluster, tmp_path, known)
    heard = dict(viewer.ask_all())
    refused = {what for what, answer in heard.items() if answer.startswith(b"refused")}
    # There is no request to sign, no volume, no route and no container.
    lacking = {"Renew", "GetVolume", "ListUndoSnapshots", "GetCertificateRoot", "ExplainRoute", "GetTaskImage"}
    lacking |= {"CreateSignInLink", "RevokeSession"}  # the console is not published
    assert (refused, len(heard) > 60) == (lacking, True)
    hidden = (*SECRETS, WRITTEN, KEY_LINE)
    assert {what: found for what, answer in heard.items() if (found := find_in(answer, hidden))} == {}


def test_a_new_value_rolls_out_and_what_is_used_stays(cluster: LocalCluster, tmp_path: Path) -> None:
    (before,) = running(cluster, "secrets")
    (tmp_path / "new").write_text(PASSWORD + "-2")
    assert "rolling out: secrets" in must(run_cli(cluster, "secret", "set", "db-password", "-f", tmp_path / "new"))
    renewed = lambda: [task for task in running(cluster, "secrets") if task.desired.id != before.desired.id]  # noqa: E731
    cluster.until(renewed, "a new task runs")
    assert "in use by workload secrets" in run_cli(cluster, "secret", "delete", "db-password").text
    (task,) = renewed()
    environment = read_environment(cluster, task).split(b"\0")
    (directory,) = (word.partition(b"=")[2].decode() for word in environment if word.startswith(b"CLOUDLESS_SECRETS="))
    must(run_cli(cluster, "workload", "delete", "secrets", "beside"))
    cluster.until(lambda: not Path(directory).exists(), "nothing is left in memory")


# --- a coordinator that was taken over ---


def create_ci_credential(cluster: LocalCluster, name: str) -> dict[str, str]:
    """Return the `run_cli` settings of a runner that has only a new CI credential."""
    addresses = ("--address", cluster.processes[FIRST].address(), "--join-address", door(cluster))
    command = ("credential", "create", name, "--bind", "default", *addresses, "-o", "json", *LONG_TIMEOUT)
    output = must(run_cli(cluster, *command))  # It starts with a warning if the project has no workloads.
    value = json.loads(output[output.index("{") :])["credential"]
    return {"CREDENTIAL": value, "COORDINATORS": "", "CONTEXT": "", "CONFIG": "/nonexistent"}


def test_a_ci_credential_records_its_use_and_loses_its_streams_when_it_is_revoked(cluster: LocalCluster) -> None:
    runner = create_ci_credential(cluster, "deploy")
    must(run_cli(cluster, "secret", "list", *LONG_TIMEOUT, **runner))
    assert run_cli(cluster, "token", "create", *LONG_TIMEOUT, **runner).code == 6
    assert run_cli(cluster, "backup", "disable", "default/data", "--yes", *LONG_TIMEOUT, **runner).code == 6
    cluster.until(lambda: int(told(cluster, "credential", "list")[0]["lastUsedAtMs"]), "the use is recorded")

    with ConnectionSettings(ci_credential=runner["CREDENTIAL"], timeout_s=DEADLINE_S).client() as client:
        cluster.apply(manifest_of("ci-target"))
        stream = client.stream(WATCH_ENDPOINTS, WatchEndpointsRequest(workload="ci-target"), timeout_s=DEADLINE_S)
        next(stream)
        must(run_cli(cluster, "credential", "revoke", "deploy", *LONG_TIMEOUT))
        with pytest.raises(Unauthenticated, match="CI credential deploy was revoked"):
            list(stream)
    must(run_cli(cluster, "workload", "delete", "ci-target", "--yes", *LONG_TIMEOUT))


def kept_by(cluster: LocalCluster, name: str) -> KeyMaterial:
    held = Vault(identity_dir(cluster.processes[name])).load()
    assert held is not None
    return held


def names_of(holdings: KeyMaterial) -> list[str]:
    return [key.name for key in holdings.keys]


def test_a_snapshot_is_copied_to_the_other_coordinators(cluster: LocalCluster) -> None:
    name = told(cluster, "cluster", "snapshot", "save")["backup"]["name"]
    (listed,) = [backup for backup in told(cluster, "cluster", "snapshot", "list") if backup["name"] == name]
    locations = sorted([listed["location"], *listed["otherLocations"]])
    assert [location.partition(":")[0] for location in locations] == list(COORDINATORS)


def test_who_was_away_while_the_key_was_replaced_fetches_it_on_its_return(cluster: LocalCluster) -> None:
    old = kept_by(cluster, FIRST).cluster_key.name
    cluster.kill(THIRD, etcd=True)
    expected = f"but these coordinators have not fetched the new key yet: {THIRD}"
    assert expected in must(run_cli(cluster, "ca", "rotate-key", *LONG_TIMEOUT))
    new = told(cluster, "ca", "key")["inUse"]
    assert new != old
    both = [[new, old]] * 2
    cluster.until(
        lambda: [names_of(kept_by(cluster, name)) for name in (FIRST, SECOND)] == both, "the others have both"
    )
    assert names_of(kept_by(cluster, THIRD)) == [old]
    cluster.start(THIRD)
    cluster.until(lambda: names_of(kept_by(cluster, THIRD)) == [new, old], "the third has fetched it")
    cluster.until(lambda: told(cluster, "ca", "key")["awaited"] == [], "and says so", poll_s=ASK_AGAIN_S)
    for name in COORDINATORS:
        assert {record.sealed_with for record in kept_by(cluster, name).records} == {new}
    secrets = {secret["name"] for secret in told(cluster, "secret", "list")}
    assert secrets == {"db-password", "api-token"}
    # It comes up from its disk as well, and signs.
    cluster.kill(FIRST, etcd=True)
    cluster.start(FIRST)
    made = lambda: run_cli(cluster, "token", "create", "--role", "agent").code == 0  # noqa: E731
    cluster.until(made, "tokens are made", poll_s=ASK_AGAIN_S)


async def once_founded(call: Callable[[], Awaitable[Any]]) -> Any:
    """Return what a call comes to when a young cluster no longer takes strangers for founders that are late."""
    async with asyncio.timeout(INITIAL_ENROLLMENT_MS / 1000 + DEADLINE_S):
        while True:
            try:
                return await call()
            except Unavailable:
                await asyncio.sleep(0.5)


async def test_what_a_coordinator_had_that_was_taken_over_opens_nothing(cluster: LocalCluster, tmp_path: Path) -> None:
    cluster.wait_formed()
    cluster.until(lambda: cluster.status().health == "ok", "all are well", poll_s=ASK_AGAIN_S)
    stolen, identity = kept_by(cluster, THIRD), IdentityDir(identity_dir(cluster.processes[THIRD])).load()
    assert identity is not None
    must(run_cli(cluster, "identity", "revoke", "coordinator", THIRD, "--rotate", "--yes", *LONG_TIMEOUT))

    cluster.until(lambda: len(kept_by(cluster, FIRST).records) == 6, "new CAs are known")
    for record in kept_by(cluster, FIRST).records:
        assert record.sealed_with not in names_of(stolen)
        with pytest.raises(BadCredentials):
            stolen.open(record)
    new = told(cluster, "ca", "key")
    assert (new["phase"], new["awaited"]) == ("DONE", [])
    assert new["inUse"] not in names_of(kept_by(cluster, THIRD))
    assert THIRD not in {member["name"] for member in told(cluster, "cluster", "members")}

    request = pb.FetchClusterKeyRequest(name=new["inUse"])

    async def ask(own: Any, method: str, question: Any, answer: Any) -> Any:
        return await call_identity_service(
            cluster.processes[FIRST].address(), method, question, answer, identity.roots_pem, own
        )

    with pytest.raises(Unauthenticated, match="revoked"):
        await ask(identity, "FetchClusterKey", request, pb.FetchClusterKeyResponse)
    with pytest.raises(Unauthenticated, match="revoked"):
        await ask(identity, "CreateToken", pb.CreateTokenRequest(), pb.CreateTokenResponse)
    # With the stolen CA it makes itself another name, and another key for one that is on record.
    now_ms = time.time_ns() // 1_000_000
    for name in ("coordinator-9", SECOND):
        forged = ensure_coordinator_credentials(stolen, name, IdentityDir(tmp_path / name), now_ms)
        with pytest.raises((Unauthenticated, Denied)):
            await once_founded(partial(ask, forged, "FetchClusterKey", request, pb.FetchClusterKeyResponse))
    must(run_cli(cluster, "workload", "list", *LONG_TIMEOUT))


def test_who_uninstalls_on_a_coordinators_host_is_an_admin_for_that_time_only(
    cluster: LocalCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CLOUDLESS_CONFIG", str(tmp_path / "config"))
    layout = Layout(tmp_path, tmp_path)
    lines = [f"CLOUDLESS_{name}={value}\n" for name, value in cluster.processes[FIRST].settings.items()]
    layout.settings_file(COORDINATOR).write_text("".join(lines))
    layout.unit_file(COORDINATOR).write_text("[Service]\n")

    def admins() -> dict[str, bool]:
        """Return the people who ever were admins on that host, and whether they are revoked."""
        listed = (one["record"] for one in told(cluster, "identity", "list", "--kind", "person"))
        return {one["name"]: int(one["revokedAtMs"]) > 0 for one in listed if one["name"].endswith(FIRST)}

    with use_cluster_context(InstalledService(COORDINATOR, layout).read_settings(), layout) as name:
        assert ContextFile().load().current == name
        assert list(admins().values()) == [False]
    assert list(admins().values()) == [True]
    assert not ContextFile().load().contexts


def test_a_coordinator_leaves_over_tls_too(cluster: LocalCluster) -> None:
    must(run_cli(cluster, "cluster", "leave", SECOND, "--yes", *LONG_TIMEOUT))
    assert [member["name"] for member in told(cluster, "cluster", "members")] == [FIRST]


def test_a_cluster_made_from_a_backup_opens_its_secrets_and_logins_and_has_its_files(
    cluster: LocalCluster, tmp_path: Path
) -> None:
    kinds = ("secret", "registry", "config", "certificate")
    before = {kind: told(cluster, kind, "list") for kind in kinds}
    assert all(before.values())
    runner = create_ci_credential(cluster, "restored")
    must(
        run_cli(cluster, "cluster", "snapshot", "save", tmp_path / "backup", "--unencrypted", "--quick", *LONG_TIMEOUT)
    )
    cluster.kill(FIRST, etcd=True)
    cluster.empty(FIRST)
    must(run_cli(cluster, "cluster", "snapshot", "restore", tmp_path / "backup", of=FIRST))
    cluster.start(FIRST)
    answers = lambda: run_cli(cluster, "workload", "list").code == 0  # noqa: E731
    cluster.until(answers, "the new cluster answers", poll_s=ASK_AGAIN_S)
    assert {kind: told(cluster, kind, "list") for kind in kinds} == before
    assert find_in(must(run_cli(cluster, "config", "get", "beside")).encode(), [WRITTEN])
    must(run_cli(cluster, "ca", "rotate-key", *LONG_TIMEOUT))  # has to decrypt every secret to encrypt it again
    assert told(cluster, "ca", "key")["phase"] == "DONE"
    must(run_cli(cluster, "secret", "list", *LONG_TIMEOUT, **runner))
