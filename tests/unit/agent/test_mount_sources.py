"""The warnings and the flags that accompany a task's mounts."""

from dataclasses import replace

from cloudless.agent.tasks.mount_sources import TaskMounts
from cloudless.coordinator.agents.assignments import _to_assignment
from tests.unit.core.backups.restores.restores import DATA
from tests.unit.core.volumes.replica_hostnames_fixtures import ContainerStage


def test_a_skipped_copy_does_not_hide_a_folder_warning(tmp_path):
    mounts = TaskMounts(tmp_path, None)
    mounts.warnings["t1"] = "a file was kept"
    mounts.add_warning("t1", "an earlier copy was skipped")
    mounts.add_warning("t1", "the copy was skipped")
    report = mounts.annotate(replace(ContainerStage.deploy().only().observed, task_id="t1", message=""))
    assert report.message == "the copy was skipped; a file was kept"


def test_the_assignment_enables_the_optional_keys_of_the_sync_state_for_a_0_14_agent():
    stage = ContainerStage.deploy()
    task = stage.only()
    spec = replace(task.desired.spec, volumes=(replace(DATA, folder="data"),))
    assignment = _to_assignment(stage.view, task._replace(desired=replace(task.desired, spec=spec)))
    assert (assignment.marks_generated_files, assignment.marks_preexisting_changes) == (True, True)
