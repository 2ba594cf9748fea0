"""An identity on disk that is sound and not yet due, read without `cryptography`: loading that is a fifth of a command.

The checks are those of TLS itself, by a handshake in memory that the identity makes with itself: the key is the
certificate's, a trusted CA has signed it, and it is valid now. This only ever says yes. Whatever else is the case,
`IdentityDir` finds it out and says what is wrong.
"""

from __future__ import annotations

import contextlib
import ssl
from pathlib import Path
from typing import Any, NamedTuple

from cloudless.adapters.pki.private import read_private
from cloudless.core.identity.names import find_identity
from cloudless.core.identity.renewal import Freshness, Validity, judge_freshness

IDENTITY_FILE = "identity.pem"
ROOTS_FILE = "roots.pem"
BEGIN_CERTIFICATE = b"-----BEGIN CERTIFICATE-----"


class FreshCredentials(NamedTuple):
    """What the transport needs, as PEM."""

    key_pem: bytes
    chain_pem: bytes
    roots_pem: bytes

    def __repr__(self) -> str:
        return "FreshCredentials()"


def find_fresh(directory: Path, now_ms: int) -> FreshCredentials | None:
    """Return the identity in `directory` if it can be used as it is. Raises BadCredentials if others may read it."""
    held, roots = read_private(directory / IDENTITY_FILE), read_private(directory / ROOTS_FILE)
    if not held or not roots:
        return None
    try:
        server = _shake_hands(directory / IDENTITY_FILE, roots)
        at = held.index(BEGIN_CERTIFICATE)
        shown = ssl.DER_cert_to_PEM_cert(server.getpeercert(binary_form=True) or b"").encode()
        # Another command may have renewed it since it was read.
        if at and held.startswith(shown, at) and _is_fresh(server.getpeercert(), now_ms):
            return FreshCredentials(held[:at], held[at:], roots)
    except (OSError, ValueError):
        pass
    return None


def _shake_hands(identity_file: Path, roots_pem: bytes) -> ssl.SSLObject:
    """Return the server's end of a connection whose client it has verified. Raises SSLError."""
    serving, calling = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for context in (serving, calling):
        context.load_cert_chain(identity_file, password="")  # without one OpenSSL would ask the terminal
    serving.load_verify_locations(cadata=roots_pem.decode("ascii"))
    serving.verify_mode = ssl.CERT_REQUIRED
    # A person's certificate is a client's: it is checked as that.
    calling.check_hostname = False
    calling.verify_mode = ssl.CERT_NONE
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    server, client = serving.wrap_bio(up, down, server_side=True), calling.wrap_bio(down, up)
    for end in (client, server, client):
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()
    server.do_handshake()
    return server


def _is_fresh(certificate: Any, now_ms: int) -> bool:
    uris = [value for kind, value in certificate.get("subjectAltName", ()) if kind == "URI"]
    if len(uris) != 1 or find_identity(uris[0]) is None:
        return False
    validity = Validity(*(ssl.cert_time_to_seconds(certificate[end]) * 1000 for end in ("notBefore", "notAfter")))
    return judge_freshness(validity, uris[0], now_ms) is Freshness.FRESH
