"""A coordinator without a quorum retries its reads for days, and must not accumulate their errors."""

import gc
import weakref

from cloudless.coordinator.state.cluster_state_replica import _CoalescedRead
from cloudless.errors import Unavailable
from tests.harness.virtual_time import virtually


class StoreWithoutQuorum:
    async def current_revision(self, *, timeout_s):
        raise Unavailable("etcd has no leader")


@virtually
async def test_only_the_last_failed_read_stays_in_memory():
    reader, errors = _CoalescedRead(StoreWithoutQuorum(), 1.0), weakref.WeakSet()
    for _ in range(20):
        try:
            await reader.read(1.0)
        except Unavailable as error:
            errors.add(error)
    gc.collect()
    assert len(errors) == 1
