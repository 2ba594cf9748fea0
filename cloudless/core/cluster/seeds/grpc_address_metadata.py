"""Exchange the list of coordinator addresses in gRPC metadata.

A client that caches addresses sends a fingerprint of its list in the request metadata. If the fingerprint is outdated,
the coordinator returns the current list in the trailing metadata under the same key. A client that sends no fingerprint
does not receive the list.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping

COORDINATORS_KEY = "cloudless-coordinators"
EMPTY_FINGERPRINT = "none"
TEXT_LENGTH_MAX = 4_000
"""Maximum length of the list. gRPC rejects metadata above 8 KiB, and seven coordinators need a few hundred bytes."""


def encode_addresses(addresses: Mapping[str, str]) -> str:
    """Encode the coordinators' API addresses as comma-separated `ID=ADDRESS` pairs for use in gRPC metadata. An unknown
    address is "".
    """
    return ",".join(f"{id}={address}" for id, address in sorted(addresses.items()))


def decode_addresses(text: str) -> dict[str, str]:
    """Decode a coordinator address list from metadata, skipping malformed entries."""
    pairs = (entry.partition("=") for entry in text.split(","))
    return {id: address for id, equals, address in pairs if id and equals}


def fingerprint(text: str) -> str:
    """Return a short hash of an encoded address list. A client sends this hash to identify its cached list."""
    return hashlib.blake2b(text.encode(), digest_size=8).hexdigest()


def build_address_update(client_fingerprint: str, addresses: Mapping[str, str]) -> str:
    """Return the coordinator address list to send to a client, or "" if the client's copy is up to date.

    `client_fingerprint` is "" for a client that does not cache addresses.
    """
    if not client_fingerprint or not addresses:
        return ""
    text = encode_addresses(addresses)
    return text if client_fingerprint != fingerprint(text) and len(text) <= TEXT_LENGTH_MAX else ""
