"""A CI credential is reported before its expiry stops a pipeline."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import IdentityRecord, Role
from cloudless.core.monitoring.problems.credential_problems import find_expiring_credentials
from tests.harness.builders import TestCluster

DAY_MS = 86_400_000
USED = IdentityRecord(name="shop", role=Role.OPERATOR, expires_at_ms=90 * DAY_MS, last_used_at_ms=1)


@pytest.mark.parametrize(
    ("record", "days"),
    [
        (USED, range(76, 105)),
        (replace(USED, enrolled_at_ms=86 * DAY_MS), range(88, 93)),
        (replace(USED, last_used_at_ms=0), ()),
        (replace(USED, revoked_at_ms=1), ()),
    ],
)
def test_a_credential_in_use_is_reported_around_its_expiry(record, days):
    cluster = TestCluster()
    cluster.put(keys.identity("ci", "shop"), record)
    assert [day for day in range(200) if any(find_expiring_credentials(cluster.machine, day * DAY_MS))] == list(days)
