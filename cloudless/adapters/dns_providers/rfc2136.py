"""Update a zone on its primary server (RFC 2136), with a TSIG key.

The zone is read with a transfer, because the response to a query does not show whether a wildcard has produced it.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from urllib.parse import urlsplit

import dns.exception
import dns.query
import dns.rcode
import dns.tsig
import dns.update
import dns.xfr
import dns.zone

from cloudless.adapters.dns_providers.provider import REQUEST_TIMEOUT_S, TYPES, Login
from cloudless.core.network.public_dns.record_sets import RecordSet, Replacement


class Rfc2136:
    def __init__(self, login: Login) -> None:
        algorithm, _, key_name = login.key_name.rpartition(":")
        try:
            self._key = dns.tsig.Key(key_name, login.secret, algorithm or "hmac-sha256")
        except ValueError as error:
            raise ValueError("the secret of the TSIG key is not valid Base64") from error
        self._login, server = login, urlsplit(f"//{login.server}")
        with (
            self._explain("a connection"),
            socket.create_connection((server.hostname, server.port or 53), REQUEST_TIMEOUT_S) as connection,
        ):
            self._address, self._port = connection.getpeername()[:2]

    def read(self) -> Iterator[RecordSet]:
        zone = dns.zone.Zone(self._login.zone, relativize=False)
        with self._explain("the zone transfer"):
            query, _ = dns.xfr.make_query(zone, serial=None, keyring=self._key)
            dns.query.inbound_xfr(self._address, zone, query, self._port, REQUEST_TIMEOUT_S)
        for name, records in zone.iterate_rdatasets():
            if records.rdtype.name in TYPES:
                values = tuple(record.to_text() for record in records)
                yield RecordSet(name.to_text(omit_final_dot=True).lower(), records.rdtype.name, values, records.ttl)

    def write(self, steps: Sequence[Replacement]) -> None:
        update = dns.update.UpdateMessage(self._login.zone, keyring=self._key)
        for old, new in steps:
            name = f"{old.name}."
            if old.values:
                update.present(name, old.type, *old.values)
            else:
                update.absent(name, old.type)
            if old != new:
                update.delete(name, old.type)
                update.add(name, new.ttl_s, new.type, *new.values)
        with self._explain("the update"):
            if code := dns.query.tcp(update, self._address, REQUEST_TIMEOUT_S, self._port).rcode():
                raise dns.exception.DNSException(dns.rcode.to_text(code))

    @contextmanager
    def _explain(self, request: str) -> Iterator[None]:
        server = self._login.server
        try:
            yield
        except (OSError, EOFError, dns.exception.Timeout) as error:
            raise OSError(f"the DNS server {server} is unreachable over TCP: {error}") from error
        except dns.exception.DNSException as error:
            hint = "check the key's name, algorithm and secret, and that it may update and transfer the zone"
            cause = "invalid signature" if isinstance(error, dns.tsig.PeerBadSignature) else error
            raise OSError(f"the DNS server {server} rejected {request} ({cause}); {hint}") from error
