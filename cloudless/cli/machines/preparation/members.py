"""Add the existing hosts of a cluster to a plan, so that their firewalls can admit the new hosts."""

from __future__ import annotations

from cloudless.cli.machines.cluster_hosts import ClusterHost, ClusterHosts
from cloudless.cli.machines.membership import Membership
from cloudless.cli.machines.preparation.plan import HostPlan, Plan
from cloudless.cli.machines.remote_install import AGENT, COORDINATOR
from cloudless.core.cluster.seeds.addresses import split_address
from cloudless.errors import CloudlessError

_REPAIR = "Later, run `cloudless node add --prepare` for that host"


def add_members(plan: Plan, cluster: ClusterHosts, membership: Membership, replaced: str = "") -> None:
    """Connect to all hosts but `replaced`. An unreachable host causes only a warning, because it may need no rule."""
    joining = {host.name: host for host in plan.hosts}
    for member in cluster.hosts.values():
        advertised = _read_advertised(member, membership)
        if known := next((joining[name] for name in member.ids.values() if name in joining), None):
            if known.installed_roles and member.name != replaced:
                known.advertised, known.address = advertised, member.address
        elif member.address and member.name != replaced:
            host = HostPlan(name=member.name, address=member.address, advertised=advertised)
            host.is_down = all(name in membership.list_dead(role) for role, name in member.ids.items())
            plan.hosts.append(host)
            if reason := "the host is down" if host.is_down else _connect(host, cluster, member):
                plan.warnings.append(f"the firewall of {host.name} is not updated: {reason}. {_REPAIR}")


def _connect(host: HostPlan, cluster: ClusterHosts, member: ClusterHost) -> str:
    try:
        host.machine = cluster.connect(member)
    except CloudlessError as error:
        return str(error)
    return ""


def _read_advertised(host: ClusterHost, membership: Membership) -> dict[str, dict[str, str]]:
    settings = {AGENT: {"CLOUDLESS_AGENT_ADDR": host.node.info.address}} if host.node else {}
    if host.member:
        listeners = {"BIND_ADDR": membership.coordinators, "ENROL_ADDR": membership.enrollment_addresses}
        settings[COORDINATOR] = {
            f"CLOUDLESS_{name}": address
            for name, addresses in listeners.items()
            for address in addresses
            if split_address(address)[0] == host.address
        } | {"CLOUDLESS_RAFT_ADDR": next(iter(host.member.peer_urls), "").partition("://")[2]}
    return settings
