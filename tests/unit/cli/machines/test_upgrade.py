"""`cloudless upgrade` against a model of a cluster, whose hosts record what happens to them."""

import json
import math
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest
from click.testing import CliRunner

from cloudless import __version__
from cloudless.adapters.caddy.update_request import UpdateMethod, UpdateOutcome
from cloudless.cli.commands.hosts import upgrade as command
from cloudless.cli.machines import cluster_hosts, remote_install
from cloudless.cli.machines.cluster_hosts import ClusterHost
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.upgrade import cluster_state, rolling_upgrade
from cloudless.cli.machines.upgrade.cluster_state import ClusterState, Service
from cloudless.cli.options import confirmation
from cloudless.cli.options.client_options import Options
from cloudless.client.operations.backups import state as backups
from cloudless.client.operations.cluster import upgrade
from cloudless.core.versions import OLDEST_SUPPORTED_LEVEL, UPGRADE_ROUTE, level_of
from cloudless.errors import StartupError
from cloudless.rpc.v1.backup_pb2 import StoreBackupResponse
from cloudless.rpc.v1.cluster_pb2 import Member
from cloudless.rpc.v1.node_pb2 import Node
from cloudless.rpc.v1.objects_pb2 import TaskDesired
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from cloudless.rpc.v1.workload_pb2 import Task

LATEST = f"{OLDEST_SUPPORTED_LEVEL}.0"
ORDER = ["coordinator c", "coordinator b", "coordinator a", "agent a", "agent c", "agent b"]


class Cluster:
    """Host a is the leader. Host b is the etcd leader and has a fenced volume."""

    def __init__(self):
        self.tasks, self.connected, self.rollbacks = [], set(), []
        self.outdated = {}
        self.nodes = {name: Node(id=name, phase="READY") for name in "abc"}
        self.damage = lambda: setattr(self.members["c"], "health", "dead")
        self.members = {name: Member(name=name, health="healthy", raft_leader=name == "b") for name in "abc"}
        self.versions = {Service(name, role): LATEST for name in "abc" for role in ("coordinator", "agent")}
        self.feature_level, self.events, self.fences, self.failing, self.damaging = level_of(LATEST), [], {}, "", ""

    @property
    def hosts(self):
        return {n: ClusterHost(name=n, node=self.nodes[n], member=self.members.get(n)) for n in "abc"}

    @property
    def restarts(self):
        return [event for event in self.events if event in ORDER]

    def select(self, names):
        return [self.hosts[name] for name in names]

    def connect(self, host):
        return Machine(SimpleNamespace(target=host.name, open=lambda: self.connected.add(host.name)), id=host.name)

    def observe_cluster(self, client):
        protection = {"failover": "FAILOVER_MODE_AUTO", "stop_after_s": 15}
        volumes = [PersistentVolume(namespace="shop", name="db", node_id="b", task_ids=["t"], protection=protection)]
        level = self.feature_level
        return ClusterState(
            hosts=self.hosts,
            versions=self.versions,
            leader_id="a",
            feature_level=level,
            volumes=volumes,
            tasks=self.tasks,
        )

    def list_current_roles(self, machine, bundle):
        return [s.role for s, version in self.versions.items() if (s.host, version) == (machine.id, __version__)]

    def record(self, event):
        if event == self.failing:
            raise StartupError(f"{event} failed")
        if event == self.damaging:
            self.damage()
        self.events.append(event)

    def stage_bundle(self, machine, bundle):
        self.connected.remove(machine.id)  # Every step outlasts the idle timeout of the connection.
        self.record(f"upload {machine.id}")

    def switch_service(self, machine, bundle, role, fence_s, rollback):
        self.connected.remove(machine.id)
        self.record(event := f"{role} {machine.id}")
        self.versions[Service(machine.id, role)] = __version__
        if rollback:
            self.rollbacks.append(event)
        if fence_s < math.inf:
            self.fences[event] = fence_s

    def list_outdated_roles(self, machine):
        return [service.role for service in self.outdated if service.host == machine.id]

    def update_program(self, machine, bundle, role, fence_s, method):
        service = Service(machine.id, role)
        if method is UpdateMethod.HANDOVER and self.outdated[service] is not UpdateOutcome.UPDATED:
            return self.outdated[service]
        self.record(f"{service.program} {service.host}")
        del self.outdated[service]
        return UpdateOutcome.UPDATED

    def store_backup(self, client):
        self.record("backup")
        return StoreBackupResponse(backup={"name": "before"})

    def finish_upgrade(self, client):
        self.record("finish")
        self.feature_level = level_of(__version__)
        return self


@pytest.fixture
def cluster(monkeypatch):
    cluster = Cluster()
    queries = ("observe_cluster", "list_current_roles", "list_outdated_roles")
    for name in (*queries, "stage_bundle", "switch_service", "update_program"):
        monkeypatch.setattr(rolling_upgrade, name, getattr(cluster, name))
    monkeypatch.setattr(cluster_state, "observe_cluster", cluster.observe_cluster)
    monkeypatch.setattr(backups, "store_backup", cluster.store_backup)
    monkeypatch.setattr(upgrade, "finish_upgrade", cluster.finish_upgrade)
    monkeypatch.setattr(cluster_hosts, "open_cluster_hosts", lambda options, access: nullcontext(cluster))
    monkeypatch.setattr(remote_install, "build_bundle", MagicMock())
    monkeypatch.setattr(Options, "client", MagicMock())
    return cluster


def build_task(state="RUNNING", ready=None, **desired):
    desired = {"namespace": "shop", "workload": "web", "node_id": "c", "desired": "DESIRED_RUNNING", **desired}
    return Task(desired=desired, observed={"ready": ready}, state=state)


def run(*arguments, answers=None):
    return CliRunner().invoke(command.upgrade, ["--wait-timeout=0", "-c", "127.0.0.1:1", *arguments], input=answers)


def test_the_backup_and_all_uploads_precede_the_restarts_and_yes_does_not_finish(cluster):
    assert "run `cloudless upgrade --finish`" in run("-y").stdout
    assert (cluster.events[0], cluster.events[4:], cluster.fences) == ("backup", ORDER, {"agent b": 15})


@pytest.mark.parametrize("failing", ["backup", "upload b", *ORDER, "finish"])
def test_a_repeated_upgrade_restarts_each_service_once(cluster, failing):
    cluster.failing = failing
    assert run("-y", "--finish").exit_code != 0
    cluster.failing = ""
    assert json.loads(run("-y", "--finish", "-o", "json").stdout)["finished"]
    assert cluster.restarts == ORDER
    cluster.events.clear()
    assert (run("--finish").exit_code, cluster.events) == (0, [])


@pytest.mark.parametrize(("arguments", "fails"), [([], True), (["--dry-run", "--finish", "-y"], False)])
def test_an_unconfirmed_plan_changes_nothing(cluster, arguments, fails):
    result = run(*arguments)
    assert (bool(result.exit_code), cluster.events) == (fails, [])
    assert "15 s fence of shop/db" in result.stderr


@pytest.mark.parametrize(("answer", "last"), [("", "agent b"), ("y", "finish")])
def test_finishing_has_its_own_confirmation(cluster, monkeypatch, answer, last):
    monkeypatch.setattr(confirmation, "is_interactive", lambda: True)
    assert (run(answers=f"y\n{answer}\n").exit_code, cluster.events[-1]) == (0, last)


def test_no_service_restarts_while_a_voter_is_down(cluster):
    cluster.damaging = "coordinator c"
    for hosts in ("", "ab"):
        assert "coordinator c is dead" in str(run("-y", *hosts).exception)
    assert cluster.restarts == ["coordinator c"]


def test_an_agent_never_becomes_newer_than_a_voter(cluster):
    assert "cannot finish" in str(run("-y", "--finish", "c").exception)
    assert "the agent on c" in run("-y", "c").stdout
    assert cluster.events == ["backup", "upload c", "coordinator c"]


def test_a_spare_follows_the_only_voter_on_which_every_fence_depends(cluster):
    cluster.members = {"a": cluster.members["a"], "b": Member(name="b", learner=True, health="standby")}
    del cluster.versions[Service("b", "coordinator")], cluster.versions[Service("c", "coordinator")]
    assert "accepts no changes" in run("-y").stderr
    assert cluster.restarts[:2] == ["coordinator a", "coordinator b"]
    assert cluster.fences == {"coordinator a": 15, "agent b": 15}


def test_the_backup_and_the_speed_check_can_be_skipped(cluster):
    run("-y", "--no-backup", "--allow-task-restart")
    assert (cluster.events[3:], cluster.fences) == (ORDER, {})


def test_an_older_cli_does_not_downgrade(cluster):
    cluster.versions[Service("c", "coordinator")] = "99.0.0"
    assert "newer than this CLI" in str(run("-y").exception)
    assert not cluster.events


def test_a_restart_must_also_fit_within_the_stop_after_of_a_task(cluster):
    cluster.tasks = [
        Task(desired=TaskDesired(namespace="shop", workload="queue", node_id="a", spec={"stop_after_s": 20})),
        build_task(),
    ]
    assert "20 s fence of shop/queue" in run("-y").stderr
    assert cluster.fences == {"agent a": 20, "agent b": 15}


def test_an_unsupported_level_is_refused_before_any_change(cluster):
    cluster.feature_level = "0.13"
    error = run("-y").exception
    assert "feature level 0.13" in error.message
    assert (error.hint, cluster.events) == (UPGRADE_ROUTE, [])


def test_an_unsupported_agent_is_refused_before_any_change(cluster):
    cluster.versions[Service("b", "agent")] = "0.13.0"
    error = run("-y").exception
    assert "the agent on node b runs version 0.13.0" in error.message
    assert (error.hint, cluster.events) == (UPGRADE_ROUTE, [])


def test_an_unsupported_agent_of_upgraded_coordinators_is_upgraded_without_a_rollback(cluster):
    cluster.versions[Service("c", "coordinator")] = __version__
    cluster.versions[Service("b", "agent")] = "0.10.0"
    run("-y")
    assert (cluster.restarts, cluster.rollbacks) == (ORDER[1:], ORDER[1:-1])


@pytest.mark.parametrize(
    ("task", "stops"),
    [
        (build_task("BACKOFF"), True),
        (build_task(ready=False), True),
        (build_task("COMPLETED"), False),
        (build_task("STARTING", run=1), False),
        (build_task("STARTING", workload="new"), False),
        (build_task("STOPPING", desired="DESIRED_STOPPED"), False),
    ],
)
def test_a_workload_that_stops_working_ends_the_upgrade(cluster, task, stops):
    cluster.tasks, cluster.damaging = [build_task()], "agent c"
    cluster.damage = lambda: setattr(cluster, "tasks", [task, build_task()])
    assert ("shop/web is no longer ready on c" in str(run("-y").exception)) == stops
    assert cluster.restarts == (ORDER[:-1] if stops else ORDER)
    assert (run("-y").exit_code, cluster.restarts) == (0, ORDER)


def test_a_proxy_that_fails_after_the_last_restart_prevents_finishing(cluster):
    cluster.damaging = "agent b"
    cluster.damage = lambda: cluster.nodes.update(b=Node(id="b", info={"network": {"proxy_fault": "no port"}}))
    assert "the proxy on b has failed: no port" in str(run("-y", "--finish").exception)
    assert "finish" not in cluster.events


def test_finishing_requires_the_host_of_a_spare(cluster):
    cluster.members["c"], cluster.nodes["c"] = Member(name="c", learner=True, health="standby"), None
    del cluster.versions[Service("c", "coordinator")], cluster.versions[Service("c", "agent")]
    assert "the coordinator on c is a spare" in str(run("-y", "--finish", "a", "b").exception)
    assert not cluster.events
    assert "These spares were not checked: c" in run("-y", "a", "b").stdout
    assert (run("-y", "--finish").exit_code, cluster.events[-2:]) == (0, ["coordinator c", "finish"])


def test_etcd_and_caddy_follow_the_services_and_a_repeated_upgrade_continues_after_a_failure(cluster):
    cluster.outdated = dict.fromkeys(cluster.versions, UpdateOutcome.UPDATED)
    cluster.outdated[Service("b", "coordinator")] = UpdateOutcome.FAILED
    assert "stopped at etcd on b" in str(run("-y", "--finish").exception)
    assert cluster.events[4:] == [*ORDER, "etcd c"]
    cluster.events.clear()
    cluster.outdated[Service("b", "coordinator")] = UpdateOutcome.UPDATED
    assert "Update etcd on b" in run("--dry-run").stderr
    assert "still outdated: etcd on b" in run().stdout
    run("-y")
    assert cluster.events == ["backup", "etcd b", "etcd a", "Caddy a", "Caddy c", "Caddy b"]


def test_caddy_is_interrupted_only_after_a_confirmation_on_a_terminal(cluster, monkeypatch):
    cluster.outdated = {Service("a", "agent"): UpdateOutcome.NEEDS_RESTART}
    assert json.loads(run("-y", "-o", "json").stdout)["outdatedPrograms"] == [{"host": "a", "program": "Caddy"}]
    monkeypatch.setattr(confirmation, "is_interactive", lambda: True)
    assert "still outdated" in run("-y", answers="n\n").stdout
    run("-y", answers="y\n")
    assert cluster.events[-1] == "Caddy a"
