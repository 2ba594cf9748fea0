"""A detected public address must not move an internal site out of its private network."""

from unittest.mock import Mock

import pytest

from cloudless.core.model.node import PUBLIC_ADDRESS_LABEL
from cloudless.core.network.public_dns.node_addresses import DETECTED_ADDRESS_LABEL, collect_addresses


@pytest.mark.parametrize(
    ("private", "label", "expected"),
    [(False, "192.0.2.1", "192.0.2.1"), (True, "192.0.2.1", "10.0.0.1"), (True, "192.0.2.2", "192.0.2.2")],
)
def test_a_private_zone_uses_the_label_only_if_a_user_has_set_it(private, label, expected):
    labels = {PUBLIC_ADDRESS_LABEL: label, DETECTED_ADDRESS_LABEL: "192.0.2.1"}
    node = Mock(info=Mock(address="10.0.0.1:8090"))
    node.spec.labels = labels
    assert collect_addresses([node], Mock(settings=Mock(private=private))) == {expected}
