"""A backup rig whose volume has a given profile."""

from contextlib import asynccontextmanager
from dataclasses import replace

from cloudless.core.backups.volumes.catalog import resolve_policy
from cloudless.core.model import VolumeProfile
from cloudless.core.volumes.volume_lookup import find_volume
from tests.unit.coordinator.backups.volumes.backup_rig import backup_rig

GB = 10**9
FILES = VolumeProfile(method="freeze", disk_bytes=10 * GB, file_count=900, staging_bytes=99 * GB, pool_bytes=95 * GB)
DATABASE = replace(FILES, database="PostgreSQL", database_bytes=10 * GB)
NO_ROOM = {"staging_bytes": GB, "pool_bytes": 0}


@asynccontextmanager
async def method_rig(directory, profile):
    async with backup_rig(directory) as rig:
        await rig.add_target()
        rig.profiles = {"default-data": profile} if profile else {}
        yield rig


def get_policy(rig):
    return resolve_policy(rig.view, "default", "data")


def get_volume(rig, name="data"):
    return find_volume(rig.view, "default", name).record
