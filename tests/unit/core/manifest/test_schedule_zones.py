"""A schedule without a time zone follows the variable TZ from its next deployment on."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from cloudless.coordinator.api.volumes.data_loss_warnings import find_spec_warnings
from cloudless.core.manifest.document import parse_manifest
from cloudless.core.manifest.schedule_zones import complete_time_zone, follow_time_zone
from cloudless.core.manifest_completion import complete_manifest
from cloudless.core.model import Volume
from cloudless.core.orchestration.runs.due_times import plan_due_runs
from cloudless.core.orchestration.runs.status import read_history
from cloudless.core.text.schedules import describe_next_run
from cloudless.core.validation_errors import ValidationErrors
from cloudless.errors import InvalidSpec
from tests.unit.core.orchestration.image_volumes_fixtures import deploy

LOS_ANGELES = "America/Los_Angeles"


def parse_job(zone, **schedule):
    spec = {
        "image": "busybox",
        "env": {"TZ": zone},
        "restartPolicy": {"policy": "NEVER"},
        "schedule": {"cron": "0 9 * * *", **schedule},
    }
    return parse_manifest({"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "web"}, "spec": spec})


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (LOS_ANGELES, LOS_ANGELES),
        (":Europe/Berlin", "Europe/Berlin"),
        ("/usr/share/zoneinfo/Asia/Tokyo", "Asia/Tokyo"),
        ("CET-1CEST", "Europe/Brussels"),
        ("CET-1CEST,M3.5.0,M10.5.0/3", "Europe/Brussels"),
        ("JST-9", "Etc/GMT-9"),
        ("UTC+3", "Etc/GMT+3"),
        ("", ""),
        ("UTC0", ""),
        ("Etc/UTC", ""),
        (":/etc/localtime", ""),
    ],
)
def test_the_zone_of_a_value(value, expected):
    assert complete_time_zone(parse_job(value).spec, None).schedule.time_zone == expected


def test_an_explicit_zone_takes_precedence():
    assert complete_time_zone(parse_job(LOS_ANGELES, timeZone="UTC").spec, None).schedule.time_zone == "UTC"


@pytest.mark.parametrize("value", ["Europe/Berln", "CET-1CEST,M4.1.0,M9.1.0", ":/etc/localtime"])
def test_an_unknown_zone_is_rejected_unless_it_is_deployed(value):
    host_zone = Volume(name="zone", mount_path="/etc/localtime", host_path="/etc/localtime")
    spec = replace(parse_job(value).spec, volumes=(host_zone,))
    with pytest.raises(InvalidSpec, match="set TZ or `timeZone` to an IANA name"):
        complete_time_zone(spec, None)
    assert complete_time_zone(spec, spec) == spec


@pytest.mark.parametrize("redacts", [False, True])
def test_a_stored_schedule_shifts_only_in_a_deployment_whose_plan_shows_it(redacts):
    manifest = parse_job(LOS_ANGELES)
    fields = {name: getattr(manifest.spec, name) for name in ("env", "schedule", "restart_policy")}
    stage = deploy("0.15", **fields)
    view = stage.cluster.machine
    stage.cluster.commit([plan_due_runs(view, view.workloads["default", "web"], stage.now_ms)])
    assert read_history(view, stage.record).schedule == "0 9 * * * UTC"

    spec = complete_manifest(view, manifest, ValidationErrors(), redacts=redacts).manifest.spec
    assert spec.schedule.time_zone == LOS_ANGELES
    (warning,) = find_spec_warnings(view, stage.record, spec, ["schedule.timeZone"])
    assert f"moves from UTC to {LOS_ANGELES}" in warning


@pytest.mark.parametrize(("stored", "expected"), [(LOS_ANGELES, "Asia/Tokyo"), ("Europe/Berlin", "Europe/Berlin")])
def test_an_edit_of_the_variable_moves_only_a_schedule_that_follows_it(stored, expected):
    existing = parse_job(LOS_ANGELES, timeZone=stored).spec
    assert follow_time_zone(replace(existing, env={"TZ": "Asia/Tokyo"}), existing).schedule.time_zone == expected


@pytest.mark.parametrize(("zone", "expected"), [(LOS_ANGELES, f"05 09:00 {LOS_ANGELES}"), ("", "06 09:00 UTC")])
def test_the_next_run_is_shown_with_its_zone(zone, expected):
    now_ms = int(datetime(2027, 1, 5, 12, tzinfo=UTC).timestamp() * 1000)
    assert describe_next_run("0 9 * * *", zone, now_ms) == f"the next run is at 2027-01-{expected}"
