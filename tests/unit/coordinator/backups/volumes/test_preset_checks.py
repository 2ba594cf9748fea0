"""A preset that provably cannot work is never selected, and one that cannot be tested causes a warning."""

from dataclasses import replace

import pytest

from cloudless.errors import Conflict, FreezeTimeout
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.backups.volumes.method_rig import DATABASE, FILES, get_policy, method_rig

MARIADB = replace(DATABASE, database="MariaDB")
OBSTACLE = "cannot dump tables without transactions consistently: wiki.searchindex"


@virtually
async def test_a_preset_that_cannot_work_is_refused(tmp_path):
    async with method_rig(tmp_path, MARIADB) as rig:
        rig.preset_result = {"obstacle": OBSTACLE}
        with pytest.raises(Conflict, match=OBSTACLE) as refusal:
            await rig.enable(method="mysql")
        assert "--method mysql" not in refusal.value.hint
        assert not get_policy(rig).enabled


@virtually
async def test_a_large_database_does_not_get_a_preset_that_cannot_work(tmp_path):
    async with method_rig(tmp_path, MARIADB) as rig:
        rig.preset_result = {"obstacle": OBSTACLE}
        (warning,) = (await rig.enable("")).warnings
        assert (get_policy(rig).method, "--method snapshot" in warning) == ("", True)


@pytest.mark.parametrize("fields", [{"method": "mysql"}, {}])
@virtually
async def test_a_stopped_service_gets_its_preset_and_a_warning(tmp_path, fields):
    async with method_rig(tmp_path, MARIADB) as rig:
        rig.preset_result = {"error": "no running container mounts volume data"}
        (warning,) = (await rig.enable(**fields)).warnings
        assert (get_policy(rig).method, "could not be tested" in warning) == ("mysql", True)


@virtually
async def test_the_leader_does_not_switch_to_a_preset_that_cannot_work(tmp_path):
    async with method_rig(tmp_path, FILES) as rig:
        await rig.enable()
        rig.profiles["default-data"] = MARIADB
        rig.preset_result = {"obstacle": OBSTACLE}
        rig.faults["freeze"] = FreezeTimeout("too slow")
        await rig.settle()
        assert get_policy(rig).method == ""
