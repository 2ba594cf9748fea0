"""The advice for a host whose coordinator is down while its node still appears reachable."""

import pytest

from cloudless.core.model import FailoverMode
from cloudless.core.monitoring.problems.node_contents import ContentsIndex
from tests.unit.core.protection.project import Project


@pytest.mark.parametrize(("mode", "action_count"), [(FailoverMode.AUTO, 0), (FailoverMode.MANUAL, 2)])
def test_only_a_volume_without_automatic_failover_needs_the_user(mode, action_count):
    project = Project().add_database().back_up()
    project.protect(mode)
    contents = ContentsIndex(project.machine, lambda _: True).get("h1")
    advice = contents.describe_recovery("h1")
    assert len(list(contents.list_recovery_actions())) == action_count
    assert ("backup restore" in advice, "automatic failover" in advice) == (bool(action_count), not action_count)
