"""Validation of shared networks, static addresses and restricted network access."""

import pytest

from cloudless.core.scheduling.required_features import needed_features
from tests.unit.core.manifest.samples import read

MEMBER = {"image": "i", "discoverPorts": True, "networks": ["back"]}


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"sharedNetworks": ["a/b/c"]}, "sharedNetworks[0]: must be a name"),
        ({"sharedNetworks": ["/proxy"]}, "sharedNetworks[0]: must be a name"),
        ({"staticAddresses": {"back": "127.0.0.11"}}, "staticAddresses.back: must be a unicast IPv4 address"),
        ({"staticAddresses": {"back": "10.0.0.0/8"}}, "staticAddresses.back: must be a unicast IPv4 address"),
        ({"staticAddresses": {"front": "10.0.0.5"}}, "staticAddresses.front: the workload is not in this network"),
        ({"staticAddresses": {"back": "10.0.0.5"}, "discoverPorts": False}, "requires `spec.ports` or"),
        ({"internalOnly": True, "hostNetwork": True, "discoverPorts": False}, "internalOnly: this field is not"),
        ({"noNetwork": True}, "discoverPorts: this field is not allowed with `noNetwork`"),
    ],
)
def test_invalid_network_settings_are_rejected(fields, problem):
    _, problems = read(MEMBER | fields)
    assert problem in str(problems)


def test_an_internal_container_needs_an_agent_with_nftables_rules():
    spec, problems = read(MEMBER | {"internalOnly": True})
    assert not problems
    assert needed_features(spec) == ("block-egress",)
