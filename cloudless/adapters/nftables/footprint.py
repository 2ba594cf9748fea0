"""What an agent has changed of its host's network: noted for the next agent, and for whoever takes it all away."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

from cloudless.adapters.host.durable import write_durably
from cloudless.adapters.nftables import iptables, links
from cloudless.adapters.nftables.nft import empty_chains, has_table, remove_table
from cloudless.core.model import NetworkRecord
from cloudless.core.network.kernel.host import Host
from cloudless.core.network.kernel.ruleset import build_table
from cloudless.core.network.service_map import ServiceMap

_FILE = "kernel-rules.json"
_GUARD = "guard"


@dataclass(slots=True, kw_only=True)
class Footprint:
    """What the rules rest on beside map and journal, so that the next agent makes the same ones without asking anybody.

    `forwarding`: links for which we have turned that on. `bridges`: those of Docker. `chosen` has the ports, and
    `containers` the addresses, of attempts; `reserved` those that were chosen before a start. `resolved`: the
    addresses of host names. `admitted` and `left_open` are what of the map keeps ports closed, should that be lost.
    """

    boot_id: str = ""
    names_port: int = 0
    forwarding: tuple[str, ...] = ()
    bridges: tuple[str, ...] = ()
    chosen: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    containers: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    reserved: Mapping[str, str] = field(default_factory=dict)
    resolved: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    admitted: tuple[str, ...] = ()
    left_open: tuple[str, ...] = ()


def has_footprint(data_dir: Path) -> bool:
    return (data_dir / _FILE).exists()


def read_footprint(data_dir: Path, boot_id: str) -> Footprint:
    """Return what was noted, as far as it can be read and holds in this boot."""
    try:
        kept = json.loads((data_dir / _FILE).read_bytes())
        found = Footprint(boot_id=boot_id, names_port=int(kept["names_port"]), bridges=tuple(kept["bridges"]))
        found.resolved = {name: tuple(addresses) for name, addresses in kept["resolved"].items()}
        found.admitted = tuple(map(str, kept.get("admitted", ())))
        found.left_open = tuple(map(str, kept.get("left_open", ())))
        if kept["boot_id"] == boot_id:
            found.forwarding = tuple(kept["forwarding"])
            found.chosen = dict(kept["chosen"])
            found.reserved = dict(kept.get("reserved", {}))
            found.containers = {key: tuple(addresses) for key, addresses in kept["containers"].items()}
    except (OSError, ValueError, KeyError, TypeError, AttributeError):
        return Footprint(boot_id=boot_id)
    return found


def write_footprint(data_dir: Path, footprint: Footprint) -> None:
    write_durably(data_dir / _FILE, json.dumps(asdict(footprint)))


def remove_rules(data_dir: Path, boot_id: str) -> None:
    """Undo all that the agent of `data_dir` has done to the host's network."""
    _restore_host(read_footprint(data_dir, boot_id))
    remove_table()
    (data_dir / _FILE).unlink(missing_ok=True)


def keep_only_guard(data_dir: Path, boot_id: str) -> bool:
    """Undo all but what keeps the ports of tasks closed; return whether the kernel has such rules."""
    if not has_table():
        remove_rules(data_dir, boot_id)
        return False
    footprint = read_footprint(data_dir, boot_id)
    _restore_host(footprint)
    bare = build_table(ServiceMap(service_range=NetworkRecord().service_range), Host(node_id=""), (), ())
    empty_chains(name for name, chain in bare.chains.items() if chain.hook and name != _GUARD)
    write_footprint(data_dir, replace(footprint, forwarding=()))
    return True


def _restore_host(footprint: Footprint) -> None:
    if not links.is_forwarding("all"):
        links.set_forwarding(footprint.forwarding, on=False)
    iptables.remove_passes()
    links.put_routes(links.list_routes()[1], {})
