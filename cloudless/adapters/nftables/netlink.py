"""Ask netfilter over netlink, where starting a program would cost too much (linux/netfilter/nfnetlink.h)."""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator

NESTED = 0x8000
ANSWER_S = 10.0
_NETLINK_NETFILTER = 12
_REQUEST, _ACKNOWLEDGE, _DUMP = 0x1, 0x4, 0x300
_ERROR, _DONE = 2, 3
_KIND_BITS = 0x3FFF
_HEADER = struct.Struct("=IHHII")
_FAMILY = struct.Struct("=Bxxx")
_ATTRIBUTE = struct.Struct("=HH")
_READ_BYTES = 1 << 16


def connect() -> socket.socket:
    link = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER)
    link.settimeout(ANSWER_S)
    return link


def ask(link: socket.socket, kind: int, family: int, attributes: bytes = b"", *, dump: bool = False) -> list[bytes]:
    """Send one request and return the attributes of each answer."""
    body = _FAMILY.pack(family) + attributes
    link.send(_HEADER.pack(_HEADER.size + len(body), kind, _REQUEST | (_DUMP if dump else _ACKNOWLEDGE), 0, 0) + body)
    answers: list[bytes] = []
    while True:
        for told, content in _split(link.recv(_READ_BYTES), _HEADER):
            if told not in (_ERROR, _DONE):
                answers.append(content[_FAMILY.size :])
            elif number := -struct.unpack_from("=i", content)[0]:
                raise OSError(number, os.strerror(number))
            else:
                return answers


def write_attribute(kind: int, value: bytes) -> bytes:
    return _ATTRIBUTE.pack(_ATTRIBUTE.size + len(value), kind) + value + bytes(-len(value) % 4)


def read_attributes(raw: bytes) -> dict[int, bytes]:
    return {kind & _KIND_BITS: value for kind, value in _split(raw, _ATTRIBUTE)}


def _split(raw: bytes, header: struct.Struct) -> Iterator[tuple[int, bytes]]:
    """Messages and attributes alike begin with their length and kind, and are padded to four bytes."""
    at = 0
    while at + header.size <= len(raw):
        length, kind = header.unpack_from(raw, at)[:2]
        yield kind, raw[at + header.size : at + length]
        at += max(header.size, length + -length % 4)
