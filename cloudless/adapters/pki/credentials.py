"""Build and validate the TLS credentials of a cloudless process.

The transport uses the PEM data, and the rest of the program uses the identity and the renewal time. Credentials are
immutable, so a renewal creates a new object.
"""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.adapters.pki.certificate import find_issuer, pin_of, read_certificates, read_identity, validity_of
from cloudless.adapters.pki.csr import key_hash_of, read_key
from cloudless.core.identity.certificate_renewal import Freshness, Validity, classify_freshness, days_left, renew_at_ms
from cloudless.core.identity.identity_uri import Identity
from cloudless.errors import BadCredentials


@dataclass(frozen=True, slots=True, repr=False)
class Credentials:
    """An identity with its certificate chain, private key and trusted roots in PEM format."""

    identity: Identity
    chain_pem: bytes
    key_pem: bytes
    roots_pem: bytes
    key_hash: str
    validity: Validity

    def __repr__(self) -> str:
        return f"Credentials({self.identity})"

    @property
    def renew_at_ms(self) -> int:
        return renew_at_ms(self.validity, self.identity.uri)

    def freshness(self, now_ms: int) -> Freshness:
        return classify_freshness(self.validity, self.identity.uri, now_ms)

    def read_issuer_pin(self) -> str:
        issuer = find_issuer(read_certificates(self.chain_pem)[0], read_certificates(self.roots_pem))
        return pin_of(issuer) if issuer else ""

    def read_root_pins(self) -> set[str]:
        return set(map(pin_of, read_certificates(self.roots_pem)))

    def days_left(self, now_ms: int) -> float:
        return days_left(self.validity, now_ms)


def build_credentials(chain_pem: bytes | str, key_pem: bytes | str, roots_pem: bytes | str) -> Credentials:
    """Build credentials from a certificate chain, a private key and trusted roots. Raises BadCredentials.

    The certificate must match the key and be signed by a trusted root. An expired certificate is accepted, because it
    still identifies its holder.
    """
    chain, roots = read_certificates(chain_pem), read_certificates(roots_pem, "the list of trusted CAs")
    leaf, key = chain[0], read_key(key_pem)
    if pin_of(leaf) != key_hash_of(key):
        raise BadCredentials("the certificate does not match the private key", hint=_HINT)
    if find_issuer(leaf, roots) is None:
        raise BadCredentials("the certificate is not signed by a trusted CA", hint=_HINT)
    return Credentials(
        read_identity(leaf), _bytes(chain_pem), _bytes(key_pem), _bytes(roots_pem), key_hash_of(key), validity_of(leaf)
    )


def _bytes(pem: bytes | str) -> bytes:
    return pem.encode() if isinstance(pem, str) else pem


_HINT = "delete the stored identity files, then enroll again with a new join token"
