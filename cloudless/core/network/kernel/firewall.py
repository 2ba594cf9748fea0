"""Determine which IPv4 ports ufw or firewalld blocks, and generate the commands that open them."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, replace
from ipaddress import IPv4Network

from cloudless.core.network.port_ranges import TASK_PORTS

UFW = "ufw"
FIREWALLD = "firewalld"
ANYWHERE = IPv4Network("0.0.0.0/0")
_ALL_PORTS = range(65536)
FIREWALLD_RELOAD = "firewall-cmd --reload"
_PUBLIC_RULE = re.compile(r"(?:allow |--add-port=)(?P<port>(?P<number>\d+)/(?P<protocol>\w+))")


@dataclass(frozen=True, slots=True, kw_only=True)
class FirewallRule:
    """An inbound firewall rule. An empty `protocol` or `link` matches any protocol or interface."""

    allows: bool = True
    protocol: str = ""
    ports: range = _ALL_PORTS
    source: IPv4Network = ANYWHERE
    destination: IPv4Network = ANYWHERE
    link: str = ""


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
    the networks that the suggested command allows instead of `source`.
    """

    protocol: str
    lowest: int
    highest: int
    source: IPv4Network | None = None
    public: bool = False
    advised: tuple[IPv4Network, ...] = ()


def list_fix_commands(firewall: Firewall | None, needed: Iterable[Opening]) -> tuple[str, ...]:
    """Return the commands that root must run to open the `needed` ports in the firewall."""
    if firewall is None:
        return ()
    format_command = _format_ufw_command if firewall.name == UFW else _format_firewalld_command
    blocked = (opening for opening in needed if not _is_open(firewall, opening))
    openings = (
        replace(opening, source=source) for opening in blocked for source in opening.advised or (opening.source,)
    )
    commands = tuple(dict.fromkeys(format_command(firewall, opening) for opening in openings))
    return (*commands, FIREWALLD_RELOAD) if commands and firewall.name == FIREWALLD else commands


def find_public_port(command: str) -> str:
    """Return the port, such as "8080/tcp", that a command of `list_fix_commands` opens to everyone, or ""."""
    match = _PUBLIC_RULE.search(command)
    return match["port"] if match else ""


def restrict_command(command: str, source: str) -> str:
    """Rewrite a command that opens a port to everyone, so that it admits only `source`."""
    format_rule = _format_ufw_source_rule if command.startswith(UFW) else _format_rich_rule
    return _PUBLIC_RULE.sub(lambda match: format_rule(source, match["number"], match["protocol"]), command)


def _is_open(firewall: Firewall, opening: Opening) -> bool:
    return all(rule is not None and rule.allows for rule in _list_matching_rules(firewall, opening))


def _list_matching_rules(firewall: Firewall, opening: Opening) -> list[FirewallRule | None]:
    return [_find_matching_rule(firewall, opening, number) for number in (opening.lowest, opening.highest)]


def _find_matching_rule(firewall: Firewall, opening: Opening, number: int) -> FirewallRule | None:
    """Return the firewall rule that applies to a port, or None if no rule matches.

    The client's interface and address are unknown, so the administrator's rules are assumed to specify the right ones.
    """
    for rule in firewall.rules_for(opening.protocol, number):
        has_task_ports = TASK_PORTS[0] in rule.ports and TASK_PORTS[-1] in rule.ports
        if opening.public and has_task_ports and (rule.link or rule.source != ANYWHERE):
            continue
        covers = (opening.source or ANYWHERE).subnet_of(rule.source)
        if (covers or opening.source is None) if rule.allows else (covers and not rule.link):
            return rule
    return None


def _format_ufw_command(firewall: Firewall, opening: Opening) -> str:
    ports = _format_ports(opening, ":")
    rule = f"allow {ports}/{opening.protocol}"
    if opening.source is not None:
        rule = _format_ufw_source_rule(str(opening.source), ports, opening.protocol)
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
