"""A failed attempt to claim several numbers leaves the free ones available."""

import os

from tests.claims import claim, claim_all
from tests.free_ports import DEV_CLUSTER_PORTS, LOWEST
from tests.integration.dev_cluster_fixtures import OFFSETS, ports_of


def test_a_failed_claim_of_several_numbers_releases_them():
    first = (1 << 40) + 4 * os.getpid()  # No other test uses these numbers.
    assert claim(first + 2)
    assert not claim_all([first, first + 1, first + 2])
    assert claim_all([first, first + 1])
    assert not claim(first)


def test_single_ports_cannot_use_up_the_offsets_of_dev_clusters():
    ports = {port + offset for port in ports_of(0) for offset in range(*OFFSETS)}
    assert [port for port in ports if port >= LOWEST and port not in DEV_CLUSTER_PORTS] == []
