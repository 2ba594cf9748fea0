"""Compare the data of etcd members."""

from typing import NamedTuple

from cloudless.adapters.etcd.admin_client import EtcdAdmin

TIMEOUT_S = 120.0


class HashKv(NamedTuple):
    """The hashes of two members are comparable only if their `compact_revision` is equal."""

    hash: int
    compact_revision: int


async def hash_kv(admin: EtcdAdmin, revision: int) -> HashKv:
    """Hash a member's keys up to `revision`. `maintenance/hash` would differ between healthy members."""
    response = await admin._call("maintenance/hashkv", {"revision": str(revision)}, read_timeout_s=TIMEOUT_S)
    return HashKv(int(response.get("hash", 0)), int(response.get("compact_revision", 0)))
