"""Decide whether the store has enough free space to accept writes from users.

The last tenth of the quota is reserved for essential writes: leases, elections, task reports, and the deletions that
free space. At the quota, etcd rejects every put and every lease grant, so a coordinator that loses its lease cannot
become leader. etcd releases before 3.5.33, 3.6.14 and 3.7.1 can even exceed the quota, because they do not count puts
in nested transactions, which group commit uses.
"""

from __future__ import annotations

from cloudless.core.unit_formatting import size

USERS_SHARE = 0.9
FREE_SPACE_HINT = (
    "delete workloads, or raise CLOUDLESS_ETCD_QUOTA_MB on all coordinators and restart them one at a time"
)
DOCTOR_HINT = "run `cloudless cluster doctor` to see how to fix this"


def find_shortage(in_use_bytes: int, quota_bytes: int, nospace: bool) -> str:
    """Return the reason why user writes must be rejected, or "" if there is enough space.

    `quota_bytes` is 0 if the quota is unknown.
    """
    if nospace:
        return "the cluster store is full (etcd alarm NOSPACE)"
    if quota_bytes and in_use_bytes >= USERS_SHARE * quota_bytes:
        return (
            f"the cluster store uses {size(in_use_bytes)} of its {size(quota_bytes)} quota, and the remaining space "
            "is reserved for writes by cloudless itself"
        )
    return ""
