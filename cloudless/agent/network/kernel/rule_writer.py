"""Write the desired network state to the kernel.

The nftables table is written first, followed by the settings that would be unsafe without the table. All calls block,
can raise OSError and must not run concurrently.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from cloudless.adapters.nftables import docker_rules, iptables, network_interfaces
from cloudless.adapters.nftables.conntrack import delete_flows, list_movable_flows
from cloudless.adapters.nftables.host_change_journal import Footprint, write_footprint
from cloudless.adapters.nftables.nft import KernelTable
from cloudless.agent.network.kernel.host_network_scan import HostScan, scan_host
from cloudless.agent.network.kernel.network_mode import advertised_host
from cloudless.core.network.kernel.conntrack import Flow, find_outdated_protocols, find_stale
from cloudless.core.network.kernel.forwarding_rules import Forward, Target, list_published, plan_forwards
from cloudless.core.network.kernel.host_network import Host, Link, find_overlaps, parse_network
from cloudless.core.network.kernel.local_task_ports import TaskPort
from cloudless.core.network.kernel.ruleset import build_table
from cloudless.core.network.network_membership import Member
from cloudless.core.network.service_map import ServiceMap
from cloudless.settings import AgentSettings


class RuleWriter:
    """Writes the nftables table, routes and forwarding settings.

    `own` and `members` are the local task ports and the containers from which the installed table was built.
    """

    def __init__(self, settings: AgentSettings, forwarding: tuple[str, ...]) -> None:
        self.table = KernelTable()
        self.own: Sequence[TaskPort] = ()
        self.members: Sequence[Member] = ()
        self._settings = settings
        self._forwarding = forwarding
        self._scan = HostScan(host=Host(node_id=settings.node_id), own_routes={})
        self._scan_inputs: object = None
        self._containers: set[str] = set()
        self._written: object = None
        self._saved_footprint: Footprint | None = None
        self._forwards: Sequence[Forward] = ()
        self._dns_target = Target("", 0)
        self._outdated: set[str] = set()
        self._unanswered: set[Flow] = set()

    @property
    def host(self) -> Host:
        return self._scan.host

    @property
    def has_stale_connections(self) -> bool:
        return "tcp" in self._outdated

    def write(
        self,
        services: ServiceMap,
        own: Sequence[TaskPort],
        members: Sequence[Member],
        footprint: Footprint,
        *,
        rescan: bool,
    ) -> None:
        """Install the kernel rules for the given service map and local tasks.

        The host is scanned again if `rescan` is set or if anything other than endpoints and local tasks has changed.
        A scan during the start of a task would add to the downtime of an update.
        """
        if not self.table.is_intact():
            self.own = self.members = ()  # if this write fails, no port is considered protected
        footprint = replace(footprint, forwarding=self._forwarding)
        scan_inputs = (
            replace(services, revision=0, services=(), replaced_tasks=()),
            list(list_published(services)),
            replace(footprint, chosen={}, containers={}, reserved={}),
        )
        if rescan := rescan or scan_inputs != self._scan_inputs:
            self._scan_inputs = None
            self._scan = scan_host(self._scan, advertised_host(self._settings), services, footprint)
            self._forwarding = footprint.forwarding = tuple(link.name for link in self.host.forwarding)
        self._put_table(services, own, members)
        if rescan:
            self._put_routes(services)
        if rescan or footprint.containers.keys() - self._containers:
            self._allow_hairpins(self._scan.links if rescan else network_interfaces.list_links())
        self._containers = set(footprint.containers)
        self._save_footprint(footprint)
        if rescan:
            network_interfaces.set_forwarding(self._forwarding, on=True)
        if "udp" in self._outdated:
            delete_flows(self._find_stale("udp"))
            self._outdated.discard("udp")
        if rescan:
            # done last, because a table owned by another program may reject the rules permanently
            iptables.add_accept_rules(self._scan.iptables)
            docker_rules.add_accept_rule(self.table)
            self._scan_inputs = scan_inputs

    def write_fallback(
        self,
        services: ServiceMap,
        own: Sequence[TaskPort],
        members: Sequence[Member],
        footprint: Footprint,
        *,
        rescan: bool,
    ) -> None:
        """Install fallback nftables rules while the agent has no service map. Nothing is installed if a previous
        agent's nftables table still exists.

        That table still routes traffic to services, so this method raises OSError instead of overwriting it.
        """
        if self.table.exists() and not self.table.is_intact():
            raise OSError(
                "this node has lost its saved service routing data and is waiting for a coordinator to resend it"
            )
        self.write(services, own, members, footprint, rescan=rescan)

    def delete_stale_connections(self) -> None:
        """Delete stale conntrack entries. An entry is stale if it belongs to an unanswered TCP connection to a removed
        task. Only connections that were already unanswered in the previous call are deleted.

        A connection that is seen for the first time is kept, because a draining task may be about to accept it.
        """
        stale = set(self._find_stale("tcp"))
        delete_flows(stale & self._unanswered)
        self._unanswered = stale - self._unanswered
        if not self._unanswered:
            self._outdated.discard("tcp")

    def _put_table(self, services: ServiceMap, own: Sequence[TaskPort], members: Sequence[Member]) -> None:
        if self._written == (services, own, members, self.host) and self.table.is_intact():
            return
        forwards = plan_forwards(services, self.host, own)
        names = Target(services.name_server, self.host.names_port)
        if self.table.put(build_table(services, self.host, own, forwards, members)) or names != self._dns_target:
            self._outdated |= {"tcp", "udp"}
        self._outdated |= find_outdated_protocols(self._forwards, forwards)
        self._written = (services, own, members, self.host)
        self._forwards, self._dns_target, self.own, self.members = forwards, names, own, members

    def _put_routes(self, services: ServiceMap) -> None:
        scan, host = self._scan, self.host
        network = str(parse_network(services.service_range))
        is_routed = host.address and network not in find_overlaps(services, host)
        network_interfaces.put_routes(scan.own_routes, {network: host.address} if is_routed else {})

    def _allow_hairpins(self, links: Sequence[Link]) -> None:
        bridges = {bridge.name for bridge in self.host.bridges if self.host.filters_bridges}
        for link in links:
            if link.bridge in bridges and not link.hairpin:
                network_interfaces.allow_hairpin(link.name)

    def _save_footprint(self, footprint: Footprint) -> None:
        """Save the list of network changes that the agent has made to the host. Nothing is written if the list is
        unchanged.

        A write error, such as a full disk, is raised only if forwarding is about to be enabled on another interface.
        Without the record, the next agent would assume that the administrator enabled forwarding and would not restrict
        it.
        """
        try:
            if footprint != self._saved_footprint:
                write_footprint(self._settings.data_dir, footprint)
                self._saved_footprint = footprint
        except OSError:
            if not all(map(network_interfaces.is_forwarding, footprint.forwarding)):
                raise

    def _find_stale(self, protocol: str) -> list[Flow]:
        return find_stale(list_movable_flows(protocol), self._forwards, self.host.addresses, self._dns_target)
