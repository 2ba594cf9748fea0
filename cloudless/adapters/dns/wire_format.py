"""Decode DNS queries and encode the responses.

Invalid input never raises an exception. Responses and messages that are shorter than a header are dropped. A malformed
query gets FORMERR, and an unsupported opcode gets NOTIMP. A response that does not fit in a datagram is truncated and
marked with TC, so that the client retries over TCP.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import groupby
from typing import Any

import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.opcode
import dns.rcode
import dns.rdataclass
import dns.rdatatype
import dns.rdtypes.ANY.CNAME
import dns.rdtypes.ANY.NS
import dns.rdtypes.ANY.SOA
import dns.rdtypes.IN.A
import dns.rdtypes.IN.AAAA
import dns.rdtypes.IN.SRV
import dns.rrset

from cloudless.core.network.service_discovery import DnsOutcome, DnsRecord, Question, RecordType, Reply, ServiceAddress
from cloudless.errors import Unavailable

HEADER_BYTES = 12
DATAGRAM_BYTES_PLAIN, DATAGRAM_BYTES_MAX = 512, 1232
"""The maximum UDP response sizes without and with EDNS. The EDNS limit avoids IP fragmentation."""
MESSAGE_BYTES_MAX = 65_535
_IN = dns.rdataclass.IN
_QR, _OPCODE, _RD = 0x8000, 0x7800, 0x0100
_REFRESH_S, _RETRY_S, _EXPIRE_S = 60, 10, 600
_TRANSFERS = (dns.rdatatype.AXFR, dns.rdatatype.IXFR)
_RCODES = {
    DnsOutcome.OK: dns.rcode.NOERROR,
    DnsOutcome.NO_SUCH_NAME: dns.rcode.NXDOMAIN,
    DnsOutcome.REFUSED: dns.rcode.REFUSED,
}
_TYPES = {getattr(dns.rdatatype, kind.value): kind for kind in RecordType if kind is not RecordType.OTHER}

Decide = Callable[[Question], Reply]
"""A callback that answers a DNS question. It raises Unavailable if the question cannot be answered right now."""


@dataclass(frozen=True, slots=True)
class ZoneSettings:
    """The domain and the TTL of the DNS records that the server returns."""

    domain: str
    ttl_s: int


def respond(raw: bytes, decide: Decide, zone: ZoneSettings, *, datagram: bool) -> bytes | None:
    """Build the wire-format response to a DNS query. Return None if the query should be dropped."""
    if len(raw) < HEADER_BYTES or _flags(raw) & _QR:
        return None
    if _flags(raw) & _OPCODE:
        return _build_error_response(raw, dns.rcode.NOTIMP)
    try:
        query = dns.message.from_wire(raw, ignore_trailing=True)
    except (dns.exception.DNSException, ValueError, LookupError, struct.error):
        return _build_error_response(raw, dns.rcode.FORMERR)
    if len(query.question) != 1:
        return _build_error_response(raw, dns.rcode.FORMERR)
    response = dns.message.make_response(query, our_payload=DATAGRAM_BYTES_MAX)
    if query.edns > 0:
        response.set_rcode(dns.rcode.BADVERS)
    else:
        _fill(response, decide, zone)
    size = _datagram_size(query) if datagram else MESSAGE_BYTES_MAX
    return response.to_wire(max_size=size, prefer_truncation=True, want_shuffle=False)


def _fill(response: Any, decide: Decide, zone: ZoneSettings) -> None:
    question = response.question[0]
    if question.rdclass != _IN or question.rdtype in _TRANSFERS:
        response.set_rcode(dns.rcode.REFUSED)
        return
    name = question.name.to_text(omit_final_dot=True).lower()
    try:
        reply = decide(Question(name, _TYPES.get(question.rdtype, RecordType.OTHER)))
    except Unavailable:
        response.set_rcode(dns.rcode.SERVFAIL)
        return
    response.set_rcode(_RCODES[reply.outcome])
    if reply.outcome is not DnsOutcome.REFUSED:
        response.flags |= dns.flags.AA
    # Preserve the letter case of the query name, because some resolvers verify it.
    original_names = {name: question.name}
    response.answer.extend(_to_rrsets(reply.answers, zone, original_names))
    response.authority.extend(_to_rrsets(reply.authority, zone, original_names))
    response.additional.extend(_to_rrsets(reply.additional, zone, original_names))


def _to_rrsets(records: Iterable[DnsRecord], zone: ZoneSettings, original_names: dict[str, Any]) -> Iterator[Any]:
    """Group DNS records into RRsets by name and type, preserving the order of the records within each set."""
    key = lambda record: (record.name, record.type.value)  # noqa: E731
    for (name, _), group in groupby(sorted(records, key=key), key):
        yield dns.rrset.from_rdata_list(
            original_names.get(name) or _to_name(name), zone.ttl_s, [_to_rdata(record, zone) for record in group]
        )


def _to_rdata(record: DnsRecord, zone: ZoneSettings) -> Any:
    value = record.value
    if isinstance(value, ServiceAddress):
        return dns.rdtypes.IN.SRV.SRV(
            _IN, dns.rdatatype.SRV, value.priority, value.weight, value.port, _to_name(value.target)
        )
    match record.type:
        case RecordType.A:
            return dns.rdtypes.IN.A.A(_IN, dns.rdatatype.A, value)
        case RecordType.AAAA:
            return dns.rdtypes.IN.AAAA.AAAA(_IN, dns.rdatatype.AAAA, value)
        case RecordType.NS:
            return dns.rdtypes.ANY.NS.NS(_IN, dns.rdatatype.NS, _to_name(value))
        case RecordType.CNAME:
            return dns.rdtypes.ANY.CNAME.CNAME(_IN, dns.rdatatype.CNAME, _to_name(value))
        case _:
            return dns.rdtypes.ANY.SOA.SOA(
                _IN,
                dns.rdatatype.SOA,
                _to_name(f"dns.{zone.domain}"),
                _to_name(f"hostmaster.{zone.domain}"),
                int(value),
                _REFRESH_S,
                _RETRY_S,
                _EXPIRE_S,
                zone.ttl_s,
            )


def _to_name(text: str) -> Any:
    return dns.name.from_text(text)


def _datagram_size(query: Any) -> int:
    if query.edns < 0:
        return DATAGRAM_BYTES_PLAIN
    return int(min(max(query.payload, DATAGRAM_BYTES_PLAIN), DATAGRAM_BYTES_MAX))


def _flags(raw: bytes) -> int:
    return int.from_bytes(raw[2:4])


def _build_error_response(raw: bytes, rcode: int) -> bytes:
    """Build a header-only DNS error response. The ID, opcode and RD flag are copied from the query."""
    flags = _QR | (_flags(raw) & (_OPCODE | _RD)) | int(rcode)
    return raw[:2] + struct.pack("!HHHHH", flags, 0, 0, 0, 0)
