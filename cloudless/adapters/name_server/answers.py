"""Answer from the table that the agent has sent (`core.network.names.table`).

No miss may be cached: the workload may be there in a moment. For the same reason a miss is held back briefly in a
namespace where a task has just started. Workloads that are applied together arrive one after the other, and many
programs end when their first lookup fails.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress

from cloudless.adapters.name_server import wire
from cloudless.adapters.name_server.wire import Query

STARTING_S = 3.0
HOLD_S = 0.9
"""Less than the shortest time-out that a resolver can be given."""


class Asker:
    """`search` is its namespace's domain, if known. `container` is its address, "" for a program of the node."""

    def __init__(self, search: str = "", container: str = "") -> None:
        self.search = search
        self.container = container


class Answers:
    """The table in effect. Any thread may ask it while another one changes it."""

    def __init__(self) -> None:
        self.address = ""
        self.searches: Mapping[str, str] = {}
        self.domain = ""
        self._names: dict[str, list[str]] = {}
        self._private: dict[str, list[str]] = {}
        self._members: Mapping[str, list[str]] = {}
        self._starting_until_s: dict[str, float] = {}
        self._changed = threading.Condition()

    def update(
        self,
        *,
        domain: str,
        address: str,
        searches: Mapping[str, str],
        names: Mapping[str, list[str] | None],
        private: Mapping[str, list[str] | None],
        members: Mapping[str, list[str]],
        whole: bool,
    ) -> None:
        """Take a `whole` table, or the names that differ (None: gone), in one step."""
        all_names = _merge({} if whole else self._names, names)
        all_private = _merge({} if whole else self._private, private)
        with self._changed:
            self._names, self._private, self._members = all_names, all_private, members
            self.domain, self.address, self.searches = domain, address, searches
            self._changed.notify_all()

    def note_start(self, search: str) -> None:
        """Note that a task with this search domain starts."""
        now_s = time.monotonic()
        others = {domain: until_s for domain, until_s in self._starting_until_s.items() if until_s > now_s}
        self._starting_until_s = {**others, search: now_s + STARTING_S}

    def find_awaited(self, query: Query, search: str) -> str:
        """Return the full name that is asked for if it is missing and may be about to come, else ""."""
        name = query.name if "." in query.name else f"{query.name}.{search}"
        starting = self._starting_until_s.get(name.partition(".")[2], 0.0) > time.monotonic()
        return name if starting and not self._names.get(name) else ""

    def wait_for(self, name: str) -> None:
        """Return when the name has records, or after `HOLD_S`."""
        with self._changed:
            self._changed.wait_for(lambda: self._names.get(name), HOLD_S)

    def find_reply(self, query: Query, asker: Asker) -> bytes | None:
        """Return the answer, None if the name is not the cluster's."""
        names, ours = self._names, f".{query.name}".endswith(f".{self.domain}")
        records = self._find(query.name, asker)
        if records is None and not ours:
            records = self._find(f"{query.name}.{asker.search}", asker)
            if records is None:
                return None
        wanted = [record for record in records or () if _is_wanted(record, query.type)]
        if not wanted:
            soa = f"0 SOA dns.{self.domain} hostmaster.{self.domain} 1 60 10 600 0"
            code = wire.NXDOMAIN if records is None else wire.NOERROR
            return query.reply(code, authority=list(_encode([soa], self.domain)))
        targets = dict.fromkeys(record.rpartition(" ")[2] for record in wanted if " SRV " in record)
        extra = [record for target in targets for record in _encode(names.get(target, ()), target)]
        return query.reply(wire.NOERROR, list(_encode(wanted)), extra=extra)

    def _find(self, name: str, asker: Asker) -> list[str] | None:
        """Return the records of a name. A private one does not exist for containers outside of its networks."""
        with self._changed:
            networks = self._private.get(name) if asker.container else None
            is_hidden = networks is not None and set(networks).isdisjoint(self._members.get(asker.container, ()))
            return None if is_hidden else self._names.get(name)


def _merge(held: Mapping[str, list[str]], changes: Mapping[str, list[str] | None]) -> dict[str, list[str]]:
    return {name: value for name, value in {**held, **changes}.items() if value is not None}


def _is_wanted(record: str, asked: int) -> bool:
    kind = record.split()[1]
    return kind == "CNAME" or asked in (wire.TYPES[kind], wire.ANY)


def _encode(records: Iterable[str], owner: str = "") -> Iterator[bytes]:
    """Give the records of `owner` ("": of the name asked for), without those that DNS has no way to say."""
    for record in records:
        with suppress(ValueError, OverflowError, OSError):
            yield (wire.encode_name(owner) if owner else wire.ASKED_NAME) + wire.encode_record(record)
