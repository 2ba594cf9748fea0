"""Plan and apply warn about a schedule only if it moves to another time zone."""

import json

from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.privileges_fixtures import serving
from tests.unit.coordinator.api.warnings_fixtures import apply


def write_job(zone):
    spec = {
        "command": ["run"],
        "env": {"TZ": zone},
        "restartPolicy": {"policy": "NEVER"},
        "schedule": {"cron": "0 9 * * *"},
    }
    return json.dumps({"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "job"}, "spec": spec})


@virtually
async def test_a_schedule_that_follows_its_variable_moves_only_with_it():
    async with serving("0.15") as made:
        assert await apply(made, write_job("Asia/Tokyo")) == []
        assert await apply(made, write_job("Asia/Tokyo")) == []
        (warning,) = await apply(made, write_job("Europe/Berlin"))
        assert "moves from Asia/Tokyo to Europe/Berlin" in warning
