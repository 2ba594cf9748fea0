"""Parse DNS queries and encode responses, using a minimal subset of RFC 1035 and EDNS (RFC 6891).

This module does not use dnspython, because one thread answers the cluster names for all tasks of a node. With
dnspython, the server answers less than a fifth as many queries per CPU second, and needs twice as much memory.
"""

from __future__ import annotations

import functools
import socket
import struct
from collections.abc import Sequence

NOERROR, FORMERR, SERVFAIL, NXDOMAIN, NOTIMP, REFUSED, BADVERS = 0, 1, 2, 3, 4, 5, 16
TYPES = {"A": 1, "CNAME": 5, "SOA": 6, "PTR": 12, "AAAA": 28, "SRV": 33}
MX, OPT, IXFR, AXFR, ANY = 15, 41, 251, 252, 255
INTERNET = 1
HEADER_BYTES = 12
LABEL_BYTES_MAX, NAME_BYTES_MAX = 63, 255
DATAGRAM_BYTES_PLAIN, DATAGRAM_BYTES_MAX, MESSAGE_BYTES_MAX = 512, 1232, 65_535
ENCODE_CACHE_SIZE = 2048
QUERY_NAME_POINTER = b"\xc0\x0c"
"""A compression pointer to the query name. It preserves the letter case of the name, which some resolvers verify."""
_QR, _OPCODE, _AA, _TC, _RD, _RA = 0x8000, 0x7800, 0x0400, 0x0200, 0x0100, 0x0080
_OPT = struct.Struct("!BHHBBHH")


class Query:
    """A parsed DNS query. `fault` is the response code with which to reject the query, or 0 if the query is valid."""

    def __init__(self, raw: bytes, *, datagram: bool) -> None:
        self.raw = raw
        self.datagram = datagram
        self.name = ""
        self.type = 0
        self.question = b""
        self._flags = int.from_bytes(raw[2:4])
        self._edns_bytes = 0
        try:
            self.fault = NOTIMP if self._flags & _OPCODE else self._read()
        except (IndexError, ValueError, struct.error):
            self.fault = FORMERR

    def reply(
        self, code: int, answers: Sequence[bytes] = (), authority: Sequence[bytes] = (), extra: Sequence[bytes] = ()
    ) -> bytes:
        """Build a DNS response, omitting any records that exceed the size limit.

        The response is marked as truncated if any record in `answers` does not fit.
        """
        options = [_OPT.pack(0, OPT, DATAGRAM_BYTES_MAX, code >> 4, 0, 0, 0)] if self._edns_bytes else []
        size = (self._edns_bytes or DATAGRAM_BYTES_PLAIN) if self.datagram else MESSAGE_BYTES_MAX
        space = size - HEADER_BYTES - len(self.question) - _OPT.size * len(options)
        sections = [
            [record for record in records if (space := space - len(record)) >= 0]
            for records in (answers, authority, extra)
        ]
        sections[-1] += options
        flags = _QR | _RA | self._flags & (_OPCODE | _RD) | code & 0xF
        flags |= _AA if code in (NOERROR, NXDOMAIN) else 0
        flags |= _TC if len(sections[0]) < len(answers) else 0
        header = self.raw[:2] + struct.pack("!5H", flags, bool(self.question), *map(len, sections))
        return header + self.question + b"".join(map(b"".join, sections))

    def with_domain(self, domain: str) -> Query:
        """Return a copy of the query with `domain` appended to its single-label name. Raises ValueError."""
        end = HEADER_BYTES + 1 + self.raw[HEADER_BYTES]
        return Query(self.raw[:end] + encode_name(domain) + self.raw[end + 1 :], datagram=self.datagram)

    def read_addresses(self, reply: bytes) -> list[bytes]:
        """Extract the A or AAAA records that match the query type from a DNS response.

        The records are encoded so that they can be used in the response to another query. Raises IndexError.
        """
        records, offset = [], HEADER_BYTES + len(self.question)
        for _ in range(int.from_bytes(reply[6:8])):
            while 0 < reply[offset] <= LABEL_BYTES_MAX:
                offset += 1 + reply[offset]
            start = offset + (2 if reply[offset] else 1)  # the owner name ends with a pointer or with the root label
            offset = start + 10 + int.from_bytes(reply[start + 8 : start + 10])
            if int.from_bytes(reply[start : start + 2]) == self.type and offset <= len(reply):
                records.append(QUERY_NAME_POINTER + reply[start:offset])
        return records

    def _read(self) -> int:
        questions, answers, authority, extra = struct.unpack_from("!4H", self.raw, 4)
        if questions != 1:
            return FORMERR
        self.name, end = _read_name(self.raw)
        self.type, family = struct.unpack_from("!HH", self.raw, end)
        self.question = self.raw[HEADER_BYTES : end + 4]
        if extra and not answers and not authority:
            owner, kind, size, _, version, _, _ = _OPT.unpack_from(self.raw, end + 4)
            if (owner, kind) == (0, OPT):
                self._edns_bytes = min(max(size, DATAGRAM_BYTES_PLAIN), DATAGRAM_BYTES_MAX)
                if version:
                    return BADVERS
        return REFUSED if family != INTERNET or self.type in (AXFR, IXFR) else NOERROR


def is_query(raw: bytes) -> bool:
    """Return whether a DNS message is a query.

    Responses must never be answered, because two servers could then reply to each other forever.
    """
    return len(raw) >= HEADER_BYTES and not int.from_bytes(raw[2:4]) & _QR


@functools.lru_cache(ENCODE_CACHE_SIZE)
def encode_name(name: str) -> bytes:
    """Encode a domain name in DNS wire format. Raises ValueError if the name is invalid.

    The name is not compressed, because Go's resolver requires uncompressed SRV targets.
    """
    labels = name.rstrip(".").encode().split(b".")
    encoded = b"".join(bytes([len(label)]) + label for label in labels) + b"\0"
    if len(encoded) > NAME_BYTES_MAX or not all(0 < len(label) <= LABEL_BYTES_MAX for label in labels):
        raise ValueError(f"{name!r} is not a valid DNS name")
    return encoded


@functools.lru_cache(ENCODE_CACHE_SIZE)
def encode_record(text: str) -> bytes:
    """Encode a DNS record such as `5 A 10.0.0.1` in wire format, without the owner name.

    Raises ValueError or OSError if the record is invalid.
    """
    ttl_s, kind, *fields = text.split()
    if kind in ("A", "AAAA"):
        data = socket.inet_pton(socket.AF_INET if kind == "A" else socket.AF_INET6, fields[0])
    elif kind == "SOA":
        data = encode_name(fields[0]) + encode_name(fields[1]) + struct.pack("!5I", *map(int, fields[2:]))
    else:
        data = b"".join(int(value).to_bytes(2) for value in fields[:-1]) + encode_name(fields[-1])
    return struct.pack("!HHIH", TYPES[kind], INTERNET, int(ttl_s), len(data)) + data


def frame(message: bytes) -> bytes:
    """Add the length prefix that a DNS message needs when it is sent over TCP."""
    return len(message).to_bytes(2) + message


def read_frame(connection: socket.socket) -> bytes:
    """Read the next DNS message from a TCP connection. Raises OSError on failure or at the end of the stream."""
    return _read_exactly(connection, int.from_bytes(_read_exactly(connection, 2)))


def _read_exactly(connection: socket.socket, count: int) -> bytes:
    data = b""
    while len(data) < count:
        if not (more := connection.recv(count - len(data))):
            raise ConnectionResetError
        data += more
    return data


def _read_name(raw: bytes) -> tuple[str, int]:
    """Return the query name in a DNS message and the offset at which the name ends."""
    labels, offset = [], HEADER_BYTES
    while length := raw[offset]:
        labels.append(raw[offset + 1 : offset + 1 + length].replace(b".", b"\\046"))
        offset += 1 + length
        if length > LABEL_BYTES_MAX or offset - HEADER_BYTES >= NAME_BYTES_MAX:
            raise ValueError("the DNS name is too long")
    return b".".join(labels).lower().decode("latin-1"), offset + 1
