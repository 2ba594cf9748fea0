"""Decide whether a new host can replace a dead host, and what the new host takes over.

The functions in this module change nothing. They raise an error if the replacement would be unsafe.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from cloudless.cli.machines.host_inspection import Host
from cloudless.cli.machines.membership import Membership
from cloudless.cli.machines.remote_host import LOCAL, OPEN, REFUSED
from cloudless.cli.machines.remote_install import AGENT, COORDINATOR
from cloudless.core.artifacts.cpu_architectures import ARCH_LABEL
from cloudless.core.cluster.seeds.addresses import join_address, split_address
from cloudless.core.model.node import KERNEL_ARCH_LABEL
from cloudless.core.model.node_condition import SHUTTING_DOWN
from cloudless.core.orchestration.node_downtime import REBOOT_GRACE_S
from cloudless.core.text.setting_parsers import ENROL_PORT
from cloudless.errors import AlreadyExists, Conflict, NotFound
from cloudless.rpc.v1.cluster_pb2 import Member
from cloudless.rpc.v1.node_pb2 import Node
from cloudless.rpc.v1.volume_pb2 import PersistentVolume

_DETECTED_LABELS = (ARCH_LABEL, KERNEL_ARCH_LABEL, "cloudless.io/os")


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplacementPlan:
    """The replacement of the host `old_name` with the host `new_name`. The names may be equal.

    - `roles` are the services to install, with the coordinator first.
    - `node` and `member` are the node and the etcd member of the old host. Each is None if the old host did not have
      the role, or if the new host has already taken it over.
    - `volumes` are the volumes whose tasks are waiting for the old host.
    """

    old_name: str
    new_name: str
    roles: tuple[str, ...]
    node: Node | None
    member: Member | None
    volumes: tuple[PersistentVolume, ...]

    @property
    def keeps_name(self) -> bool:
        return self.old_name == self.new_name

    def may_be_rebooting(self, now_ms: int) -> bool:
        """Return whether the old node went offline so recently that a reboot may still be in progress."""
        return self.node is not None and now_ms - self.node.status.since_ms < REBOOT_GRACE_S * 1000

    @property
    def agent_settings(self) -> dict[str, str]:
        """The settings of the old agent that affect where tasks are placed."""
        if self.node is None:
            return {}
        info = self.node.info
        labels = (f"{key}={value}" for key, value in sorted(info.labels.items()) if key not in _DETECTED_LABELS)
        settings = {"REGION": info.region, "ZONE": info.zone, "NODE_TYPE": info.type, "LABELS": ",".join(labels)}
        return {name: value for name, value in settings.items() if value}


def plan_replacement(
    cluster: Membership,
    host: Host,
    old_name: str,
    new_name: str,
    extra_roles: tuple[str, ...],
    *,
    was_coordinator: bool,
) -> ReplacementPlan:
    """Plan the replacement of `old_name` with `host`, or the rest of an interrupted replacement.

    `extra_roles` are installed in addition to the roles of the old host. `was_coordinator` means that the old host has
    a coordinator's identity, which outlasts its etcd member. Raises NotFound, AlreadyExists or Conflict.
    """
    resumed_roles = host.replacement[1:] if host.replacement[:1] == (old_name,) else ()
    volumes = tuple(cluster.list_unavailable_volumes(old_name))
    node, member = cluster.nodes.get(old_name), cluster.members.get(old_name)
    voters = sum(not other.learner for other in cluster.members.values())
    is_missed = was_coordinator and (voters < 3 or voters % 2 == 0)
    had_role = {COORDINATOR: member or old_name in cluster.replacements or is_missed, AGENT: node or volumes}
    old_roles = [role for role in (COORDINATOR, AGENT) if had_role[role] or role in resumed_roles]
    if not old_roles:
        raise _unknown_host_error(cluster, old_name)
    if not resumed_roles:
        _require_unused_host(cluster, host, old_name, new_name, old_roles)
    taken_over = host.installed.keys() if old_name == new_name else ()
    plan = ReplacementPlan(
        old_name=old_name,
        new_name=new_name,
        roles=tuple(role for role in (COORDINATOR, AGENT) if role in (*old_roles, *extra_roles)),
        node=None if AGENT in taken_over else node,
        member=None if COORDINATOR in taken_over else member,
        volumes=volumes,
    )
    _require_dead(cluster, plan)
    if COORDINATOR in plan.roles and COORDINATOR not in host.installed:
        _require_healthy_voters(cluster, old_name)
    return plan


def list_old_endpoints(cluster: Membership, plan: ReplacementPlan, host: Host) -> Mapping[str, str]:
    """Return the addresses at which the old host's processes listened, with a description of each process.

    The coordinators do not report every sign of life. For example, etcd keeps running after its coordinator has
    crashed. An address is omitted if another host of the cluster, or the new host itself, may now be using it.
    """
    endpoints: dict[str, str] = {}
    if plan.member is not None and COORDINATOR not in host.installed:
        endpoints |= dict.fromkeys(_list_peer_addresses(plan.member), "etcd member")
    if plan.node is not None and plan.node.info.address and AGENT not in host.installed:
        endpoints[plan.node.info.address] = "agent"
    reused = {node.info.address for node in cluster.nodes.values() if node.id != plan.old_name}
    return {address: process for address, process in endpoints.items() if address not in reused}


def require_no_open_port(plan: ReplacementPlan, endpoints: Mapping[str, str], states: Mapping[str, str]) -> None:
    """Raise Conflict if a process of the old host accepts connections. `states` are the probed `endpoints`."""
    for address, state in states.items():
        if state == OPEN:
            raise _alive_error(plan.old_name, f"its {endpoints[address]} accepts connections at {address}")


def require_powered_off(plan: ReplacementPlan, states: Mapping[str, str], now_ms: int) -> None:
    """Raise Conflict if the old host is running without its services, or has announced a reboot.

    Tasks outlive their agent, so such a host may still write to its volumes. The evidence is not conclusive, because
    another machine or a firewall may respond at the old address.
    """
    for address, state in states.items():
        if state == REFUSED:
            raise Conflict(
                f"cannot replace host {plan.old_name} because a machine still responds at its address "
                f"{split_address(address)[0]}, so its tasks may still be running",
                hint="repair the old host by running `cloudless node add` for it, or power it off. If the address now "
                "belongs to another machine, add --force",
            )
    conditions = plan.node.info.conditions if plan.node is not None else ()
    announced_reboot = any(condition.kind == SHUTTING_DOWN and condition.transient for condition in conditions)
    # If the new host has the old host's address, the reboot has ended in a new operating system.
    if announced_reboot and plan.may_be_rebooting(now_ms) and LOCAL not in states.values():
        raise Conflict(
            f"cannot replace host {plan.old_name} because it is rebooting",
            hint=f"try again when the host has been offline for {REBOOT_GRACE_S / 60:g} minutes. If you are sure that "
            "it will not return, add --force",
        )


def list_required_endpoints(cluster: Membership, plan: ReplacementPlan) -> list[tuple[str, ...]]:
    """Return groups of coordinator addresses. The new host must be able to connect to one address of each group."""
    default_enrollment = tuple(join_address(split_address(address)[0], ENROL_PORT) for address in cluster.coordinators)
    groups = [cluster.coordinators, cluster.enrollment_addresses or default_enrollment]
    if COORDINATOR in plan.roles:
        voters = [member for member in cluster.members.values() if member.health == "healthy"]
        groups += [tuple(_list_peer_addresses(member)) for member in voters]
    return groups


def _list_peer_addresses(member: Member) -> Iterator[str]:
    return (url.partition("://")[2] for url in member.peer_urls)


def _alive_error(old_name: str, evidence: str) -> Conflict:
    return Conflict(
        f"cannot replace host {old_name} because it is still running: {evidence}",
        hint="if the host has just failed, try again in a minute. Otherwise, power off the host first. To retire a "
        "working host without losing its volumes, add the new host under another name and run `cloudless node drain "
        f"{old_name}`",
    )


def _unknown_host_error(cluster: Membership, old_name: str) -> NotFound:
    dead = ", ".join(sorted(cluster.list_dead(COORDINATOR) | cluster.list_dead(AGENT)))
    return NotFound(
        f"cannot replace host {old_name} because the cluster has no node or coordinator with that name",
        hint=f"select the host to replace with --old-name; these hosts are down: {dead}"
        if dead
        else "no host of the cluster is down; to add a new host, omit --replace",
    )


def _require_unused_host(cluster: Membership, host: Host, old_name: str, new_name: str, roles: list[str]) -> None:
    """Reject a new host that already has its own place in a cluster, or whose name belongs to a third host."""
    for role, name in host.installed.items():
        if name != old_name or new_name != old_name:
            raise Conflict(
                f"the new host cannot replace {old_name} because it already runs the {role} {name}",
                hint=f"use another host, or run `cloudless {role} uninstall` on this host first",
            )
    if host.installed.keys() >= set(roles):
        raise Conflict(
            f"there is nothing to replace, because this host is already installed as {old_name}",
            hint="to repair or upgrade the host, run the command without --replace",
        )
    if new_name != old_name and (new_name in cluster.nodes or new_name in cluster.members):
        node = cluster.nodes.get(new_name)
        if node is None or node.HasField("info"):  # An interrupted replacement may have prepared the node's record.
            raise AlreadyExists(
                f"the name {new_name} is already used by another host in the cluster",
                hint=f"use --name to give the new host a unique name, or the name {old_name}",
            )


def _require_dead(cluster: Membership, plan: ReplacementPlan) -> None:
    if plan.member is not None and plan.old_name not in cluster.list_dead(COORDINATOR):
        raise _alive_error(plan.old_name, f"the state of its coordinator is {plan.member.health}")
    if plan.node is not None and plan.old_name not in cluster.list_dead(AGENT):
        raise _alive_error(plan.old_name, f"the phase of its node is {plan.node.phase}")


def _require_healthy_voters(cluster: Membership, old_name: str) -> None:
    """Reject the replacement while another voter is unhealthy. etcd would not add the new member."""
    for name, member in cluster.members.items():
        if name != old_name and not member.learner and member.health != "healthy":
            raise Conflict(
                f"cannot replace coordinator {old_name} while coordinator {name} is also unavailable (its state is "
                f"{member.health}), because etcd adds no member until all other voters are healthy",
                hint=f"start coordinator {name}. If it is permanently lost too, run `cloudless cluster remove {name}` "
                "first, and replace that host afterwards",
            )
