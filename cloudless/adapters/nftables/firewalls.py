"""Read what ufw and firewalld let in just now. Only root is told."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from ipaddress import IPv4Network
from itertools import pairwise

from cloudless.adapters.nftables import iptables
from cloudless.adapters.nftables.programs import run_program
from cloudless.core.network.kernel.firewall import ANYWHERE, FIREWALLD, UFW, Firewall, FirewallRule

_UFW_ALLOWS = {"ACCEPT": True, "ufw-user-limit-accept": True, "DROP": False, "REJECT": False}
_SERVICE_PORTS = {"http": "80/tcp", "https": "443/tcp", "dns": "53/tcp 53/udp", "ssh": "22/tcp"}
_RICH_RULE = re.compile(
    r'rule (?:family="ipv4" )?(?:source address="([\d./]+)" )?(?:port port="([\d-]+)" protocol="(\w+)" )?accept'
)
_ALL_PORTS = "0-65535"


def find_firewall() -> Firewall | None:
    return read_ufw(iptables.list_rules() or ()) or find_firewalld()


def read_ufw(listed: Sequence[str]) -> Firewall | None:
    """Return ufw by what it has put into iptables, None if it is not active."""
    if "-A ufw-before-input -j ufw-user-input" not in listed:
        return None
    rules = [rule for line in listed if line.startswith("-A ufw-user-input ") for rule in _read_ufw_rule(line)]
    return Firewall(name=UFW, rules=(*rules, FirewallRule()) if "-P INPUT ACCEPT" in listed else tuple(rules))


def find_firewalld() -> Firewall | None:
    """Return firewalld, None if it does not run. Asking it takes a good part of a second."""
    with suppress(OSError, ValueError):
        default = run_program("firewall-cmd", "--get-default-zone").strip()
        return read_firewalld(run_program("firewall-cmd", "--list-all-zones"), default)
    return None


def read_firewalld(listed: str, default: str) -> Firewall:
    """Return what the zones of the host's own links, and those bound to sources, let in."""
    zones = {block.split()[0]: block for block in re.split(r"\n(?=\S)", listed.strip()) if block}
    linked = [name for name, block in zones.items() if _read_field(block, "interfaces")]
    facing = [name for name in linked if not name.startswith(("docker", "libvirt", "trusted"))] or [default]
    rules = [rule for name in facing for rule in _read_zone(zones.get(name, ""))]
    for block in zones.values():
        for source in (text for text in _read_field(block, "sources") if ":" not in text):
            rules += [replace(rule, source=IPv4Network(source, strict=False)) for rule in _read_zone(block)]
    return Firewall(name=FIREWALLD, rules=tuple(rules), zone=default if default in facing else facing[0])


def _read_ufw_rule(line: str) -> Iterator[FirewallRule]:
    options = dict(pairwise(line.split()))
    if options.get("-j") not in _UFW_ALLOWS or options.keys() & {"!", "--sport", "--sports"}:
        return
    for ports in options.get("--dport", options.get("--dports", _ALL_PORTS)).split(","):
        with suppress(ValueError):
            yield FirewallRule(
                allows=_UFW_ALLOWS[options["-j"]],
                protocol=options.get("-p", ""),
                ports=_read_ports(ports),
                source=IPv4Network(options.get("-s", ANYWHERE)),
                destination=IPv4Network(options.get("-d", ANYWHERE)),
                link=re.sub(r'["\\]', "", options.get("-i", "")).replace("+", "*"),
            )


def _read_zone(block: str) -> Iterator[FirewallRule]:
    if _read_field(block, "target") == ["ACCEPT"]:
        yield FirewallRule()
    of_services = [port for name in _read_field(block, "services") for port in _SERVICE_PORTS.get(name, "").split()]
    for text in _read_field(block, "ports") + of_services:
        ports, _, protocol = text.partition("/")
        yield FirewallRule(protocol=protocol, ports=_read_ports(ports))
    for source, ports, protocol in _RICH_RULE.findall(block):
        network = IPv4Network(source or ANYWHERE, strict=False)
        yield FirewallRule(protocol=protocol, ports=_read_ports(ports or _ALL_PORTS), source=network)


def _read_field(block: str, name: str) -> list[str]:
    found = re.search(rf"^ +{name}:(.*)$", block, re.MULTILINE)
    return found[1].split() if found else []


def _read_ports(text: str) -> range:
    ends = re.split("[:-]", text)
    return range(int(ends[0]), int(ends[-1]) + 1)
