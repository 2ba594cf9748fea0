"""An nftables table as a value, and the one transaction that leads from one such value to the next.

Only what differs is written. The chain `stamp` holds a digest of the rest, by which a table in the kernel is told from
one that was flushed, or restored from a saved ruleset.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

NAME = "cloudless"
STAMP_CHAIN = "stamp"
_TABLE = f"inet {NAME}"
REMOVAL = f"add table {_TABLE}\ndelete table {_TABLE}\n"


@dataclass(frozen=True, slots=True)
class Chain:
    """`hook` is the declaration of a base chain, "" for one that rules jump to."""

    rules: tuple[str, ...]
    hook: str = ""


@dataclass(frozen=True, slots=True)
class Lookup:
    """A named set or map of `type`. The `elements` of a set have the value ""."""

    type: str
    elements: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Table:
    """All tables have the same base chains and the same lookups, with other rules and elements."""

    chains: Mapping[str, Chain] = field(default_factory=dict)
    lookups: Mapping[str, Lookup] = field(default_factory=dict)


def stamp_of(table: Table) -> str:
    return hashlib.sha256(repr(table).encode()).hexdigest()[:32]


def write_transaction(held: Table | None, wanted: Table) -> str:
    """Return the input of `nft -f` that makes `wanted` of `held` (None: of whatever there is)."""
    start = "" if held else f"{REMOVAL}add table {_TABLE}\nadd chain {_TABLE} {STAMP_CHAIN}\n"
    held = held or Table()
    lines = [
        *_declare(held, wanted),
        *_write_rules(held, wanted),
        *_write_elements(held, wanted),
        *_delete_chains(held, wanted),
        f"flush chain {_TABLE} {STAMP_CHAIN}",
        f'add rule {_TABLE} {STAMP_CHAIN} return comment "{stamp_of(wanted)}"',
    ]
    return start + "\n".join(lines) + "\n"


def _declare(held: Table, wanted: Table) -> Iterator[str]:
    for name, lookup in wanted.lookups.items():
        if name not in held.lookups:
            yield f"add {'map' if ':' in lookup.type else 'set'} {_TABLE} {name} {{ type {lookup.type}; }}"
    for name, chain in wanted.chains.items():
        if name not in held.chains:
            yield f"add chain {_TABLE} {name}" + (f" {{ {chain.hook}; }}" if chain.hook else "")


def _write_rules(held: Table, wanted: Table) -> Iterator[str]:
    for name, chain in wanted.chains.items():
        if held.chains.get(name) != chain:
            if name in held.chains:
                yield f"flush chain {_TABLE} {name}"
            yield from (f"add rule {_TABLE} {name} {rule}" for rule in chain.rules)


def _write_elements(held: Table, wanted: Table) -> Iterator[str]:
    for name, lookup in wanted.lookups.items():
        old, new = held.lookups.get(name, Lookup("")).elements, lookup.elements
        if gone := [key for key, value in old.items() if new.get(key) != value]:
            yield f"delete element {_TABLE} {name} {{ {', '.join(gone)} }}"
        if come := [f"{key} : {value}" if value else key for key, value in new.items() if old.get(key) != value]:
            yield f"add element {_TABLE} {name} {{ {', '.join(come)} }}"


def _delete_chains(held: Table, wanted: Table) -> Iterator[str]:
    gone = [name for name in held.chains if name not in wanted.chains]
    yield from (f"{verb} chain {_TABLE} {name}" for verb in ("flush", "delete") for name in gone)
