"""A replica keeps its host name, which follows its data."""

from dataclasses import replace
from unittest.mock import patch

import pytest

from cloudless.core import keys
from cloudless.core.backups.restores.undo_requests import decide_undo
from cloudless.core.backups.volume_clones import CloneOrder, plan_clones
from cloudless.core.backups.volumes.snapshot_list import merge_listing
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot, SnapshotTags, format_tags
from cloudless.core.model import ContainerSettings, TaskState, Volume
from cloudless.core.network.map.service_map_entry_builder import derive_service, list_affected_keys
from cloudless.core.tasks.hostnames import (
    INFERRED_HOSTNAME_ANNOTATION,
    INITIAL_HOSTNAMES_ANNOTATION,
    choose_container_hostname,
)
from cloudless.core.tasks.state_machine_types import LocalTask
from tests.unit.core.backups.restores.restores import DATA, NAME
from tests.unit.core.volumes.replica_hostnames_fixtures import ContainerStage


def test_replicas_with_volumes_keep_distinct_names_through_a_release():
    stage = ContainerStage.deploy(replicas=2)
    first, second = stage.names()
    stage.update()
    assert stage.names() == [first, second]
    assert first != second


def test_a_running_container_without_a_recorded_name_gets_one_and_does_not_restart():
    with patch("cloudless.core.orchestration.volumes.replica_hostnames._is_managed", return_value=False):
        stage = ContainerStage.deploy()
    task = stage.only()
    assert (task.desired.hostname, stage.volume().hostnames) == ("", {})
    stage.go_on()
    assert (stage.only(), stage.volume().hostnames) == (task, {"web/0": task.id})
    stage.update()
    assert stage.names() == [task.id]


def test_a_replica_without_data_keeps_its_name_only_until_a_release():
    stage = ContainerStage.deploy(volumes=())
    names = stage.names()
    stage.scale(0)
    stage.scale(1)
    assert stage.names() == names
    stage.update()
    assert stage.names() == [stage.only().id]


def test_the_replacement_of_a_task_that_may_still_run_gets_another_name():
    stage = ContainerStage.deploy(volumes=())
    lost = stage.only()
    stage.silence(lost.desired.node_id)
    stage.plan()
    assert [task.desired.hostname for task in stage.tasks() if task.id != lost.id] == [""]


@pytest.mark.parametrize(
    ("state", "is_kept"), [(TaskState.RUNNING, False), (TaskState.STOPPING, False), (TaskState.STOPPED, True)]
)
def test_the_agent_uses_a_name_only_after_its_previous_container_has_stopped(state, is_kept):
    desired = ContainerStage.deploy().only().desired
    old = LocalTask(desired=desired, state=state, hostname=desired.hostname)
    new = LocalTask(desired=replace(desired, id="new"), state=TaskState.STARTING)
    assert choose_container_hostname(new, [old, new]) == (desired.hostname if is_kept else "")


@pytest.mark.parametrize(("inferred", "expected"), [("", "broker"), ("broker", "0ld")])
def test_only_an_explicit_name_wins_over_the_name_of_a_container_that_was_taken_over(inferred, expected):
    annotations = {INITIAL_HOSTNAMES_ANNOTATION: "0ld", INFERRED_HOSTNAME_ANNOTATION: inferred}
    stage = ContainerStage.deploy(annotations=annotations, container=ContainerSettings(hostname="broker"))
    assert stage.names() == [expected]


def test_a_container_with_the_docker_socket_is_named_by_docker():
    socket = Volume(name="socket", mount_path="/run/docker.sock", host_path="/var/run/docker.sock")
    stage = ContainerStage.deploy(volumes=(DATA, socket))
    assert (stage.only().desired.hostname, stage.volume().hostnames) == ("", {})


@pytest.mark.parametrize("recorded", [{"web/0": "earlier"}, {}], ids=["named", "backup-of-0.12"])
def test_a_restore_uses_the_name_in_the_backup_and_an_undo_reverts_it(recorded):
    stage = ContainerStage.deploy(annotations={INITIAL_HOSTNAMES_ANNOTATION: "current"})
    stage.back_up(recorded)
    stage.request()
    stage.finish()
    assert stage.names() == [recorded.get("web/0", "current")]
    stage.store(decide_undo(stage.view, "default", NAME).change)
    stage.finish()
    assert stage.names() == ["current"]


def test_a_clone_gets_the_name_of_its_source():
    stage = ContainerStage.deploy()
    stage.back_up({})
    order = CloneOrder(id="o", source_namespace="default", namespace="pr", names={NAME: NAME}, free_bytes={}, now_ms=1)
    (put,) = plan_clones(stage.view, order).puts
    assert put.record.restore.source.hostnames == {"web/0": stage.names()[0]}


def test_a_backup_that_is_found_in_the_target_has_its_valid_names():
    tags = SnapshotTags(volume_name=NAME, run_id="r", method="freeze", captured_at_ms=1, hostnames={"web/0": "a1"})
    listed = ResticSnapshot(id="s", time_ms=1, tags=(*format_tags(tags), "hostname:web/1=not valid"))
    assert [found.hostnames for found in merge_listing((), [listed], 2)] == [{"web/0": "a1"}]


def test_other_containers_can_resolve_a_recorded_name():
    stage = ContainerStage.deploy()
    entry = derive_service(stage.view, "default", "web")
    assert list(entry.service.names.containers) == stage.names()
    assert list_affected_keys(stage.view, keys.volume("default", NAME)) == (entry.key,)


def test_the_names_of_removed_services_make_room_for_a_running_replica():
    stage = ContainerStage.deploy()
    volume = replace(stage.volume(), hostnames={f"removed/{slot}": f"old{slot}" for slot in range(16)})
    stage.cluster.put(keys.volume(volume.namespace, volume.name), volume)
    stage.go_on()
    recorded = stage.volume().hostnames
    assert ([recorded["web/0"]], len(recorded)) == (stage.names(), 16)


def test_a_full_list_keeps_the_names_of_stopped_replicas():
    stage = ContainerStage.deploy()
    stopped = {f"web/{slot}": f"old{slot}" for slot in range(1, 16)}
    volume = replace(stage.volume(), hostnames={**stopped, "worker/0": "deleted"})
    stage.cluster.put(keys.volume(volume.namespace, volume.name), volume)
    stage.go_on()
    assert stage.volume().hostnames == {**stopped, "web/0": stage.names()[0]}
