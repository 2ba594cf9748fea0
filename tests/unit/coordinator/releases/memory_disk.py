"""The disk of one node without a pool. The content of a directory is the list of its writes."""

from dataclasses import replace

from cloudless.errors import Conflict, InsufficientDiskSpace, NotFound
from tests.unit.coordinator.leading import CLOCK


class MemoryDisk:
    """Implements the part of `StandbyStorage` that copies need. `large` names the volumes that may be omitted."""

    def __init__(self):
        self.directories = {}
        self.contents = {}
        self.copies = {}
        self.large = set()
        self.size_bytes = 1000
        self.copy_s = 0.2
        self.free_copies = 1000
        self.base_ids = []

    async def copy(self, disk, orders, *, dry_run=False):
        await CLOCK.sleep(self.copy_s)
        self.free_copies -= not dry_run
        if self.free_copies < 0:
            raise InsufficientDiskSpace("the disk is full")
        results = []
        for order in orders:
            volume_id = order.snapshot.volume_id
            is_omitted = (
                order.may_omit and volume_id in self.directories and self.directories[volume_id].name in self.large
            )
            results.append(replace(order.snapshot, is_omitted=is_omitted, size_bytes=self.size_bytes))
            if not dry_run:
                self.base_ids.append(order.base_id)
                self.copies.pop((volume_id, order.base_id), None)
                self.copies[volume_id, order.snapshot.id] = results[-1], list(self.contents.get(volume_id, ()))
        return results

    async def capture(self, disk, snapshots, *, final=False):
        raise Conflict("no pool")

    async def clone(self, disk, volume_id, snapshot_id, directory):
        await CLOCK.sleep(self.copy_s)
        if directory.id in self.directories:
            return
        if (volume_id, snapshot_id) not in self.copies:
            raise NotFound("the copy does not exist")
        self.contents[directory.id] = self.copies.pop((volume_id, snapshot_id))[1]
        self.directories[directory.id] = directory

    async def list_snapshots(self, disk, compared_ids=()):
        return [
            replace(copy, is_current=copy.volume_id in compared_ids and content == self.contents.get(copy.volume_id))
            for copy, content in self.copies.values()
        ]

    async def delete_snapshots(self, disk, snapshot_ids):
        for volume_id, ids in snapshot_ids.items():
            for snapshot_id in ids:
                self.copies.pop((volume_id, snapshot_id), None)
