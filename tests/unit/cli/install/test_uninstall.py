"""`agent uninstall` and `coordinator uninstall`: the cluster's part first, then the host's; data and settings stay."""

from __future__ import annotations

import asyncio
from contextlib import closing
from dataclasses import replace

import pytest
from click.testing import CliRunner

from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.agent.state.journal import Journal
from cloudless.cli.install.service_paths import Layout
from cloudless.cli.main import cli
from cloudless.client.identity.contexts import Context, ContextConfig, ContextFile
from cloudless.client.transport import rpc_catalog
from cloudless.client.transport.sync_client import Client
from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.core.model import TaskState
from cloudless.errors import Conflict, Denied
from cloudless.rpc.v1 import cluster_pb2, identity_pb2, node_pb2
from tests.fake_systemd import FakeSystemd
from tests.unit.agent.journal_fixtures import build_local
from tests.unit.cli.compose.projects import asked
from tests.unit.cli.scripted_coordinator import FakeCoordinator
from tests.unit.coordinator.identity.authorizer_fixtures import build


@pytest.fixture
def coordinator():
    made = FakeCoordinator()
    for method in (rpc_catalog.LIST_VOLUMES, rpc_catalog.LIST_VOLUME_BACKUPS):
        made.answer(method, method.response())
    yield made
    made.stop()


@pytest.fixture
def systemd(tmp_path, monkeypatch, coordinator):
    made = FakeSystemd(tmp_path / "systemd")
    monkeypatch.setenv("PATH", made.path)
    monkeypatch.setenv("CLOUDLESS_CONFIG", str(tmp_path / "config"))
    monkeypatch.setattr("cloudless.cli.install.systemd.run", made.run)
    monkeypatch.setattr("cloudless.cli.commands.install.os.geteuid", lambda: 0)
    layout = Layout(tmp_path / "etc", made.units, tmp_path / "bin", made.booted)
    monkeypatch.setattr("cloudless.cli.install.service_paths.Layout", lambda: layout)
    layout.settings_dir.mkdir()
    common = f"CLOUDLESS_NODE_ID=n1\nCLOUDLESS_TLS_ENABLED=false\nCLOUDLESS_DATA_DIR={tmp_path}/data\n"
    own = "CLOUDLESS_HTTP_ADDR=127.0.0.1:0\nCLOUDLESS_METRICS_ADDR=127.0.0.1:0\n"
    layout.settings_file("agent").write_text(
        f"{common}{own}CLOUDLESS_COORDINATOR_ADDR={coordinator.address}\nCLOUDLESS_AGENT_ADDR=127.0.0.1:0\n"
    )
    layout.settings_file("coordinator").write_text(f"{common}{own}CLOUDLESS_BIND_ADDR={coordinator.address}\n")
    for role in ("agent", "coordinator"):
        layout.unit_file(role).write_text("[Service]\nExecStart=sleep 60\n")
    yield made
    made.close()


def uninstall(*words: str):
    return CliRunner().invoke(cli, words)


def test_an_agent_goes_when_its_node_is_empty(systemd, coordinator, tmp_path):
    empty = node_pb2.Node(id="n1", phase="DRAINED")
    coordinator.answer(rpc_catalog.UPDATE_NODE, node_pb2.UpdateNodeResponse(node=empty))
    coordinator.answer(rpc_catalog.GET_NODE, node_pb2.GetNodeResponse(node=empty))
    coordinator.answer(rpc_catalog.REMOVE_NODE, node_pb2.RemoveNodeResponse())
    result = uninstall("agent", "uninstall")
    assert result.exit_code == 0, result.output
    assert asked(coordinator, rpc_catalog.UPDATE_NODE)[0].draining
    assert "disable cloudless-agent.service" in systemd.calls()
    assert not (systemd.units / "cloudless-agent.service").exists()
    assert (tmp_path / "etc" / "agent.env").exists()
    assert f"its data remains in {tmp_path}/data" in result.stdout


def test_an_agent_stays_while_its_node_cannot_be_drained(systemd, coordinator):
    coordinator.answer(rpc_catalog.UPDATE_NODE, lambda _: Conflict("no"))
    assert uninstall("agent", "uninstall").exit_code == 5
    assert not systemd.calls()
    assert uninstall("agent", "uninstall", "--force").exit_code == 0
    assert uninstall("agent", "uninstall", "--force").exit_code == 4


def test_the_last_coordinator_goes_by_force_only(systemd, coordinator):
    only = cluster_pb2.ListMembersResponse(members=[cluster_pb2.Member(name="n1", started=True)])
    coordinator.answer(rpc_catalog.LIST_MEMBERS, only)
    refused = uninstall("coordinator", "uninstall")
    assert refused.exit_code == 5
    assert "the cluster's only coordinator" in refused.stderr
    assert "--force" in refused.stderr
    assert not systemd.calls()
    assert uninstall("coordinator", "uninstall", "--force").exit_code == 0
    assert "disable cloudless-coordinator.service" in systemd.calls()


def test_a_coordinator_leaves_before_its_service_ends(systemd, coordinator):
    three = [cluster_pb2.Member(name=name, started=True) for name in ("n1", "n2", "n3")]
    own = cluster_pb2.CoordinatorStatus(record={"id": "n1", "api_address": coordinator.address})
    coordinator.answer(rpc_catalog.LIST_MEMBERS, cluster_pb2.ListMembersResponse(members=three))
    coordinator.answer(rpc_catalog.GET_STATUS, cluster_pb2.GetStatusResponse(coordinators=[own]))
    coordinator.answer(rpc_catalog.LEAVE_CLUSTER, lambda _: Conflict("no healthy majority would remain"))
    assert uninstall("coordinator", "uninstall").exit_code == 5
    assert not systemd.calls()
    coordinator.answer(rpc_catalog.LEAVE_CLUSTER, cluster_pb2.LeaveClusterResponse())
    done = uninstall("coordinator", "uninstall")
    assert done.exit_code == 0
    assert "2 voters left: n2, n3; the cluster will lose quorum if any voter fails" in done.stderr
    assert "disable cloudless-coordinator.service" in systemd.calls()


@pytest.fixture
def signed_in_meanwhile(systemd, coordinator, tmp_path, monkeypatch):
    """Nobody is signed in to the cluster of this host; root's identity for the time of the command is `root.n1`."""
    IdentityDir(tmp_path / "data" / "identity").store(build(IdentityKind.COORDINATOR, "n1"))
    for role in ("agent", "coordinator"):
        settings = tmp_path / "etc" / f"{role}.env"
        settings.write_text(settings.read_text().replace("CLOUDLESS_TLS_ENABLED=false\n", ""))
    file = ContextFile()
    file.save(ContextConfig().with_context(Context(name="other", coordinators=("127.0.0.1:1",)), current=True))

    def sign_in(settings, person):
        made = Context(name="default", coordinators=(coordinator.address,), cluster_id="ours", person=person)
        file.save(file.load().with_context(made, current=True))

    monkeypatch.setattr("cloudless.cli.install.uninstall.sign_in_locally", sign_in)
    monkeypatch.setattr("cloudless.cli.install.uninstall.open_client", lambda *_, **__: Client([coordinator.address]))
    monkeypatch.setattr("cloudless.cli.install.uninstall.find_current_user", lambda: "root")
    only = cluster_pb2.ListMembersResponse(members=[cluster_pb2.Member(name="n2", started=True)])
    coordinator.answer(rpc_catalog.LIST_MEMBERS, only)
    return file


def test_a_host_that_is_taken_out_keeps_no_admin(signed_in_meanwhile, coordinator):
    coordinator.answer(rpc_catalog.REVOKE_IDENTITY, identity_pb2.RevokeIdentityResponse())
    done = uninstall("coordinator", "uninstall")
    assert done.exit_code == 0, done.output
    revoked = coordinator.requests[-1]
    assert (revoked.kind, revoked.name) == ("person", "root.n1")
    book = signed_in_meanwhile.load()
    assert (list(book.contexts), book.current) == (["other"], "other")
    assert "delete it before you decommission this host" in done.stderr


def test_the_only_admin_of_a_cluster_is_not_locked_out(signed_in_meanwhile, coordinator):
    coordinator.answer(rpc_catalog.REVOKE_IDENTITY, lambda _: Denied("root.n1 is the only admin"))
    done = uninstall("coordinator", "uninstall")
    assert done.exit_code == 0, done.output
    assert "the cluster's only admin" in done.stderr
    assert set(signed_in_meanwhile.load().contexts) == {"default", "other"}


def test_who_was_signed_in_before_stays_so(signed_in_meanwhile, coordinator):
    ann = Context(name="mine", coordinators=(coordinator.address,), cluster_id="ours", person="ann")
    signed_in_meanwhile.save(signed_in_meanwhile.load().with_context(ann, current=False))
    done = uninstall("coordinator", "uninstall")
    assert done.exit_code == 0
    assert "ann is still signed in on this host" in done.stderr
    assert set(signed_in_meanwhile.load().contexts) == {"mine", "other"}
    assert not any(hasattr(request, "reason") for request in coordinator.requests)


def test_no_admin_is_made_for_a_command_that_is_refused(signed_in_meanwhile, coordinator):
    coordinator.answer(rpc_catalog.LIST_MEMBERS, cluster_pb2.ListMembersResponse(members=[{"name": "n1"}]))
    assert uninstall("coordinator", "uninstall").exit_code == 5
    assert [type(request) for request in coordinator.requests] == [cluster_pb2.ListMembersRequest]
    assert list(signed_in_meanwhile.load().contexts) == ["other"]


@pytest.mark.parametrize(("state", "kept"), [(TaskState.RUNNING, True), (TaskState.STOPPED, False)])
def test_rules_and_secrets_stay_only_for_tasks_that_run_on(systemd, tmp_path, monkeypatch, state, kept):
    data, asked = tmp_path / "data", []
    for name in ("journal", "secrets", "registry-logins", "proxy-secrets"):
        (data / name).mkdir(parents=True)
    with closing(Journal(data, threads_max=1)) as journal:
        asyncio.run(journal.save(replace(build_local(), state=state)))
    monkeypatch.setattr(
        "cloudless.cli.install.host_network.remove_agent_rules", lambda _, tasks_run: asked.append(tasks_run)
    )
    done = uninstall("agent", "uninstall", "--force")
    assert done.exit_code == 0, done.output
    assert asked == [kept]
    warning = "tasks keep running, but can no longer use cluster DNS names or service addresses: t1"
    assert (warning in done.stderr) == kept
    assert {path.name for path in data.iterdir()} == {"journal", *(("secrets", "registry-logins") if kept else ())}
