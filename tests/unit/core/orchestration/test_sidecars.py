"""A sidecar task is bound to one running task of its owner, and follows the owner through updates and node failures."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.core.model import ContainerSettings, SecurityContext, SidecarOf, TaskState, Volume
from cloudless.core.orchestration.rebalance import may_move
from tests.unit.core.orchestration.claims_fixtures import claim
from tests.unit.core.orchestration.placement_groups_fixtures import STRATEGIES, Groups
from tests.unit.core.orchestration.volumes_fixtures import DATA

BEHIND_VPN = ContainerSettings(sidecar_of=SidecarOf(workload="vpn", network=True))


class Pair(Groups):
    """The workload `vpn` and its sidecar `client`."""

    def add(self, name, *volumes, **spec):
        """Add a workload without privileges."""
        super().add(name, *volumes, security_context=SecurityContext(run_as_non_root=True), **spec)

    def start(self, *volumes, vpn=None, client=None, **both):
        self.add("client", *volumes, container=BEHIND_VPN, **both, **(client or {}))
        self.add("vpn", **both, **(vpn or {}))
        self.go_on()
        return self

    def of(self, workload):
        return [task for task in self.active() if task.desired.workload == workload]

    def owners(self):
        """Return the owner of each sidecar task, after checking that both tasks run on the same node."""
        owners = {task.id: task.desired.node_id for task in self.of("vpn")}
        assert all(owners[task.desired.owner_task_id] == task.desired.node_id for task in self.of("client"))
        return sorted(task.desired.owner_task_id for task in self.of("client"))

    def is_paired(self):
        return self.owners() == sorted(task.id for task in self.of("vpn")) != []


def test_a_sidecar_is_created_when_its_owner_is_running():
    pair = Pair()
    pair.add("client", container=BEHIND_VPN, group="")
    assert "workload vpn, which does not exist yet" in pair.plan()
    pair.add("vpn", group="")
    assert "waiting for a running task of workload vpn" in pair.plan()
    assert not pair.of("client")
    pair.go_on()
    assert pair.is_paired()
    assert not may_move(pair.cluster.machine, pair.cluster.machine.workloads["default", "client"].record)


def test_a_sidecar_can_wait_until_its_owner_is_ready():
    pair = Pair()
    pair.add("vpn")
    pair.add("client", container=ContainerSettings(sidecar_of=replace(BEHIND_VPN.sidecar_of, when_ready=True)))
    pair.plan()
    (owner,) = pair.of("vpn")
    pair.cluster.report(owner.id, TaskState.RUNNING, ready=False)
    assert "waiting for a ready task of workload vpn" in pair.plan()
    pair.cluster.report(owner.id, TaskState.RUNNING, ready=True)
    pair.plan()
    assert pair.is_paired()


@pytest.mark.parametrize("strategy", STRATEGIES)
@pytest.mark.parametrize("replicas", [1, 3])
@pytest.mark.parametrize("group", ["pair", ""])
@pytest.mark.parametrize("event", ["update", "update both", "drain", "loss"])
def test_a_sidecar_follows_its_owner(strategy, replicas, group, event):
    pair = Pair().start(replicas=replicas, group=group, **strategy)
    assert pair.is_paired()
    old = pair.of("client")[0].desired
    if event == "drain":
        pair.set_node(old.node_id, draining=True)
    elif event == "loss":
        pair.silence(old.node_id)
    else:
        for name in ("vpn", "client") if event == "update both" else ("vpn",):
            pair.update(name, command=("run", "v2"))
    pair.go_on()
    assert pair.is_paired()
    assert len(pair.owners()) == replicas
    assert old.owner_task_id not in pair.owners()


def test_a_sidecar_keeps_running_until_its_owner_has_terminated():
    pair = Pair().start(**STRATEGIES[1])
    (owner,), (sidecar,) = pair.of("vpn"), pair.of("client")
    pair.update("vpn", command=("run", "v2"))
    pair.plan()
    assert pair.of("client") == [sidecar]
    pair.cluster.report(owner.id, TaskState.STOPPED)
    pair.plan()
    assert not pair.of("client")


def test_an_update_of_a_sidecar_stops_the_old_task_first_and_keeps_the_owner():
    pair = Pair().start()
    owners = pair.owners()
    pair.update("client", command=("run", "v2"))
    pair.plan()
    assert not pair.of("client")
    pair.go_on()
    assert pair.owners() == owners


def test_all_replicas_of_a_sidecar_join_a_single_owner():
    pair = Pair().start(client={"replicas": 3})
    assert pair.owners() == [pair.of("vpn")[0].id] * 3


def test_a_sidecar_stays_with_an_owner_that_cannot_leave_a_drained_node():
    pair = Pair().start(vpn={"on": "n1"})
    task_ids = pair.task_ids()
    pair.set_node("n1", draining=True)
    pair.go_on()
    assert pair.task_ids() == task_ids


@pytest.mark.parametrize("volume", [DATA, claim("downloads")])
def test_an_owner_returns_with_the_node_that_stores_the_volume_of_its_sidecar(volume):
    pair = Pair().start(volume)
    node_id = pair.only_node(2)
    pair.silence(node_id)
    pair.go_on()
    pair.return_of(node_id)
    pair.go_on()
    assert pair.is_paired()
    assert pair.only_node(2) == node_id


@pytest.mark.parametrize("group", ["pair", ""])
def test_an_owner_in_the_same_group_moves_to_the_volume_of_a_workload_that_becomes_its_sidecar(group):
    pair = Pair()
    pair.start_separated(vpn=(), client=(claim("downloads"),))
    pair.update("vpn", placement={"group": group})
    pair.update("client", placement={"group": group}, container=BEHIND_VPN)
    waiting = pair.go_on()
    if group:
        assert (pair.is_paired(), pair.only_node(2)) == (True, "n1")
    else:
        assert "`cloudless volume move downloads --to n0`" in waiting.replace("default/", "")


def test_the_task_of_compose_run_is_not_repeated_with_a_new_owner():
    pair = Pair().start()
    record = pair.cluster.machine.workloads["default", "client"].record
    pair.cluster.put(keys.workload("default", "client"), replace(record, annotations={ONE_OFF_ANNOTATION: "true"}))
    pair.update("vpn", command=("run", "v2"))
    assert "would run twice" in pair.go_on()
    assert not pair.of("client")


def test_a_sidecar_needs_a_privilege_to_join_an_owner_that_has_become_privileged():
    pair = Pair().start()
    pair.update("vpn", volumes=(Volume(name="etc", mount_path="/host", host_path="/etc", read_only=True),))
    assert "set `sidecarOf.privilegedOwner: true`" in pair.go_on()
    assert not pair.of("client")
    pair.update("client", container=ContainerSettings(sidecar_of=replace(BEHIND_VPN.sidecar_of, privileged_owner=True)))
    pair.go_on()
    assert pair.is_paired()
