"""A recovery drill starts only isolated tasks, orders no certificates, and cannot be resumed."""

from unittest.mock import Mock

import pytest

from cloudless.coordinator.agents.assignments import _to_assignment
from cloudless.coordinator.api.backups.recovery.handlers import RecoveryHandlers
from cloudless.core import model
from cloudless.core.network.certificates.certificate_catalog import INTERNAL
from cloudless.core.network.certificates.status import find_order_blocker
from cloudless.core.network.certificates.tls_hosts import TlsHost
from cloudless.errors import Conflict
from tests.unit.core.backups.recovery.recovered_state_fixtures import count_new_tasks, recover
from tests.unit.core.orchestration.image_volumes_fixtures import deploy


def start_drill(drill=True, **service):
    return recover(deploy(**service), recovering=False, drill=drill)


@pytest.mark.parametrize("drill", [True, False])
def test_only_a_drill_assigns_tasks_without_outbound_access(drill):
    stage = start_drill(drill)
    stage.plan()
    view = stage.cluster.machine
    (task_id,) = view.tasks_on("n0")
    assert _to_assignment(view, view.tasks[task_id]).spec.container.internal_only is drill


@pytest.mark.parametrize(
    "service",
    [
        {"executor": model.ExecutorKind.PROCESS},
        {"container": model.ContainerSettings(host_network=True)},
        {"security_context": model.SecurityContext(privileged=True)},
        {"security_context": model.SecurityContext(add_capabilities=("NET_ADMIN",))},
        {"volumes": (model.Volume(name="docker", mount_path="/s", host_path="/var/run/docker.sock"),)},
    ],
)
def test_a_workload_that_cannot_be_isolated_does_not_start(service):
    stage = start_drill(**service)
    assert count_new_tasks(stage) == 0
    assert "not started in a drill" in stage.plan().waiting[0]


def test_only_internal_certificates_are_issued():
    view = start_drill().cluster.machine
    assert "drill" in find_order_blocker(view, TlsHost("a.example.com", "shop", "https://ca.example.com"), 0).problem
    assert find_order_blocker(view, TlsHost("a.example.com", "shop", INTERNAL), 0) is None


def test_a_drill_cannot_be_resumed():
    with pytest.raises(Conflict, match="drill"):
        RecoveryHandlers(Mock())._plan_resume(start_drill().cluster.machine)


def test_a_real_recovery_records_when_it_was_resumed():
    view = Mock(cluster=model.ClusterRecord(id="c", automation_paused=True))
    view.entries_of.return_value = {}
    handlers = RecoveryHandlers(Mock(**{"access.clock.wall_ms.return_value": 7}))
    assert handlers._plan_resume(view).change.puts[0].record.resumed_at_ms == 7
