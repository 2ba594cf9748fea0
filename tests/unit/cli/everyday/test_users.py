"""The `user` commands and `login`, against the real identity handlers over TLS."""

import asyncio
import json
import re
import time

import pytest
from click.testing import CliRunner

from cloudless.cli.main import cli
from cloudless.cli.options import confirmation
from cloudless.cli.output import identity_views
from cloudless.client.operations import namespaces
from cloudless.client.operations.backups.volumes import clones
from cloudless.client.operations.identity import access_expiry
from cloudless.rpc.v1.cluster_pb2 import Namespace
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from tests.harness.memory_store import MemoryStore
from tests.unit.coordinator.identity.over_tls_fixtures import Coordinator, SystemClock

DENIED = 6


class StaticCoordinator(Coordinator):
    """Loads each listener's certificate once, because gRPC can crash if it is replaced during another handshake."""

    async def _listen(self, *args, **kwargs):
        configurations = iter([super()._configuration()])
        self._configuration = lambda: next(configurations, None)
        return await super()._listen(*args, **kwargs)


class Team:
    """Runs commands on the laptops of several users."""

    def __init__(self, coordinator, directory):
        self._addresses = f"-c {coordinator.address} --join-address {coordinator.join_address}"
        self._directory = directory

    async def run(self, command, laptop="root", code=0, stdin=None):
        variables = {"CLOUDLESS_CONFIG": str(self._directory / laptop)}
        result = await asyncio.to_thread(CliRunner().invoke, cli, command.split(), env=variables, input=stdin)
        assert result.exit_code == code, (result.output, result.exception)
        self.stderr = result.stderr
        return result.stdout.strip()

    async def accept(self, token, laptop, code=0):
        await self.run(f"login {self._addresses} --token {token}", laptop, code)

    async def list_users(self, options=""):
        users = json.loads(await self.run(f"user ls -o json {options}"))
        return {user["name"]: (user["state"], user["role"], *user["namespaces"]) for user in users}


@pytest.fixture
async def team(tmp_path):
    coordinator = StaticCoordinator(tmp_path, MemoryStore(time.monotonic), 3600)
    async with coordinator.serving():
        team = Team(coordinator, tmp_path)
        await team.accept(await coordinator.token(role="ROLE_ADMIN", names=["root"]), "root")
        yield team


async def test_an_invited_user_has_access_until_the_removal(team):
    invitation = json.loads(await team.run("user invite dev --role operator --bind shop -o json"))
    assert (await team.list_users())["dev"] == ("invited", "operator", "shop")
    await team.run(f"{invitation['command'].removeprefix('cloudless')} --token -", "dev", stdin=invitation["token"])
    assert (await team.list_users())["dev"] == ("active", "operator", "shop")
    await team.run("whoami", "dev")
    assert await team.run("user rm user/dev -y") == "user/dev removed"
    await team.run("whoami", "dev", code=DENIED)
    assert list(await team.list_users()) == ["root"]
    assert (await team.list_users("--all"))["dev"][0] == "removed"
    await team.run("user remove dev -y")


@pytest.mark.parametrize(
    "command",
    [
        "user invite dev",
        "user invite dev --role operator",
        "console link dev --role operator",
        "user grant dev --role viewer",
    ],
)
async def test_a_role_for_all_projects_must_be_requested(team, command):
    await team.run(command, code=2)
    assert "--bind NAMESPACE or --all-namespaces" in team.stderr
    await team.run(f"{command} --bind shop --all-namespaces", code=2)
    assert list(await team.list_users()) == ["root"]


async def test_a_replacement_inherits_all_projects_only_for_the_same_role(team):
    await team.accept(await team.run("user invite dev --all-namespaces"), "dev")
    await team.run("user invite dev --replace")
    assert "`cloudless user invite dev --role viewer --all-namespaces`" in team.stderr
    await team.run("user invite dev --replace --role operator", code=2)


@pytest.mark.parametrize(
    "command",
    ["user invite dev", "user grant dev", "console link dev", "credential create dev", "token create --name dev"],
)
async def test_an_operator_gets_the_clone_of_another_project_only_with_consent(team, monkeypatch, command):
    clone = PersistentVolume(namespace="staging", name="db", restore={"source": {"namespace": "shop", "volume": "db"}})
    monkeypatch.setattr(clones, "list_volumes", lambda _, namespace: [clone] * (namespace == "staging"))
    await team.run(f"{command} --role operator --bind staging", code=5)
    assert "staging/db (a clone of shop/db)" in team.stderr
    await team.run("user invite dev --role operator --bind staging --yes", code=5)
    assert list(await team.list_users()) == ["root"]
    for options in ("--role viewer", "--role operator --bind shop", "--role operator --share-data"):
        await team.run(f"user invite dev --bind staging {options}")


@pytest.mark.parametrize("command", ["user invite ann", "credential create ci", "token create --name ann"])
async def test_a_project_that_is_not_deployed_causes_a_warning(team, monkeypatch, command):
    monkeypatch.setattr(namespaces, "list_namespaces", lambda _: [Namespace(settings={"name": "web-shop"})])
    await team.run(f"{command} --role viewer --bind web-shop --bind web-shpo")
    warnings = [line for line in team.stderr.splitlines() if "is deployed" in line]
    assert warnings == ["warning: no project named web-shpo is deployed; did you mean web-shop?"]


async def test_a_new_invitation_replaces_the_previous_one(team):
    mistaken = await team.run("user invite dev --role admin")
    corrected = await team.run("user invite dev --all-namespaces")
    await team.accept(mistaken, "dev", code=DENIED)
    await team.accept(corrected, "dev")
    assert (await team.list_users())["dev"] == ("active", "viewer")


async def test_a_repeated_invitation_keeps_the_namespace_restriction(team):
    await team.run("user invite dev --bind shop")
    await team.accept(await team.run("user invite dev"), "dev")
    assert (await team.list_users())["dev"] == ("active", "viewer", "shop")


async def test_a_removed_user_cannot_return_with_an_open_invitation(team):
    await team.accept(await team.run("user invite dev --all-namespaces"), "dev")
    await team.run("user invite dev", code=5)
    tokens = [
        await team.run("user invite dev --replace --role viewer"),
        await team.run("user invite guest --bind shop"),
    ]
    await team.run("user remove dev guest -y")
    for token in tokens:
        await team.accept(token, "other", code=DENIED)


async def test_an_invitation_for_a_new_machine_keeps_the_permissions(team):
    await team.accept(await team.run("user invite dev --role operator --bind shop"), "old")
    await team.accept(await team.run("user invite dev --replace"), "new")
    assert (await team.list_users())["dev"] == ("active", "operator", "shop")
    await team.run("whoami", "old", code=DENIED)


async def test_nothing_is_removed_without_consent_or_with_a_wrong_name(team, monkeypatch):
    await team.run("user invite dev --bind shop")
    await team.run("user remove dev", code=5)
    await team.run("user remove dev typo -y", code=4)
    await team.run("user remove root -y", code=DENIED)
    assert "your own user" in team.stderr
    assert await team.run("user remove dev --dry-run -y") == "user/dev would be removed"
    assert "your own user" not in team.stderr
    monkeypatch.setattr(confirmation, "is_interactive", lambda: True)
    await team.run("user remove dev", stdin="n\n", code=130)
    assert list(await team.list_users()) == ["dev", "root"]


@pytest.fixture
def advance(monkeypatch):
    monkeypatch.setattr(access_expiry, "has_feature_level", lambda *_: True)
    wall_ms = SystemClock.wall_ms

    def set_clock(days):
        monkeypatch.setattr(SystemClock, "wall_ms", lambda clock: wall_ms(clock) + days * 86_400_000)
        monkeypatch.setattr(identity_views, "now_ms", SystemClock().wall_ms)

    return set_clock


async def test_the_access_of_an_invited_user_ends_even_on_a_new_machine(team, advance):
    await team.accept(await team.run("user invite dev --bind shop --expires 30d"), "dev")
    await team.accept(await team.run("user invite dev --replace"), "new")
    advance(29)
    await team.run("whoami", "new")
    assert re.search(r"dev +viewer +shop +active +23h59m", await team.run("user list"))
    advance(30)
    await team.run("whoami", "new", code=DENIED)
    assert "the access of user dev has expired" in team.stderr
    assert (await team.list_users())["dev"] == ("expired", "viewer", "shop")
    await team.run("user invite dev --replace", code=DENIED)


async def test_a_repeated_invitation_keeps_the_end_of_the_access(team, advance):
    await team.run("user invite dev --bind shop --expires 30d")
    await team.accept(await team.run("user invite dev"), "dev")
    await team.run("whoami", "dev")
    advance(30)
    await team.run("whoami", "dev", code=DENIED)


async def test_the_renewal_of_a_lapsed_invitation_keeps_the_end_of_the_access(team, advance):
    await team.run("user invite dev --bind shop --expires 30d")
    advance(5)
    await team.run("user invite dev --bind shop")
    assert re.search(r"dev +viewer +shop +invited +24d23h", await team.run("user list"))


async def test_an_invitation_whose_access_has_ended_is_renewed_only_with_a_duration(team, advance):
    await team.run("user invite dev --bind shop --expires 1d")
    assert "ends in 1d" in team.stderr
    advance(1)
    await team.run("user invite dev --bind shop", code=DENIED)
    assert "--expires never" in team.stderr
    for options in ("--bind shop --expires never", ""):
        await team.run(f"user invite dev {options}")
        assert "has no end" in team.stderr


async def test_an_invitation_does_not_outlast_its_access(team, advance):
    token = await team.run("user invite dev --bind shop --expires 1d --ttl 7d")
    advance(1)
    await team.accept(token, "dev", code=DENIED)
    assert "--expires" in team.stderr


async def test_a_cluster_that_would_ignore_the_duration_gets_no_request(team, monkeypatch):
    monkeypatch.setattr(access_expiry, "has_feature_level", lambda *_: False)
    await team.run("user invite dev --bind shop --expires 1d", code=5)
    assert list(await team.list_users()) == ["root"]


async def test_the_advice_for_a_lost_machine_keeps_the_end_of_the_access(team, advance):
    await team.accept(await team.run("user invite dev --bind shop --expires 30d"), "dev")
    await team.run("user invite dev --replace")
    removal, invitation = re.findall(r"`cloudless (user [^`]+)`", team.stderr)
    await team.run(f"{removal} -y")
    await team.accept(await team.run(invitation), "new")
    advance(29)
    await team.run("whoami", "new")
    advance(30)
    await team.run("whoami", "new", code=DENIED)


async def test_whoami_names_the_end_of_the_access(team, advance):
    await team.accept(await team.run("user invite dev --bind shop --expires 14d"), "dev")
    assert re.search(r"access ends in +1[34]d", await team.run("whoami", "dev"))
    assert "access ends" not in await team.run("whoami")


@pytest.mark.parametrize(("duration", "end"), [("36h", "ends in 1d12h"), ("never", "has no end")])
async def test_a_grant_names_the_end_of_the_access(team, monkeypatch, duration, end):
    monkeypatch.setattr("cloudless.client.operations.identity.sign_in.grant_role", lambda *_: None)
    await team.run(f"user grant dev --role viewer --bind shop --expires {duration}")
    assert f"The access of dev {end}." in team.stderr
