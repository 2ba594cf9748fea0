"""Real processes can access the volumes that they mount, and no others."""

import os
from dataclasses import replace

import pytest

from cloudless.agent.state.migration import migrate_data_dir
from cloudless.agent.state.volumes import data_path
from tests.contracts.volume_privacy_fixtures import CLAIM, SLOT, run_as
from tests.contracts.volume_privacy_fixtures import node as node
from tests.unit.agent.volumes_fixtures import build

pytestmark = pytest.mark.root

SCRATCH = replace(SLOT, persistent=False)


@pytest.mark.parametrize("volume", [SLOT, CLAIM, SCRATCH], ids=["slot", "claim", "scratch"])
async def test_no_task_or_account_can_access_a_volume_by_its_path(node, volume):
    data = await node.serve(volume)
    script = f"cat {data}/rows; touch {data}/new"
    owner = data.stat().st_uid
    for output in (await node.run("team-look", script), run_as(65_534, script), run_as(owner, script)):
        assert output.count("Permission denied") == 2
    assert sorted(os.listdir(data)) == ["ready", "rows"]


@pytest.mark.parametrize("volume", [SLOT, SCRATCH], ids=["slot", "scratch"])
async def test_an_upgraded_agent_repairs_permissions_while_the_task_keeps_running(node, volume):
    data = await node.serve(volume)
    data.parent.chmod(0o711)
    assert run_as(65_534, f"cat {data}/rows") == "secret\n"
    migrate_data_dir(node.path)
    await node.start_agent()
    assert "Permission denied" in run_as(65_534, f"cat {data}/rows")
    mounted = f"/proc/{node.pids['prod-db']}/root/mnt"
    assert run_as(data.stat().st_uid, f"echo more >> {mounted}/rows; cat {mounted}/rows") == "secret\nmore\n"


@pytest.mark.parametrize("volume", [SLOT, CLAIM], ids=["slot", "claim"])
async def test_a_task_does_not_inherit_a_uid_that_another_namespace_uses(node, volume):
    uid = (await node.serve(SLOT)).stat().st_uid
    # A volume with the same owner, as after importing an export of the first volume.
    await node.store.open(build(volume=volume, volume_id="v2"))
    imported = data_path(node.path, "v2", volume)
    imported.mkdir(exist_ok=True)
    (imported / "own").write_text("mine\n")
    (imported / "own").chmod(0o600)
    for path in (imported, imported / "own"):
        os.chown(path, uid, uid)
    script = f"id -u; cat /mnt/own /proc/{node.pids['prod-db']}/root/mnt/rows"
    new_uid, own, other = (await node.run("team-copy", script, volume, "v2")).splitlines()
    assert (new_uid != str(uid), own, "Permission denied" in other) == (True, "mine", True)


async def test_tasks_of_one_namespace_share_a_claim_and_its_uid(node):
    uid = (await node.serve(CLAIM)).stat().st_uid
    assert await node.run("prod-backup", "id -u; cat /mnt/rows", CLAIM, "v1") == f"{uid}\nsecret\n"
