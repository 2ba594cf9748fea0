"""Which volumes `compose down` deletes, and which data a deployment would leave behind."""

from dataclasses import replace

import pytest

from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.plan.down import DownSelection, plan_down
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.compose.safeguards.detached_volumes import VolumeInputs, find_stranded_data
from cloudless.core.manifest.warnings import find_moved_mounts
from tests.unit.core.compose.plan.states import desire, observe

FACTS = DeploymentFacts(volumes=frozenset({"data", "imported"}))


@pytest.mark.parametrize(
    ("selection", "deleted", "kept"),
    [
        (DownSelection(), [], ["data"]),
        (DownSelection(volumes=True), ["data"], []),
        (DownSelection(volumes=True, services=["web"]), [], []),
    ],
)
def test_down_deletes_only_unused_volumes_that_the_project_has_mounted(tmp_path, selection, deleted, kept):
    desired = desire(tmp_path)
    plan = plan_down(observe(desired), ProjectRecord(), desired.project, FACTS, selection)
    assert (plan.deletions, plan.kept_volumes, plan.protected_volumes) == (deleted, kept, ["imported"])


def test_down_skips_an_orphan_and_its_volume(tmp_path):
    observed, project = observe(desire(tmp_path)), desire(tmp_path, {"report": {}}).project
    plan = plan_down(observed, ProjectRecord(), project, FACTS, DownSelection(volumes=True))
    assert ([workload.record.name for workload in plan.removals], plan.deletions) == (["report"], [])
    assert plan.skipped_services == ["db", "migrate", "api", "web"]


def test_removing_a_mount_strands_its_data_only_if_the_image_declares_the_path(tmp_path):
    observed, desired = observe(desire(tmp_path)), desire(tmp_path, {"db": {}})
    inputs = VolumeInputs(desired=desired, observed=observed, record=ProjectRecord(), volumes=["data"], claims={})
    assert find_stranded_data(inputs) == []
    (stranded,) = find_stranded_data(replace(inputs, find_image_paths=lambda image: ["/data"]))
    assert stranded.volumes == (("shop", "data"),)
    assert stranded.problem.startswith("service db would start without the existing data at /data")


def test_a_converted_volume_may_move_to_the_path_of_its_new_image(tmp_path):
    observed = observe(desire(tmp_path, {"db": {"volumes": ["data:/pg/data"]}}))
    desired = desire(tmp_path, {"db": {"volumes": ["data:/pg"]}})
    inputs = VolumeInputs(desired=desired, observed=observed, record=ProjectRecord(), volumes=["data"], claims={})
    inputs = replace(inputs, list_reported_paths=lambda workload: ["/pg/data"])
    assert [len(find_stranded_data(inputs, [name])) for name in ("other", "data")] == [1, 0]
    after, before = (project.services["db"].record.spec.volumes for project in (observe(desired), observed))
    assert [warning.code for warning in find_moved_mounts(after, before)] == ["mount-moved/data"]
