"""Open ufw or firewalld for a cluster, and close it for a host that has left.

All rules are permanent. A firewall is never enabled or reloaded, so SSH access stays as it is. A public port that the
administrator has restricted to certain sources, such as a CDN, stays restricted.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from ipaddress import IPv4Network

from cloudless.adapters.nftables.firewalls import read_firewalld, read_ufw
from cloudless.cli.machines.preparation import probe
from cloudless.cli.machines.preparation.ports import HostPorts, list_ports
from cloudless.cli.machines.preparation.survey import run_probe, survey_host
from cloudless.cli.machines.remote_host import Machine
from cloudless.core.network.kernel.firewall import UFW, Firewall, Opening, list_fix_commands
from cloudless.core.network.port_ranges import TASK_PORTS

_COMMENT = "comment 'cloudless'"
"""Marks the ufw rules that may be deleted when their source leaves the cluster."""
_CATCH_ALL_RULE = re.compile(r'(?m)^-A INPUT (?:-m comment --comment (?:".*"|\S+) )?-j (ACCEPT|DROP|REJECT)(?: .*)?$')
_DROP_POLICY = "-P INPUT DROP"


@dataclass(frozen=True, slots=True)
class FirewallPlan:
    """The `commands` open `public_ports` to everyone, and the cluster's ports to the addresses in `peers`.

    `blocking_rule` is the catch-all rule of a plain iptables firewall, which cloudless does not change.
    """

    name: str = ""
    public_ports: tuple[int, ...] = ()
    peers: tuple[str, ...] = ()
    commands: tuple[str, ...] = ()
    blocking_rule: str = ""


def plan_firewall(
    observed: Mapping[str, str], ports: HostPorts, public_ports: Iterable[int], peers: Iterable[str]
) -> FirewallPlan:
    """Plan the missing rules. `observed` is the result of `probe.observe_firewall`."""
    configurations = _read_configurations(observed)
    if not configurations:
        return FirewallPlan(blocking_rule=_find_blocking_rule(observed["iptables"]))
    firewall = configurations[0]
    public = _list_blocked(configurations, (Opening("tcp", port, port, public=True) for port in public_ports))
    if firewall.name == UFW:
        commands = list(list_fix_commands(firewall, public))
    else:
        commands = _change_firewalld(firewall, [f"--add-port={opening.lowest}/tcp" for opening in public])
    opened = tuple(opening.lowest for opening in public)
    internal = [opening for opening in _list_peer_openings(ports) if opening.lowest not in opened]
    by_peer = {peer: rules for peer in peers if (rules := _allow_peer(configurations, internal, peer))}
    commands += [command for rules in by_peer.values() for command in rules]
    return FirewallPlan(firewall.name, opened, tuple(by_peer), tuple(commands))


def change_firewall(machine: Machine, commands: Sequence[str]) -> None:
    """Run firewall commands until one fails. Raises Unavailable."""
    if commands:
        machine.run_script("PATH=$PATH:/usr/sbin:/sbin\n" + " &&\n".join(commands), "change the firewall")


def remove_peer_rules(machine: Machine, address: str) -> None:
    """Delete the rules that opened the cluster's ports of `machine` to an IP address. Raises CloudlessError."""
    observed = run_probe(machine, probe.observe_firewall)
    pattern = rf"^ufw (allow from {re.escape(address)} to any port [\d,:]+ proto \w+) {_COMMENT}$"
    commands = [f"ufw delete {rule}" for rule in re.findall(pattern, observed["ufw"], re.MULTILINE)]
    if observed["zones"]:  # firewalld has no comments, so the rules are identified by their ports.
        settings, existing = survey_host(machine).settings, observed["zones"] + observed["permanent_zones"]
        layouts = (list_ports(settings, free_ports=free_ports) for free_ports in (True, False))
        rules = {_format_rich_rule(opening, address) for ports in layouts for opening in _list_peer_openings(ports)}
        options = [f"--remove-rich-rule={rule}" for rule in sorted(rules) if rule in existing]
        commands += _change_firewalld(read_firewalld(observed["zones"], observed["default_zone"]), options)
    change_firewall(machine, commands)


def _find_blocking_rule(iptables: str) -> str:
    """Return the rule or the policy of the INPUT chain that rejects all remaining packets, or ""."""
    if rule := _CATCH_ALL_RULE.search(iptables):
        return "" if rule[1] == "ACCEPT" else rule[0]
    return _DROP_POLICY if _DROP_POLICY in iptables.splitlines() else ""


def _read_configurations(observed: Mapping[str, str]) -> list[Firewall]:
    """Return the active rules, and for firewalld also the rules that apply after a reboot."""
    if ufw := read_ufw(observed["iptables"].splitlines()):
        return [ufw]
    if not observed["zones"]:
        return []
    active = read_firewalld(observed["zones"], observed["default_zone"])
    return [active, read_firewalld(observed["permanent_zones"], active.zone)]


def _list_blocked(configurations: Sequence[Firewall], openings: Iterable[Opening]) -> list[Opening]:
    return [opening for opening in openings if any(list_fix_commands(rules, [opening]) for rules in configurations)]


def _list_peer_openings(ports: HostPorts) -> Iterator[Opening]:
    yield from (Opening("tcp", port, port) for port in sorted({*ports.coordinator, *ports.agent}))
    if ports.agent:
        yield from (Opening(protocol, TASK_PORTS[0], TASK_PORTS[-1]) for protocol in ("tcp", "udp"))


def _allow_peer(configurations: Sequence[Firewall], openings: Sequence[Opening], peer: str) -> list[str]:
    firewall = configurations[0]
    if ":" not in peer:  # IPv6 rules are not evaluated. Both firewalls skip a rule that already exists.
        sourced = (replace(opening, source=IPv4Network(peer)) for opening in openings)
        openings = _list_blocked(list(map(_drop_interface_rules, configurations)), sourced)
    if firewall.name != UFW:
        options = [f"--add-rich-rule={_format_rich_rule(opening, peer)}" for opening in openings]
        return _change_firewalld(firewall, options)
    action = "allow" if all(rule.allows for rule in firewall.rules) else "prepend allow"
    return [
        f"ufw {action} from {shlex.quote(peer)} to any port {ports} proto {protocol} {_COMMENT}"
        for protocol in ("tcp", "udp")
        if (ports := ",".join(_format_ports(opening, ":") for opening in openings if opening.protocol == protocol))
    ]


def _drop_interface_rules(firewall: Firewall) -> Firewall:
    """Ignore what is allowed on a single interface, because the other hosts may connect through another one."""
    return replace(firewall, rules=tuple(rule for rule in firewall.rules if not (rule.link and rule.allows)))


def _change_firewalld(firewall: Firewall, options: Sequence[str]) -> list[str]:
    """Change both configurations. A reload would discard the administrator's temporary rules."""
    command = shlex.join(["firewall-cmd", f"--zone={firewall.zone}", *options])
    return [f"{command} --permanent", command] if options else []


def _format_rich_rule(opening: Opening, peer: str) -> str:
    source = f'family="ipv{6 if ":" in peer else 4}" source address="{peer}"'
    return f'rule {source} port port="{_format_ports(opening, "-")}" protocol="{opening.protocol}" accept'


def _format_ports(opening: Opening, separator: str) -> str:
    return separator.join(map(str, sorted({opening.lowest, opening.highest})))
