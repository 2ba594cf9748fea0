"""Full copies of volumes use reserved ports, which tasks do not get."""

from unittest.mock import Mock

import pytest

from cloudless.adapters.pki import bulk_socket
from cloudless.agent.config import AgentLimits
from cloudless.agent.tasks import port_allocator
from cloudless.core.model import Port
from cloudless.core.network.port_ranges import TASK_PORTS, TRANSFER_PORTS


def test_a_transfer_skips_ports_that_are_in_use(monkeypatch):
    with bulk_socket.listen("127.0.0.1") as first:
        used = first.getsockname()[1]
        monkeypatch.setattr("random.sample", Mock(side_effect=[[used, *TRANSFER_PORTS], [used]]))
        with bulk_socket.listen("127.0.0.1") as second:
            assert second.getsockname()[1] in set(TASK_PORTS) - {used}
        with pytest.raises(OSError, match="all in use"):
            bulk_socket.listen("127.0.0.1")


def test_a_task_gets_no_transfer_port(monkeypatch):
    monkeypatch.setattr("random.randint", Mock(side_effect=[TRANSFER_PORTS[0], 20000]))
    monkeypatch.setattr(port_allocator, "is_free", lambda *_: True)
    monkeypatch.setattr(port_allocator, "_reserve", lambda *_: True)
    assert port_allocator.resolve_ports([Port(name="http")], {}, (), AgentLimits()) == {"http": 20000}
