"""The start of a task updates the rules without a host scan."""

from dataclasses import replace
from unittest import mock

from cloudless.adapters.nftables.host_change_journal import Footprint, read_footprint
from cloudless.agent.network.kernel import rule_writer
from cloudless.agent.network.kernel.host_network_scan import HostScan
from cloudless.core.network.kernel.host_network import Host, Link
from cloudless.core.network.service_map import ServiceMap

SERVICES = ServiceMap(service_range="10.218.0.0/16", name_server="10.218.0.2")


def test_a_new_container_is_saved_and_gets_hairpin_mode_without_a_scan(tmp_path, monkeypatch):
    for name in ("KernelTable", "network_interfaces", "iptables", "docker_rules", "list_movable_flows", "delete_flows"):
        monkeypatch.setattr(rule_writer, name, mock.MagicMock())
    host = Host(node_id="a", bridges=(Link(name="br0", addresses=("10.219.0.1/24",)),), filters_bridges=True)
    scan = mock.Mock(return_value=HostScan(host=host, own_routes={}))
    monkeypatch.setattr(rule_writer, "scan_host", scan)
    rule_writer.network_interfaces.list_links.return_value = [Link(name="veth1", bridge="br0")]
    writer = rule_writer.RuleWriter(mock.Mock(data_dir=tmp_path, advertise_address="10.0.0.1:8090"), ())
    idle = Footprint(boot_id="boot", bridges=("br0",))
    starting = replace(idle, chosen={"t1/1": {"http": 20001}}, reserved={"t1/1": "10.219.0.2"})
    started = replace(starting, containers={"t1/1": ("10.219.0.2",)})

    for footprint in (idle, starting, started, started):
        writer.write(SERVICES, (), (), footprint, rescan=False)
        assert read_footprint(tmp_path, "boot") == footprint

    assert scan.call_count == 1
    rule_writer.network_interfaces.allow_hairpin.assert_called_once_with("veth1")
    writer.write(SERVICES, (), (), replace(started, bridges=("br0", "br1")), rescan=False)
    assert scan.call_count == 2
