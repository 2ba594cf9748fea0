"""Encode and parse the value of a CI credential, which contains everything that a runner needs to reach a cluster.

    clci1.<payload>.<checksum>

The payload is a JSON object in unpadded URL-safe base64, and the checksum is its CRC-32. The value is a single line and
uses only characters that GitLab can mask. Parsers ignore unknown keys, so later releases can add keys.
"""

from __future__ import annotations

import base64
import json
import zlib
from dataclasses import dataclass

from cloudless.core.cluster.seeds.seeds import parse_seed
from cloudless.core.name_patterns import NAME_PATTERN

SCHEME = "clci1"
KEY_BYTES = 32


class InvalidCredential(ValueError):
    """The value is not a CI credential. The message completes a sentence about the value, and never quotes it."""


@dataclass(frozen=True, slots=True, kw_only=True, repr=False)
class CiCredential:
    """A complete CI credential, including its private key.

    `key` is the private scalar of a P-256 key. `pins` are the hexadecimal fingerprints of the cluster's CAs at the time
    of creation. If `join_addresses` is empty, the default enrollment port of each coordinator is used. `namespace` is
    the default namespace, or "" if the credential is bound to several namespaces.
    """

    name: str
    key: bytes
    pins: tuple[str, ...]
    coordinators: tuple[str, ...]
    join_addresses: tuple[str, ...] = ()
    namespace: str = ""

    def __repr__(self) -> str:
        return f"CiCredential(name={self.name!r})"


def format_credential(credential: CiCredential) -> str:
    """Return the secret value that users store in their CI system."""
    document = {
        "key": credential.key.hex(),
        "name": credential.name,
        "pins": credential.pins,
        "api": credential.coordinators,
        "join": credential.join_addresses,
        "namespace": credential.namespace,
    }
    payload = base64.urlsafe_b64encode(json.dumps(document, separators=(",", ":")).encode()).decode().rstrip("=")
    return f"{SCHEME}.{payload}.{_checksum(payload)}"


def parse_credential(text: str) -> CiCredential:
    """Parse the value of a CI credential. Raises InvalidCredential.

    Surrounding quotes are ignored. So is all whitespace, because copying from a terminal can insert line breaks.
    """
    compact = "".join(text.split()).strip("\ufeff\"'")
    scheme, _, rest = compact.partition(".")
    payload, _, checksum = rest.partition(".")
    if not compact:
        raise InvalidCredential("is empty")
    if scheme == "cl1":
        raise InvalidCredential("contains a join token instead of a CI credential")
    if scheme != SCHEME:
        raise InvalidCredential(f"does not contain a CI credential, which starts with `{SCHEME}.`")
    if checksum != _checksum(payload):
        raise InvalidCredential("contains an incomplete or modified CI credential")
    try:
        return _read_payload(payload)
    except (ValueError, KeyError, TypeError):
        raise InvalidCredential("contains a malformed CI credential") from None  # the cause may quote the key


def _read_payload(payload: str) -> CiCredential:
    document = json.loads(base64.urlsafe_b64decode(payload + "=" * (-len(payload) % 4)))
    credential = CiCredential(
        name=document["name"],
        key=bytes.fromhex(document["key"]),
        pins=tuple(bytes.fromhex(pin).hex() for pin in document["pins"]),
        coordinators=tuple(str(parse_seed(seed)) for seed in document["api"]),
        join_addresses=tuple(str(parse_seed(seed)) for seed in document["join"]),
        namespace=str(document["namespace"]),
    )
    is_complete = len(credential.key) == KEY_BYTES and credential.pins and credential.coordinators
    if not is_complete or not NAME_PATTERN.fullmatch(credential.name):
        raise ValueError("a required value is missing")
    return credential


def _checksum(payload: str) -> str:
    return f"{zlib.crc32(payload.encode(errors='replace')):08x}"
