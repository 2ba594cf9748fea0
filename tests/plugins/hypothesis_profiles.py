"""Make Hypothesis generate the same examples in every run.

`--hypothesis-profile=explore` generates new examples instead, and replays earlier failures first.
"""

from __future__ import annotations

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

settings.register_profile("explore", deadline=None, derandomize=False, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("seeded", settings.get_profile("explore"), derandomize=True, database=None)
settings.load_profile("seeded")


@pytest.hookimpl(trylast=True)
def pytest_configure() -> None:
    """Keep the literals of imported modules out of the seeded examples.

    Hypothesis mixes those literals into its examples. The examples would then depend on the tests that the same worker
    ran earlier, despite the seed. Hypothesis has no setting for this.
    """
    if settings().derandomize:
        providers._get_local_constants = providers.Constants
