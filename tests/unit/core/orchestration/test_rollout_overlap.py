"""With `rollout.overlapVolumes`, a new task starts before the old task stops, unless that is unsafe or impossible."""

from dataclasses import replace

import pytest

from cloudless.core.model import Port, Rollout, TaskState, Volume
from cloudless.core.volumes.multi_writer_warnings import find_writer_warnings
from tests.unit.core.orchestration.claims_fixtures import claim
from tests.unit.core.orchestration.placement_groups_fixtures import Groups
from tests.unit.core.orchestration.volumes_fixtures import DATA

OVERLAP = Rollout(overlap_volumes=True)
HOST_PATH = Volume(name="uploads", mount_path="/uploads", host_path="/srv/uploads")


def start_update(volume=DATA, rollout=OVERLAP, **spec):
    """Return a project whose workload has just been updated, and one of its old tasks."""
    project = Groups()
    project.add("web", volume, group="", rollout=rollout, **spec)
    project.go_on()
    old = project.active()[0]
    project.update("web", command=("run", "v2"))
    project.plan()
    return project, old


@pytest.mark.parametrize("volume", [DATA, claim("uploads"), HOST_PATH])
def test_the_old_task_runs_until_the_new_task_is_ready(volume):
    project, old = start_update(volume)
    (new,) = (task for task in project.active() if task.id != old.id)
    assert project.task_ids() == {old.id, new.id}
    assert (new.desired.overlapped_task_id, new.desired.volume_ids) == (old.id, old.desired.volume_ids)
    project.go_on()
    assert project.task_ids() == {new.id}


def test_a_new_version_that_fails_leaves_all_replicas_running():
    project, _ = start_update(claim("uploads"), replicas=2)
    (new,) = (task for task in project.active() if task.desired.overlapped_task_id)
    project.cluster.report(new.id, TaskState.BACKOFF, message="exited with code 1")
    project.plan()
    assert [task.desired.spec.command[1] for task in project.active()].count("v1") == 2


def test_the_old_task_stops_first_if_the_agent_finds_a_database():
    project, old = start_update(claim("data"))
    (new,) = (task for task in project.active() if task.id != old.id)
    message = f"waiting for task {old.id} to stop because it is using the PostgreSQL data in /data"
    project.cluster.report(new.id, TaskState.BACKOFF, message=message, reason_code=f"waiting-for-writer/{old.id}")
    project.plan()
    assert project.task_ids() == {new.id}


@pytest.mark.parametrize("options", [{"rollout": Rollout()}, {"ports": (Port(name="http", host_port=8000),)}])
def test_the_old_task_stops_first_without_the_field_or_a_free_port(options):
    project, old = start_update(**options)
    assert not project.active()
    project.go_on()
    assert project.only().id != old.id
    assert not project.only().desired.overlapped_task_id


def test_a_warning_names_the_mounts_when_the_overlap_is_enabled():
    project, _ = start_update(claim("uploads"))
    view = project.cluster.machine
    record = view.workloads["default", "web"].record
    before = replace(record, spec=replace(record.spec, rollout=Rollout()))
    (warning,) = find_writer_warnings(view, [(before, record)])["default", "web"]
    assert "/uploads will briefly have more than one writer" in warning
    assert not find_writer_warnings(view, [(record, record)])
