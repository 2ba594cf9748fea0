"""Plan the changes to the record sets of one name."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Set
from typing import NamedTuple

CHALLENGE_PREFIX = "_acme-challenge."
ZONE_FULL = "zone-full"
"""The error code of a transaction that would exceed the provider's record quota."""
_OWNER_PREFIX, _WILDCARD_OWNER_PREFIX = "_cloudless.", "_cloudless-wildcard."
_OWNER = re.compile(r"cluster=(\S+) since=([0-9]{1,20})")
_VALUE_PREFIX = "value="


class RecordSet(NamedTuple):
    """Names have no trailing dot, and TXT values are quoted. `special` names a provider feature, such as an alias."""

    name: str
    type: str
    values: tuple[str, ...] = ()
    ttl_s: int = 0
    special: str = ""


class Replacement(NamedTuple):
    """A conditional write. A set without values does not exist."""

    old: RecordSet
    new: RecordSet


class Owner(NamedTuple):
    cluster_id: str
    claimed_at_ms: int


class ZoneContents:
    def __init__(self, zone: str, record_sets: Iterable[RecordSet], owner: Owner) -> None:
        self._zone = zone
        self._sets = {(found.name, found.type): found for found in record_sets}
        self._owner = owner

    def get(self, name: str, kind: str) -> RecordSet:
        return self._sets.get((name, kind), RecordSet(name, kind))

    def find_owner(self, name: str) -> Owner | None:
        matches = filter(None, map(_OWNER.fullmatch, self._read_owner_record(name)))
        return max((Owner(match[1], int(match[2])) for match in matches), default=None)

    def is_owned(self, name: str) -> bool:
        return (owner := self.find_owner(name)) is not None and owner.cluster_id == self._owner.cluster_id

    def list_owned_names(self) -> list[str]:
        names = (name for name, _ in self._sets if name.startswith((_OWNER_PREFIX, _WILDCARD_OWNER_PREFIX)))
        targets = {name.removeprefix(_OWNER_PREFIX).replace(_WILDCARD_OWNER_PREFIX, "*.") for name in names}
        return list(filter(self.is_owned, sorted(targets)))

    def is_superseded(self) -> bool:
        """Return whether a copy of this cluster has claimed the zone later."""
        return any(owner and owner > self._owner for owner in map(self.find_owner, self.list_owned_names()))

    def list_values(self, name: str) -> set[str]:
        return {value for kind in _list_types(name) for value in self.get(name, kind).values}

    def list_owned_values(self, name: str) -> set[str]:
        listed = self._read_owner_record(name) if self.is_owned(name) else []
        return {value for value in self.list_values(name) if _VALUE_PREFIX + value.strip('"') in listed}

    def find_obstacle(self, name: str, *, adopts: bool) -> str:
        """Return why the cluster must not write to a name, or "" if it may."""
        sets = [self.get(name, kind) for kind in (*_list_types(name), "CNAME")]
        if special := next((found.special for found in sets if found.special), ""):
            return f"the record is {special}, which the cluster cannot manage"
        if any(kind == "NS" and cut != self._zone and is_within(name, cut) for cut, kind in self._sets):
            return "the name is delegated to another zone"
        if adopts:
            return ""
        if not self.is_owned(name) and self.find_owner(name):
            reason = "another cluster manages the name"
        elif sets[-1].values or (self.list_values(name) and not (is_challenge(name) or self.is_owned(name))):
            reason = "the cluster did not create the existing record"
        elif not self.is_owned(name) and (wildcard := self._find_foreign_wildcard(name.removeprefix(CHALLENGE_PREFIX))):
            reason = f"a new record would hide the existing record {wildcard} for this name"
        else:
            return ""
        return reason if is_challenge(name) else f"{reason}; to replace it, run `cloudless dns adopt '{name}'`"

    def _find_foreign_wildcard(self, host: str) -> str:
        """Return the wildcard that resolves a host name. Any record at or below the name would end that (RFC 4592)."""
        labels = host.split(".")
        for name in (host, *(".".join(("*", *labels[start:])) for start in range(1, len(labels)))):
            if any((name, kind) in self._sets for kind in ("A", "AAAA", "CNAME")):
                return "" if name == host or self.is_owned(name) else name
        return ""

    def plan_step(self, name: str, wanted: Set[str], ttl_s: int, *, adopts: bool = False) -> list[Replacement]:
        """Return the next transaction toward the `wanted` values, or nothing if the name has them.

        New values are added in a transaction of their own, because providers do not distribute a transaction
        atomically. Unchanged sets are included as conditions.
        """
        existing = self.list_values(name)
        owned = existing if adopts else self.list_owned_values(name)
        following = owned | wanted if wanted - existing else wanted
        return self._plan_values(name, following, ttl_s, adopts=adopts)

    def plan_swap(self, name: str, wanted: Set[str], ttl_s: int) -> list[Replacement]:
        """Return a transaction that adds no more values than it deletes. IPv4 addresses take precedence."""
        owned = self.list_owned_values(name)
        if not owned:
            return []
        missing = sorted(wanted - self.list_values(name), key=lambda value: (_get_type(name, value), value))
        postponed = missing[len(owned - wanted) :]
        return self._plan_values(name, wanted - set(postponed), ttl_s, adopts=False)

    def _plan_values(self, name: str, wanted: Set[str], ttl_s: int, *, adopts: bool) -> list[Replacement]:
        foreign = set() if adopts else self.list_values(name) - self.list_owned_values(name)
        owned = wanted - foreign
        steps = [self._replace(name, "CNAME", (), 0)] if adopts and self.get(name, "CNAME").values else []
        for kind in _list_types(name):
            old = self.get(name, kind)
            values = (value for value in sorted(owned | foreign) if _get_type(name, value) == kind)
            steps.append(self._replace(name, kind, values, old.ttl_s if foreign & set(old.values) else ttl_s))
        lines = self._build_owner_record(owned) if wanted else ()
        steps.append(self._replace(_to_owner_name(name), "TXT", lines, ttl_s))
        return steps if any(step.old != step.new for step in steps) else []

    def _replace(self, name: str, kind: str, values: Iterable[str], ttl_s: int) -> Replacement:
        ordered = tuple(sorted(values))
        return Replacement(self.get(name, kind), RecordSet(name, kind, ordered, ttl_s if ordered else 0))

    def _read_owner_record(self, name: str) -> list[str]:
        return [value.strip('"') for value in self.get(_to_owner_name(name), "TXT").values]

    def _build_owner_record(self, values: Iterable[str]) -> Iterator[str]:
        yield f'"cluster={self._owner.cluster_id} since={self._owner.claimed_at_ms}"'
        yield from ('"' + _VALUE_PREFIX + value.strip('"') + '"' for value in values)


def is_within(name: str, zone: str) -> bool:
    return f".{name}".endswith(f".{zone}")


def is_challenge(name: str) -> bool:
    return name.startswith(CHALLENGE_PREFIX)


def _list_types(name: str) -> tuple[str, ...]:
    return ("TXT",) if is_challenge(name) else ("A", "AAAA")


def _get_type(name: str, value: str) -> str:
    return "TXT" if is_challenge(name) else "AAAA" if ":" in value else "A"


def _to_owner_name(name: str) -> str:
    return name.replace("*.", _WILDCARD_OWNER_PREFIX) if name.startswith("*.") else _OWNER_PREFIX + name
