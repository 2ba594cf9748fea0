"""Determine which IPv4 ports ufw or firewalld blocks, and generate the commands that open them."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from ipaddress import IPv4Network

from cloudless.core.network.port_ranges import TASK_PORTS

UFW = "ufw"
FIREWALLD = "firewalld"
ANYWHERE = IPv4Network("0.0.0.0/0")
_ALL_PORTS = range(65536)
UNKNOWN_PORT = 0
"""Appears as the placeholder PORT in a command."""
FIREWALLD_RELOAD = "firewall-cmd --reload"
_PUBLIC_RULE = re.compile(r"(?:allow |--add-port=)(?P<port>(?P<number>\d+)/(?P<protocol>\w+))")
_GATEWAY_RULE = re.compile(r" port (?P<port>\w+) comment (?P<service>\S+/\S+)$")


@dataclass(frozen=True, slots=True, kw_only=True)
class FirewallRule:
    """An inbound firewall rule. An empty `protocol` or `link` matches any protocol or interface."""

    allows: bool = True
    protocol: str = ""
    ports: range = _ALL_PORTS
    source: IPv4Network = ANYWHERE
    destination: IPv4Network = ANYWHERE
    link: str = ""

    def matches_link(self, name: str) -> bool:
        return fnmatchcase(name, self.link or "*")


@dataclass(frozen=True, slots=True, kw_only=True)
class Firewall:
    """An active host firewall. The first matching rule applies, and unmatched traffic is blocked."""

    name: str
    rules: tuple[FirewallRule, ...] = ()
    zone: str = ""

    def rules_for(self, protocol: str, number: int) -> list[FirewallRule]:
        return [rule for rule in self.rules if rule.protocol in ("", protocol) and number in rule.ports]


@dataclass(frozen=True, slots=True)
class Opening:
    """A port range that the firewall must allow from `source`.

    If `source` is None, any source that the host's administrator has allowed is sufficient. `public` marks ports for
    external clients, for which a rule that allows all task ports from selected hosts is not sufficient. `advised` lists
    the networks that the suggested command allows instead of `source`. `link` is the interface at which the traffic
    arrives, if it is known. `client` is the service, as NAMESPACE/NAME, whose containers connect to the node.
    """

    protocol: str
    lowest: int
    highest: int
    source: IPv4Network | None = None
    public: bool = False
    advised: tuple[IPv4Network, ...] = ()
    link: str = ""
    client: str = ""


def list_fix_commands(firewall: Firewall | None, needed: Iterable[Opening]) -> tuple[str, ...]:
    """Return the commands that root must run to open the `needed` ports in the firewall."""
    if firewall is None:
        return ()
    format_command = _format_ufw_command if firewall.name == UFW else _format_firewalld_command
    blocked = (opening for opening in needed if not is_open(firewall, opening))
    openings = (
        replace(opening, source=source) for opening in blocked for source in opening.advised or (opening.source,)
    )
    commands = tuple(dict.fromkeys(format_command(firewall, opening) for opening in openings))
    return (*commands, FIREWALLD_RELOAD) if commands and firewall.name == FIREWALLD else commands


def find_public_port(command: str) -> str:
    """Return the port, such as "8080/tcp", that a command of `list_fix_commands` opens to everyone, or ""."""
    match = _PUBLIC_RULE.search(command)
    return match["port"] if match else ""


def find_gateway_client(command: str) -> tuple[str, str] | None:
    """Return the service that a command of `list_fix_commands` admits to a port of its node, and that port."""
    match = _GATEWAY_RULE.search(command)
    return (match["service"], match["port"]) if match else None


def restrict_command(command: str, source: str) -> str:
    """Rewrite a command that opens a port to everyone, so that it admits only `source`."""
    format_rule = _format_ufw_source_rule if command.startswith(UFW) else _format_rich_rule
    return _PUBLIC_RULE.sub(lambda match: format_rule(source, match["number"], match["protocol"]), command)


def is_open(firewall: Firewall, opening: Opening) -> bool:
    return all(rule is not None and rule.allows for rule in _list_matching_rules(firewall, opening))


def _list_matching_rules(firewall: Firewall, opening: Opening) -> list[FirewallRule | None]:
    return [_find_matching_rule(firewall, opening, number) for number in (opening.lowest, opening.highest)]


def _find_matching_rule(firewall: Firewall, opening: Opening, number: int) -> FirewallRule | None:
    """Return the firewall rule that applies to a port, or None if no rule matches.

    If the client's interface or address is unknown, the administrator's rules are assumed to specify the right one.
    """
    for rule in firewall.rules_for(opening.protocol, number):
        has_task_ports = TASK_PORTS[0] in rule.ports and TASK_PORTS[-1] in rule.ports
        if opening.public and has_task_ports and (rule.link or rule.source != ANYWHERE):
            continue
        if opening.link and not rule.matches_link(opening.link):
            continue
        covers = (opening.source or ANYWHERE).subnet_of(rule.source)
        if (covers or opening.source is None) if rule.allows else (covers and (opening.link or not rule.link)):
            return rule
    return None


def _format_ufw_command(firewall: Firewall, opening: Opening) -> str:
    ports = "PORT" if opening.lowest == UNKNOWN_PORT else _format_ports(opening, ":")
    rule = f"allow {ports}/{opening.protocol}"
    if opening.source is not None:
        rule = _format_ufw_source_rule(str(opening.source), ports, opening.protocol)
    if opening.client:
        rule += f" comment {opening.client}"
    # `prepend` overrides a broader deny rule. The second command replaces a rule that differs only in its action.
    is_denied = any(not matched.allows for matched in _list_matching_rules(firewall, opening) if matched)
    return f"ufw prepend {rule} && ufw {rule}" if is_denied else f"ufw {rule}"


def _format_firewalld_command(firewall: Firewall, opening: Opening) -> str:
    command, ports = f"firewall-cmd --permanent --zone={firewall.zone}", _format_ports(opening, "-")
    if opening.source is None:
        return f"{command} --add-port={ports}/{opening.protocol}"
    return f"{command} {_format_rich_rule(str(opening.source), ports, opening.protocol)}"


def _format_ufw_source_rule(source: str, ports: str, protocol: str) -> str:
    return f"allow proto {protocol} from {source.removesuffix('/32')} to any port {ports}"


def _format_rich_rule(source: str, ports: str, protocol: str) -> str:
    return f"--add-rich-rule='rule family=ipv4 source address={source} port port={ports} protocol={protocol} accept'"


def _format_ports(opening: Opening, separator: str) -> str:
    return str(opening.lowest) if opening.lowest == opening.highest else f"{opening.lowest}{separator}{opening.highest}"
