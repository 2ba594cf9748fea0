"""Answer DNS queries for cluster names. The records come from the name table that the agent sends (see
`core.network.internal_dns.record_table`).

Negative responses must not be cached, because the workload may be created at any moment. For the same reason, a
negative response is delayed briefly in a namespace where a task has just started. Workloads that are applied together
reach the node one at a time, and many programs exit if their first lookup fails.
"""

from __future__ import annotations

import re
import threading
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

from cloudless.adapters.name_server import wire_format
from cloudless.adapters.name_server.wire_format import Query

STARTING_S = 3.0
MISS_DELAY_S = 0.9
"""The maximum delay of a negative response. It is shorter than the minimum timeout that resolvers support."""
_SCOPED_TYPES = (wire_format.TYPES["A"], wire_format.TYPES["AAAA"], wire_format.MX, wire_format.ANY)
"""The query types that are answered for a scoped name with dots. As in Docker, other types are forwarded."""


class DnsClient:
    """The client that sent a DNS query.

    `search` is the domain of the client's namespace, if known. `container` is the container's address, or "" for a
    process on the host.
    """

    def __init__(self, search: str = "", container: str = "") -> None:
        self.search = search
        self.container = container


class ClientRules:
    """The lookup rules for one client. The fields are documented in `core.network.internal_dns.clients`."""

    def __init__(
        self,
        scopes: Sequence[str] = (),
        domains: Mapping[str, Sequence[str]] | None = None,
        links: Mapping[str, str] | None = None,
        forwards: bool = True,
        uses_host_search: bool = True,
    ) -> None:
        self.scopes = scopes
        self.domains = domains or {}
        self.links = links or {}
        self.forwards = forwards
        self.uses_host_search = uses_host_search


_DEFAULT_RULES = ClientRules()
_EncodedRules = tuple[Sequence[str], Mapping[str, Sequence[str]], Mapping[str, str], bool, bool]


class RecordTable:
    """The name server's current table of DNS records. Lookups are safe while another thread updates the table."""

    def __init__(self) -> None:
        self.address = ""
        self.searches: Mapping[str, str] = {}
        self.domain = ""
        self._names: dict[str, list[str]] = {}
        self._scoped: dict[str, list[str]] = {}
        self._private: dict[str, list[str]] = {}
        self._members: Mapping[str, list[str]] = {}
        self._clients: Mapping[str, ClientRules] = {}
        self._routes: Mapping[str, str] = {}
        self._proxies: Sequence[str] = ()
        self._starting_until_s: dict[str, float] = {}
        self._changed = threading.Condition()

    def update(
        self,
        *,
        domain: str,
        address: str,
        searches: Mapping[str, str],
        names: Mapping[str, list[str] | None],
        scoped: Mapping[str, list[str] | None],
        private: Mapping[str, list[str] | None],
        members: Mapping[str, list[str]],
        clients: Mapping[str, _EncodedRules],
        routes: Mapping[str, str],
        proxies: Sequence[str],
        whole: bool,
    ) -> None:
        """Atomically update the table of cluster DNS records.

        If `whole` is set, the table is replaced. Otherwise `names`, `scoped` and `private` contain only the changed
        names, and a value of None deletes a name.
        """
        all_names = _merge({} if whole else self._names, names)
        all_scoped = _merge({} if whole else self._scoped, scoped)
        all_private = _merge({} if whole else self._private, private)
        with self._changed:
            self._names, self._scoped, self._private, self._members = all_names, all_scoped, all_private, members
            self._clients = {container: ClientRules(*rules) for container, rules in clients.items()}
            self._routes, self._proxies = routes, proxies
            self.domain, self.address, self.searches = domain, address, searches
            self._changed.notify_all()

    def get_rules(self, client: DnsClient) -> ClientRules:
        return self._clients.get(client.container) or self._clients.get(client.search, _DEFAULT_RULES)

    def record_task_start(self, search: str) -> None:
        """Record that a task is starting in the search domain `search`. For the next `STARTING_S` seconds, unknown
        names in that domain are treated as pending (see `is_pending`).
        """
        now_s = time.monotonic()
        others = {domain: until_s for domain, until_s in self._starting_until_s.items() if until_s > now_s}
        self._starting_until_s = {**others, search: now_s + STARTING_S}

    def is_pending(self, query: Query, client: DnsClient) -> bool:
        """Return whether the query name has no DNS records yet but a task is starting in its domain. The records of
        such a name are expected to appear soon.
        """
        records = self._resolve(query, client)
        name = query.name if "." in query.name else f"{query.name}.{client.search}"
        is_scoped = records is not None and name not in self._names
        domain = client.search if is_scoped else name.partition(".")[2]
        is_starting = self._starting_until_s.get(domain, 0.0) > time.monotonic()
        return is_starting and not records and not self._names.get(name)

    def wait_for(self, query: Query, client: DnsClient) -> None:
        """Wait up to `MISS_DELAY_S` seconds for the DNS records of a pending name to appear."""
        with self._changed:
            self._changed.wait_for(lambda: not self.is_pending(query, client), MISS_DELAY_S)

    def find_reply(self, query: Query, client: DnsClient) -> bytes | None:
        """Return the response to a DNS query, or None if the name does not belong to the cluster."""
        records = self._resolve(query, client)
        return None if records is None and not self._is_in_cluster_domain(query.name) else self._reply(query, records)

    def find_route_reply(self, query: Query, client: DnsClient) -> bytes | None:
        """Return a response with the addresses of the proxies if the query is for a route of the client's namespace.

        This response is for host names that other DNS servers cannot resolve. Any namespace can create a route for any
        unused host name, so the routes of other namespaces are never used.
        """
        namespace_domain = self._find_route(query.name, client)
        is_own = namespace_domain and namespace_domain == client.search
        return self._reply(query, self._proxies) if is_own and self._proxies else None

    def _reply(self, query: Query, records: Sequence[str] | None) -> bytes:
        matching = [record for record in records or () if _matches_type(record, query.type)]
        if not matching:
            soa = f"0 SOA dns.{self.domain} hostmaster.{self.domain} 1 60 10 600 0"
            code = wire_format.NXDOMAIN if records is None else wire_format.NOERROR
            return query.reply(code, authority=list(_encode([soa], self.domain)))
        targets = dict.fromkeys(record.rpartition(" ")[2] for record in matching if " SRV " in record)
        extra = [record for target in targets for record in _encode(self._names.get(target, ()), target)]
        return query.reply(wire_format.NOERROR, list(_encode(matching)), extra=extra)

    def _is_in_cluster_domain(self, name: str) -> bool:
        return f".{name}".endswith(f".{self.domain}")

    def _resolve(self, query: Query, client: DnsClient) -> list[str] | None:
        """Return the DNS records that the client may see for the query name, or None if the name does not exist."""
        name = query.name
        with self._changed:
            if client.search and name.endswith(f".{client.search}"):  # the client may have added its search domain
                scoped = self._find_scoped(name.removesuffix(f".{client.search}"), client)
                return self._find(name, client) if scoped is None else scoped
            records = self._find(name, client)
            if records is not None or self._is_in_cluster_domain(name):
                return records
            if "." not in name or query.type in _SCOPED_TYPES:
                records = self._find_scoped(name, client)
            if records is None and not self._find_route(name, client):
                records = self._find(f"{name}.{client.search}", client)
            return records

    def _find_scoped(self, name: str, client: DnsClient) -> list[str] | None:
        """Look up a name among the client's link aliases, among the names in its networks, and as `NAME.NETWORK`."""
        rules = self.get_rules(client)
        target = rules.links.get(name, name)
        for key in self._list_scoped_keys(target, rules, client):
            if key in self._scoped:
                return self._scoped[key]
        return self._find(f"{target}.{client.search}", client) if name in rules.links else None

    def _list_scoped_keys(self, name: str, rules: ClientRules, client: DnsClient) -> Iterator[str]:
        yield from (f"{name} {scope}" for scope in rules.scopes)
        if "." in name and rules.domains and not self._find_route(name, client):
            for dot in (index for index, character in enumerate(name) if character == "."):
                network = name[dot + 1 :]
                if "." in network and "_" not in network:
                    continue  # a public domain such as `example.com` must not match the network `example_com`
                scopes = rules.domains.get(re.sub("[^a-z0-9]", "-", network), ())
                yield from (f"{name[:dot]} {scope}" for scope in scopes)

    def _find_route(self, name: str, client: DnsClient) -> str:
        """Return the domain of the namespace that has a route for the host name, or "" if there is no such route.

        A wildcard route counts only in its own namespace.
        """
        has_wildcard = self._routes.get(f"*.{name.partition('.')[2]}") == client.search
        return self._routes.get(name) or (client.search if has_wildcard else "")

    def _find(self, name: str, client: DnsClient) -> list[str] | None:
        """Return the DNS records for a full name, or None if the name does not exist.

        A private name is hidden from containers that are not in any of its networks.
        """
        networks = self._private.get(name) if client.container else None
        is_hidden = networks is not None and set(networks).isdisjoint(self._members.get(client.container, ()))
        return None if is_hidden else self._names.get(name)


def _merge(existing: Mapping[str, list[str]], changes: Mapping[str, list[str] | None]) -> dict[str, list[str]]:
    return {name: value for name, value in {**existing, **changes}.items() if value is not None}


def _matches_type(record: str, query_type: int) -> bool:
    kind = record.split()[1]
    return kind == "CNAME" or query_type in (wire_format.TYPES[kind], wire_format.ANY)


def _encode(records: Iterable[str], owner: str = "") -> Iterator[bytes]:
    """Encode DNS records in wire format, skipping any record that cannot be encoded.

    `owner` is the owner name of the records. If it is "", the query name is used.
    """
    for record in records:
        with suppress(ValueError, OverflowError, OSError):
            yield (
                wire_format.encode_name(owner) if owner else wire_format.QUERY_NAME_POINTER
            ) + wire_format.encode_record(record)
