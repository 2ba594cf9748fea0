"""Entries of the service map as bytes, and the digest by which two sides see that they hold the same."""

from __future__ import annotations

import hashlib

from google.protobuf.message import DecodeError

from cloudless.core.network.map.entries import MapEntry
from cloudless.rpc.codec import Malformed, from_message, to_message
from cloudless.rpc.v1 import service_map_pb2 as pb


def encode_entry(entry: MapEntry) -> bytes:
    encoded: bytes = to_message(entry, pb.MapEntry).SerializeToString(deterministic=True)
    return encoded


def decode_entry(encoded: bytes) -> MapEntry:
    """Raises Malformed."""
    try:
        return from_message(pb.MapEntry.FromString(encoded), MapEntry)
    except DecodeError as error:
        raise Malformed(f"not an entry of the service map: {error}") from error


class EncodedEntries:
    """The entries of one map. `digest` does not depend on the order in which they came."""

    def __init__(self) -> None:
        self.by_key: dict[str, bytes] = {}
        self.digest = 0

    def put(self, key: str, encoded: bytes | None) -> bool:
        """Set an entry, or remove it; return whether that is a change."""
        held = self.by_key.get(key)
        if held == encoded:
            return False
        self.digest ^= _hash(held) ^ _hash(encoded)
        if encoded is None:
            del self.by_key[key]
        else:
            self.by_key[key] = encoded
        return True


def _hash(encoded: bytes | None) -> int:
    return int.from_bytes(hashlib.blake2b(encoded, digest_size=8).digest()) if encoded else 0
