"""What happens when a cluster goes to the next release, under load, and back.

etcd's own version is not changed here: it moves by its own rules, which `etcd/version_policy.py` and its tests hold.
"""

from __future__ import annotations

import json
import uuid
from pathlib import Path
from typing import Any

from google.protobuf.unknown_fields import UnknownFieldSet

from cloudless.client.transport.rpc_catalog import (
    GET_AUTOPILOT,
    LIST_EVENTS,
    LIST_NODES,
    SCALE_WORKLOAD,
    SET_AUTOPILOT,
    SET_SECRET,
)
from cloudless.core import keys
from cloudless.errors import Conflict, VersionRefused, outcome_of
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1.cluster_pb2 import GetAutopilotRequest, SetAutopilotRequest
from cloudless.rpc.v1.event_pb2 import ListEventsRequest
from cloudless.rpc.v1.node_pb2 import ListNodesRequest
from cloudless.rpc.v1.secret_pb2 import SetSecretRequest
from cloudless.rpc.v1.workload_pb2 import ScaleWorkloadRequest
from tests.faults.rig.leading import leader_and_term, others_than
from tests.faults.rig.members import member_ids
from tests.faults.rig.processes import RUN_VARIABLE
from tests.faults.rig.releases import GRADE, ORIGIN, THIS, Release, build_release, unpack_release
from tests.faults.rig.scenario import Need, scenario
from tests.faults.rig.tasks import run_workload, running, wait_running
from tests.faults.rig.trial import Trial
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import COORDINATORS, LocalCluster, manifest_of
from tests.integration.earlier_release import LATEST_RELEASE

GAP_MAX_S = 3.0
"""A leader that hands over costs a tenth of a second, etcd's own election up to one; the rest is a busy machine."""
ORIGIN_FIELD, PLANNER_FIELD, SETTING_FIELD = 912, 914, 911
_STUBBORN = {"command": ["sh", "-c", "trap '' TERM; while :; do sleep 1; done"], "stopGrace": "8s"}
"""Ends late, so that the record which told it to stop can be read before it is gone."""


@scenario(36, budget_s=400)
def test_a_rolling_upgrade_under_load_stops_nobody_and_can_be_taken_back(trial: Trial, tmp_path: Path) -> None:
    """Followers first, the leader last, then the agents; all of it back again, agents first."""
    later = build_release(tmp_path, 1)
    cluster = trial.start()
    for _ in trial.rounds():
        reached = since_when_reached(cluster)
        first = step(trial, later)
        leader, _term = leader_and_term(trial)
        assert (release_of(cluster, leader), release_of(cluster, first)) == (THIS.version, later.version)
        mixed(trial, old=leader, new=first)
        second = step(trial, later)
        hand_over(trial, first)
        mixed(trial, old=leader, new=first)
        stop_by_the_old_leader(trial, old=leader, new=first)
        trial.note(f"{second} goes back while the others do not")
        restart(trial, second, THIS)
        assert plan(cluster, later)["order"], "it is asked for again"
        restart(trial, second, later)
        hand_over(trial, leader)
        assert step(trial, later) == leader, "the leader was the last one"
        done = plan(cluster, later)
        assert (done["order"], done["featureLevel"]) == ([], THIS.level), done
        assert "upgrade these agents one at a time: agent-1, agent-2" in " ".join(done["notes"])
        assert since_when_reached(cluster) == reached, "no agent was without a coordinator"
        for agent in cluster.agents:
            restart(trial, agent.name, later)
        assert "until then, you can downgrade" in " ".join(plan(cluster, later)["notes"])
        trial.settle()
        refused = judge(cluster, THIS)
        assert not refused["allowed"]
        assert "downgrade the agents first" in " ".join(refused["refusals"])
        for agent in cluster.agents:
            restart(trial, agent.name, THIS)
        for _ in cluster.coordinators:
            step(trial, THIS)
        trial.settle()
        assert {release_of(cluster, one.name) for one in cluster.coordinators} == {THIS.version}


@scenario(36, budget_s=400)
def test_a_finished_upgrade_has_no_way_back(trial: Trial, tmp_path: Path) -> None:
    """Each round leaves a minor version out, and begins as the one before did."""
    now, cluster = THIS, trial.start(agents=1, tasks=2)
    for number in trial.rounds():
        later = build_release(tmp_path, 2 * number)
        trial.load_up()
        step(trial, later)
        unfinished = run_cli(cluster, "cluster", "upgrade", "--finish", "--yes", tree=later.tree)
        assert unfinished.code == outcome_of(Conflict).exit_code, unfinished
        assert f"still runs {now.version}" in unfinished.text
        while plan(cluster, later)["order"]:
            step(trial, later)
        assert not is_graded(trial), "what needs the next level waits for it"
        for agent in cluster.agents:
            restart(trial, agent.name, later)
        trial.note("finish the upgrade")
        said = must(run_cli(cluster, "cluster", "upgrade", "--finish", "--yes", tree=later.tree))
        assert f"the feature level is now {later.level} (previously {now.level})" in said
        again = must(run_cli(cluster, "cluster", "upgrade", "--finish", "--yes", tree=later.tree))
        assert "the upgrade is already finished" in again
        cluster.until(lambda: is_graded(trial), "every coordinator hears of the level and uses what it allows")
        refused = judge(cluster, now)
        assert not refused["allowed"]
        assert f"the upgrade to version {later.level} is finished" in " ".join(refused["refusals"])
        refuse_start(trial, now, later)
        refuse_join(trial, now)
        trial.settle()
        now = later


@scenario(36, needs=(Need.ROOT,), budget_s=400)
def test_the_latest_release_goes_to_this_one_and_back_with_its_secrets_and_volumes(
    trial: Trial, tmp_path: Path
) -> None:
    go_and_return(trial, unpack_release(tmp_path, LATEST_RELEASE), *KEEPING)


@scenario(36, needs=(Need.ROOT,), budget_s=400)
def test_an_upgrade_can_be_finished_before_its_agents_are_upgraded(trial: Trial, tmp_path: Path) -> None:
    """The agents of the latest release keep their tasks and get new ones."""
    latest = unpack_release(tmp_path, LATEST_RELEASE)
    cluster = start_earlier(trial, latest)
    for number in trial.rounds():
        while plan(cluster, THIS)["order"]:
            step(trial, THIS)
        said = must(run_cli(cluster, "cluster", "upgrade", "--finish", "--yes"))
        assert (f"the feature level is now {THIS.level} (previously {latest.level})" in said) is (number == 1)
        cluster.call(SET_SECRET, SetSecretRequest(namespace="default", name="password", value=b"first"))
        specs = {f"keeps-{number}-{index}": spec for index, spec in enumerate(KEEPING)}
        tasks = {name: run_workload(trial, name, 1, lostAfter="60m", **spec) for name, spec in specs.items()}
        for agent in cluster.agents:
            restart(trial, agent.name, THIS)
        trial.settle()
        assert {name: running(cluster, name) for name in specs} == tasks


# --- from an earlier release ---

KEEPING = (
    {"secrets": [{"name": "password"}], "command": ["sh", "-c", "cat $CLOUDLESS_SECRETS/password; exec sleep 1000000"]},
    {
        "files": [{"path": "app.conf", "content": "workers = 4"}],
        "command": ["sh", "-c", "cat $CLOUDLESS_FILES/app.conf; exec sleep 1000000"],
    },
    {
        "volumes": [{"name": "data", "mountPath": "/srv", "persistent": True}],
        "command": ["sh", "-c", "echo start >> /srv/starts; exec sleep 1000000"],
    },
)
"""The specs of tasks that have a secret, a file and a volume."""


def start_earlier(trial: Trial, earlier: Release) -> LocalCluster:
    def prepare(cluster: LocalCluster) -> None:
        for process in cluster.processes.values():
            process.tree = earlier.tree

    return trial.start(prepare=prepare)


def go_and_return(trial: Trial, earlier: Release, *specs: dict[str, Any]) -> None:
    """Coordinators first, then agents; back in the other order, as long as the upgrade is not finished.

    No task is started anew on the way, also of `specs`, and each can be changed by either release.
    """
    cluster = start_earlier(trial, earlier)
    cluster.call(SET_SECRET, SetSecretRequest(namespace="default", name="password", value=b"first"))
    names = [f"keeps-{number}" for number in range(len(specs))]
    specs = tuple({"lostAfter": "60m", **spec} for spec in specs)  # an agent takes a moment to return
    held = {name: run_workload(trial, name, 1, **spec) for name, spec in zip(names, specs, strict=True)}
    for _ in trial.rounds():
        for to in (THIS, earlier):
            coordinators = [process.name for process in cluster.coordinators]
            agents = [process.name for process in cluster.agents]
            if to is earlier:
                for name in agents:
                    restart(trial, name, to)
            for _name in coordinators:
                step(trial, to, by=THIS)
                assert {name: running(cluster, name) for name in names} == held
            if to is THIS:
                for name in agents:
                    restart(trial, name, to)
            trial.settle()
            assert {name: running(cluster, name) for name in names} == held, "no task was started anew"
            assert not cluster.status().quarantined
        for number, name in enumerate(names):
            held[name] = run_workload(trial, name, 1, **specs[number], env={"ROUND": uuid.uuid4().hex})


# --- an upgrade's steps, as a person does them ---


def judge(cluster: LocalCluster, to: Release, by: Release | None = None) -> dict[str, Any]:
    """Return what `cluster upgrade --check` says: the release's own, or that of `by`."""
    words = ("cluster", "upgrade", "--check", "--to", to.version, "-o", "json")
    said = run_cli(cluster, *words, tree=(by or to).tree)
    judged: dict[str, Any] = json.loads(said.text)
    assert said.code == (0 if judged["allowed"] else 1)
    return judged


def plan(cluster: LocalCluster, to: Release, by: Release | None = None) -> dict[str, Any]:
    """Wait until the check says go, and return what it says."""
    last: dict[str, Any] = {}

    def go() -> bool:
        last.update(judge(cluster, to, by))
        return bool(last["allowed"])

    try:
        cluster.until(go, f"the upgrade to {to.version} may go on")
    except AssertionError as error:
        raise AssertionError(f"{error}: {last}") from error
    return last


def step(trial: Trial, to: Release, by: Release | None = None) -> str:
    """Restart the coordinator that the check names next; the leader only when it is the last. Return its name."""
    cluster = trial.cluster
    order = plan(cluster, to, by)["order"]
    leader, _term = leader_and_term(trial)
    assert leader not in order[:-1], f"the leader {leader} must be the last of {order}"
    if order == [leader]:
        hand_over(trial, others_than(cluster, leader)[0])
    restart(trial, order[0], to)
    return str(order[0])


def restart(trial: Trial, name: str, to: Release) -> None:
    """Stop a process and start it as another release, under load; writes go on all the while."""
    cluster, process = trial.cluster, trial.cluster.processes[name]
    trial.load_up()
    began_s = trial.note(f"{name} goes to {to.version}")
    cluster.stop(name)
    process.tree = to.tree
    cluster.start(name)
    cluster.wait_ready()
    trial.load_up()
    gap_s = trial.load.longest_gap_s(began_s)
    trial.figure("gap_s", gap_s)
    assert gap_s < GAP_MAX_S, f"no write for {gap_s:.1f} s while {name} went to {to.version}"
    cluster.until(lambda: release_of(cluster, name) == to.version, f"{name} says that it is {to.version}")


def hand_over(trial: Trial, to: str) -> None:
    trial.note(f"{to} shall lead")
    must(run_cli(trial.cluster, "cluster", "transfer-leader", to))
    trial.cluster.until(lambda: leader_and_term(trial)[0] == to, f"{to} leads")


def release_of(cluster: LocalCluster, name: str) -> str:
    """Return the version of a coordinator or an agent by the cluster's own word."""
    if cluster.processes[name].role == "agent":
        nodes = cluster.call(LIST_NODES, ListNodesRequest()).nodes
        return next(node.info.version for node in nodes if node.id == name)
    records = [one.record for one in cluster.status().coordinators]
    return next((record.version for record in records if record.id == name), "")


def since_when_reached(cluster: LocalCluster) -> dict[str, tuple[int, int]]:
    """Return since when each node is what it is: it changes when a node was lost for a moment."""
    nodes = cluster.call(LIST_NODES, ListNodesRequest()).nodes
    return {node.id: (node.status.reachability, node.status.since_ms) for node in nodes}


# --- two releases side by side ---


def mixed(trial: Trial, *, old: str, new: str) -> None:
    """The old release rewrites what the new one wrote, whoever leads, and loses nothing that it does not know."""
    cluster = trial.cluster
    trial.note(f"{old} is old, {new} is new, {leader_and_term(trial)[0]} leads")
    name = apply_by(trial, new, replicas=1)
    key = keys.workload("default", name)
    assert ORIGIN_FIELD in unknown_fields(cluster, old, key, "workload")
    cluster.call(SCALE_WORKLOAD, ScaleWorkloadRequest(name=name, replicas=2), old)
    wait_running(cluster, name, 2)
    assert ORIGIN_FIELD in unknown_fields(cluster, new, key, "workload"), "the old release kept it"
    stored = cluster.read_raw(new, key)
    assert (ORIGIN.encode() in stored, GRADE.encode() in stored) == (True, False), "the level of that is not reached"
    change_settings(cluster, old, new)
    for via in (old, new):
        assert not cluster.status(via).quarantined, dict(cluster.status(via).quarantine)
        assert cluster.call(LIST_EVENTS, ListEventsRequest(limit=10), via).events
    cluster.call(SCALE_WORKLOAD, ScaleWorkloadRequest(name=name, replicas=0), new)
    wait_running(cluster, name, 0)
    cluster.assert_equal_states()


def stop_by_the_old_leader(trial: Trial, *, old: str, new: str) -> None:
    """A task that the new release planned is told to stop by the old one: its record is rewritten, not cut down."""
    cluster = trial.cluster
    name = apply_by(trial, new, replicas=1, **_STUBBORN)
    key = keys.task_desired(next(iter(wait_running(cluster, name, 1))))
    assert PLANNER_FIELD in unknown_fields(cluster, old, key, "task_desired")
    hand_over(trial, old)
    cluster.call(SCALE_WORKLOAD, ScaleWorkloadRequest(name=name, replicas=0), new)
    cluster.until(lambda: read_task(cluster, old, key).desired == objects_pb2.DESIRED_STOPPED, f"{name} is to stop")
    assert PLANNER_FIELD in unknown_fields(cluster, old, key, "task_desired"), "the old leader kept it"
    hand_over(trial, new)
    wait_running(cluster, name, 0)


def change_settings(cluster: LocalCluster, old: str, new: str) -> None:
    """A setting that only the new release knows outlives a change of another one by the old release."""
    before = cluster.call(GET_AUTOPILOT, GetAutopilotRequest(), old).settings.dead_after_s
    cluster.call(SET_AUTOPILOT, SetAutopilotRequest(dead_after_s=before + 1), new)
    assert SETTING_FIELD in unknown_fields(cluster, old, keys.AUTOPILOT, "autopilot")
    cluster.call(SET_AUTOPILOT, SetAutopilotRequest(dead_after_s=before + 2), old)
    assert SETTING_FIELD in unknown_fields(cluster, old, keys.AUTOPILOT, "autopilot")
    assert cluster.call(GET_AUTOPILOT, GetAutopilotRequest(), new).settings.dead_after_s == before + 2


def unknown_fields(cluster: LocalCluster, via: str, key: str, arm: str) -> set[int]:
    """Return the numbers of a stored record's fields that this release does not know."""
    stored = objects_pb2.StoredRecord.FromString(cluster.read_raw(via, key))
    unknown = UnknownFieldSet(getattr(stored, arm))
    return {unknown[position].field_number for position in range(len(unknown))}


def read_task(cluster: LocalCluster, via: str, key: str) -> objects_pb2.TaskDesired:
    return objects_pb2.StoredRecord.FromString(cluster.read_raw(via, key)).task_desired


def apply_by(trial: Trial, via: str, **spec: Any) -> str:
    """Apply a workload through one coordinator; return its name."""
    name = f"mixed-{uuid.uuid4().hex[:8]}"
    trial.cluster.apply(manifest_of(name, env={RUN_VARIABLE: trial.run_id}, **{"replicas": 0, **spec}), via)
    return name


def is_graded(trial: Trial) -> bool:
    """Return whether a coordinator uses what a later release may use from its own level on."""
    via = COORDINATORS[0]
    return GRADE.encode() in trial.cluster.read_raw(via, keys.workload("default", apply_by(trial, via)))


# --- who may not run ---


def refuse_start(trial: Trial, release: Release, present: Release) -> None:
    """A member that comes back as a release that is too old ends with the reason, and changes nothing."""
    cluster = trial.cluster
    name = others_than(cluster, leader_and_term(trial)[0])[0]
    process = cluster.processes[name]
    trial.note(f"{name} starts as {release.version}")
    cluster.stop(name)
    process.tree = release.tree
    cluster.start(name)
    require_refusal(cluster, name)
    process.tree = present.tree
    cluster.start(name)
    cluster.wait_ready()


def refuse_join(trial: Trial, release: Release) -> None:
    """A newcomer of a release that is too old is sent away before it gets a place."""
    cluster, name = trial.cluster, "coordinator-9"
    before = member_ids(cluster)
    cluster.add_coordinators([name])
    joiner = cluster.processes[name]
    joiner.settings["RAFT_JOIN_ADDR"] = cluster.processes[COORDINATORS[0]].address()
    joiner.tree = release.tree
    trial.note(f"{name} asks to join as {release.version}")
    cluster.start(name)
    require_refusal(cluster, name)
    del cluster.processes[name]
    assert member_ids(cluster) == before


def require_refusal(cluster: LocalCluster, name: str) -> None:
    code, said = cluster.exit_of(name)
    assert (code, "is too old for this cluster" in said) == (outcome_of(VersionRefused).exit_code, True), said
