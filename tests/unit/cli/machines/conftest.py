"""Keep the tests of remote hosts independent of the local SSH configuration and DNS."""

import pytest

from cloudless.cli.machines import public_addresses


@pytest.fixture(autouse=True)
def ssh_addresses(monkeypatch):
    """The IP addresses of each SSH target."""
    addresses = {}
    monkeypatch.setattr(public_addresses, "find_ssh_host", lambda machine: machine.ssh.target)
    monkeypatch.setattr(public_addresses, "resolve_host", lambda name: addresses.get(name, []))
    return addresses
