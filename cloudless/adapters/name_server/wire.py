"""Read a question and write its answer: as much of RFC 1035 and EDNS (RFC 6891) as a table needs."""

from __future__ import annotations

import functools
import socket
import struct
from collections.abc import Sequence

NOERROR, FORMERR, SERVFAIL, NXDOMAIN, NOTIMP, REFUSED, BADVERS = 0, 1, 2, 3, 4, 5, 16
TYPES = {"A": 1, "CNAME": 5, "SOA": 6, "PTR": 12, "AAAA": 28, "SRV": 33}
OPT, IXFR, AXFR, ANY = 41, 251, 252, 255
INTERNET = 1
HEADER_BYTES = 12
LABEL_BYTES_MAX, NAME_BYTES_MAX = 63, 255
DATAGRAM_BYTES_PLAIN, DATAGRAM_BYTES_MAX, MESSAGE_BYTES_MAX = 512, 1232, 65_535
ENCODED_KEPT = 2048
ASKED_NAME = b"\xc0\x0c"
"""Points to the name in the question, capitals and all: some resolvers check them."""
_QR, _OPCODE, _AA, _TC, _RD, _RA = 0x8000, 0x7800, 0x0400, 0x0200, 0x0100, 0x0080
_OPT = struct.Struct("!BHHBBHH")


class Query:
    """A question as it came. `fault` is the code to refuse it with, 0 if it could be read."""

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
        """Return the answer with as many records as fit, marked as truncated if some of `answers` do not."""
        options = [_OPT.pack(0, OPT, DATAGRAM_BYTES_MAX, code >> 4, 0, 0, 0)] if self._edns_bytes else []
        size = (self._edns_bytes or DATAGRAM_BYTES_PLAIN) if self.datagram else MESSAGE_BYTES_MAX
        room = size - HEADER_BYTES - len(self.question) - _OPT.size * len(options)
        sections = [
            [one for one in records if (room := room - len(one)) >= 0] for records in (answers, authority, extra)
        ]
        sections[-1] += options
        flags = _QR | _RA | self._flags & (_OPCODE | _RD) | code & 0xF
        flags |= _AA if code in (NOERROR, NXDOMAIN) else 0
        flags |= _TC if len(sections[0]) < len(answers) else 0
        header = self.raw[:2] + struct.pack("!5H", flags, bool(self.question), *map(len, sections))
        return header + self.question + b"".join(map(b"".join, sections))

    def within(self, domain: str) -> Query:
        """Return the same question for this one-label name within a domain. Raises ValueError."""
        end = HEADER_BYTES + 1 + self.raw[HEADER_BYTES]
        return Query(self.raw[:end] + encode_name(domain) + self.raw[end + 1 :], datagram=self.datagram)

    def read_addresses(self, reply: bytes) -> list[bytes]:
        """Return the records of the type asked for, A or AAAA, to answer another question with. Raises IndexError."""
        found, at = [], HEADER_BYTES + len(self.question)
        for _ in range(int.from_bytes(reply[6:8])):
            while 0 < reply[at] <= LABEL_BYTES_MAX:
                at += 1 + reply[at]
            begin = at + (2 if reply[at] else 1)  # the owner's name ends with a pointer, or with the root
            at = begin + 10 + int.from_bytes(reply[begin + 8 : begin + 10])
            if int.from_bytes(reply[begin : begin + 2]) == self.type and at <= len(reply):
                found.append(ASKED_NAME + reply[begin:at])
        return found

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
    """Return whether a message deserves an answer. An answer does not: two servers would never stop."""
    return len(raw) >= HEADER_BYTES and not int.from_bytes(raw[2:4]) & _QR


@functools.lru_cache(ENCODED_KEPT)
def encode_name(name: str) -> bytes:
    """Return a name uncompressed, as Go wants the target of an SRV record. Raises ValueError."""
    labels = name.rstrip(".").encode().split(b".")
    encoded = b"".join(bytes([len(label)]) + label for label in labels) + b"\0"
    if len(encoded) > NAME_BYTES_MAX or not all(0 < len(label) <= LABEL_BYTES_MAX for label in labels):
        raise ValueError(f"{name!r} cannot be a name")
    return encoded


@functools.lru_cache(ENCODED_KEPT)
def encode_record(text: str) -> bytes:
    """Return a record such as `5 A 10.0.0.1` without its owner's name. Raises ValueError or OSError."""
    ttl_s, kind, *words = text.split()
    if kind in ("A", "AAAA"):
        data = socket.inet_pton(socket.AF_INET if kind == "A" else socket.AF_INET6, words[0])
    elif kind == "SOA":
        data = encode_name(words[0]) + encode_name(words[1]) + struct.pack("!5I", *map(int, words[2:]))
    else:
        data = b"".join(int(word).to_bytes(2) for word in words[:-1]) + encode_name(words[-1])
    return struct.pack("!HHIH", TYPES[kind], INTERNET, int(ttl_s), len(data)) + data


def frame(message: bytes) -> bytes:
    """Return a message as it is sent over TCP."""
    return len(message).to_bytes(2) + message


def read_frame(connection: socket.socket) -> bytes:
    """Return the next message of a TCP connection. Raises OSError, also at its end."""
    return _read_exactly(connection, int.from_bytes(_read_exactly(connection, 2)))


def _read_exactly(connection: socket.socket, count: int) -> bytes:
    data = b""
    while len(data) < count:
        if not (more := connection.recv(count - len(data))):
            raise ConnectionResetError
        data += more
    return data


def _read_name(raw: bytes) -> tuple[str, int]:
    """Return the name that is asked for, and where it ends."""
    labels, at = [], HEADER_BYTES
    while length := raw[at]:
        labels.append(raw[at + 1 : at + 1 + length].replace(b".", b"\\046"))
        at += 1 + length
        if length > LABEL_BYTES_MAX or at - HEADER_BYTES >= NAME_BYTES_MAX:
            raise ValueError("too long for a name")
    return b".".join(labels).lower().decode("latin-1"), at + 1
