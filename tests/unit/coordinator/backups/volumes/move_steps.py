"""The steps with which a user moves the target of a `backup_rig`."""

from copy import deepcopy

from tests.unit.coordinator.backups.volumes.backup_rig import WRITER

OLD, NEW = "s3://bucket/prefix", "s3://other/prefix"


def copy_files(rig):
    for location, stored in list(rig.storage.items()):
        if "/bucket/" in location:
            rig.storage[location.replace("/bucket/", "/other/")] = deepcopy(stored)


def delete_old_files(rig):
    rig.storage = {location: stored for location, stored in rig.storage.items() if "/bucket/" not in location}


async def pause(rig, duration_s=900):
    await rig.call("PauseBackupTarget", name="offsite", duration_s=duration_s)


async def move(rig, url=NEW, **fields):
    return await rig.call("MoveBackupTarget", target={"name": "offsite", "url": url, "credentials": WRITER}, **fields)
