"""A container inherits files only from a container that used the same protected directories."""

from dataclasses import replace

import pytest

from cloudless.core.model import TaskDesired, TaskSpec, TaskState
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.tasks.writable_layer_reuse import list_predecessors

OLD = TaskDesired(
    id="old",
    namespace="shop",
    workload="db",
    workload_uid="uid",
    task_generation=1,
    slot=0,
    node_id="h1",
    spec=TaskSpec(),
    volume_ids={"data": "original"},
    keeps_image_volumes=True,
)


@pytest.mark.parametrize(("volume_id", "expected"), [("original", ("new", "old")), ("promoted", ("new",))])
def test_a_task_that_returns_to_a_node_does_not_inherit_outdated_files(volume_id, expected):
    new = replace(OLD, id="new", created_at_ms=9, volume_ids={"data": volume_id}, protected_volume_ids=(volume_id,))
    stopped = LocalTask(desired=OLD, state=TaskState.STOPPED, started_at_ms=1)
    assert list_predecessors(new, {"old": stopped}) == expected
