"""Judge what a host's firewall, ufw or firewalld, keeps out over IPv4, and name the commands that let it in."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from ipaddress import IPv4Network

UFW = "ufw"
FIREWALLD = "firewalld"
ANYWHERE = IPv4Network("0.0.0.0/0")
_ALL_PORTS = range(65536)


@dataclass(frozen=True, slots=True, kw_only=True)
class FirewallRule:
    """A rule for what comes in. `protocol` and `link` "" stand for any."""

    allows: bool = True
    protocol: str = ""
    ports: range = _ALL_PORTS
    source: IPv4Network = ANYWHERE
    destination: IPv4Network = ANYWHERE
    link: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Firewall:
    """An active firewall: the first of `rules` that matches decides, and what none matches is kept out."""

    name: str
    rules: tuple[FirewallRule, ...] = ()
    zone: str = ""

    def rules_for(self, protocol: str, number: int) -> list[FirewallRule]:
        return [rule for rule in self.rules if rule.protocol in ("", protocol) and number in rule.ports]


@dataclass(frozen=True, slots=True)
class Opening:
    """Ports that `source` has to reach. None: whoever the host's owner has chosen, as long as there is somebody.

    `public`: they are meant for outsiders, so a rule that lets some hosts reach every port is no such choice.
    `advised`: whom a cure lets in, in place of `source`.
    """

    protocol: str
    lowest: int
    highest: int
    source: IPv4Network | None = None
    public: bool = False
    advised: tuple[IPv4Network, ...] = ()


def list_cures(firewall: Firewall | None, needed: Iterable[Opening]) -> tuple[str, ...]:
    """Return the commands, for root, after which `firewall` lets in all that is needed."""
    if firewall is None:
        return ()
    write = _write_for_ufw if firewall.name == UFW else _write_for_firewalld
    shut = (one for one in needed if not _is_open(firewall, one))
    wanted = (replace(one, source=source) for one in shut for source in one.advised or (one.source,))
    cures = tuple(dict.fromkeys(write(firewall, one) for one in wanted))
    return (*cures, "firewall-cmd --reload") if cures and firewall.name == FIREWALLD else cures


def _is_open(firewall: Firewall, opening: Opening) -> bool:
    return all(rule is not None and rule.allows for rule in _list_deciding(firewall, opening))


def _list_deciding(firewall: Firewall, opening: Opening) -> list[FirewallRule | None]:
    return [_find_deciding(firewall, opening, number) for number in (opening.lowest, opening.highest)]


def _find_deciding(firewall: Firewall, opening: Opening, number: int) -> FirewallRule | None:
    """Which link and address a client comes by is not known: the owner is taken to have named the right ones."""
    for rule in firewall.rules_for(opening.protocol, number):
        if opening.public and rule.ports == _ALL_PORTS and (rule.link or rule.source != ANYWHERE):
            continue
        covers = (opening.source or ANYWHERE).subnet_of(rule.source)
        if (covers or opening.source is None) if rule.allows else (covers and not rule.link):
            return rule
    return None


def _write_for_ufw(firewall: Firewall, opening: Opening) -> str:
    ports = _write_ports(opening, ":")
    rule = f"allow {ports}/{opening.protocol}"
    if opening.source is not None:
        rule = f"allow proto {opening.protocol} from {str(opening.source).removesuffix('/32')} to any port {ports}"
    # The first overtakes a wider rule that denies; the second replaces one that differs only in its action.
    is_denied = any(not one.allows for one in _list_deciding(firewall, opening) if one)
    return f"ufw prepend {rule} && ufw {rule}" if is_denied else f"ufw {rule}"


def _write_for_firewalld(firewall: Firewall, opening: Opening) -> str:
    command, ports = f"firewall-cmd --permanent --zone={firewall.zone}", _write_ports(opening, "-")
    if opening.source is None:
        return f"{command} --add-port={ports}/{opening.protocol}"
    rule = f"rule family=ipv4 source address={opening.source} port port={ports} protocol={opening.protocol} accept"
    return f"{command} --add-rich-rule='{rule}'"


def _write_ports(opening: Opening, between: str) -> str:
    return str(opening.lowest) if opening.lowest == opening.highest else f"{opening.lowest}{between}{opening.highest}"
