"""Parse X.509 certificates and verify their issuers.

All external input goes through `read_certificates`, which raises BadCredentials for any invalid input.
"""

from __future__ import annotations

import functools
import hashlib
from collections.abc import Iterable
from dataclasses import dataclass

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from cloudless.core.identity.certificate_renewal import Validity
from cloudless.core.identity.identity_uri import Identity, parse_identity_uri
from cloudless.errors import BadCredentials

PEM_BYTES_MAX = 64 << 10
CHAIN_MAX = 8


@dataclass(frozen=True, slots=True)
class Peer:
    """The identity, key hash and validity period from a peer's certificate."""

    identity: Identity
    key_hash: str
    validity: Validity


def read_certificates(pem: bytes | str, description: str = "the certificate") -> list[x509.Certificate]:
    """Parse one or more PEM certificates. Raises BadCredentials."""
    raw = pem.encode("ascii", "replace") if isinstance(pem, str) else pem
    if len(raw) > PEM_BYTES_MAX:
        raise BadCredentials(f"{description} is larger than {PEM_BYTES_MAX >> 10} KiB")
    try:
        certificates = x509.load_pem_x509_certificates(raw)
    except ValueError as error:
        raise BadCredentials(f"{description} is not a PEM certificate") from error
    if len(certificates) > CHAIN_MAX:
        raise BadCredentials(f"{description} contains too many certificates; the limit is {CHAIN_MAX}")
    return certificates


def to_pem(certificates: Iterable[x509.Certificate]) -> str:
    return "".join(certificate.public_bytes(Encoding.PEM).decode() for certificate in certificates)


def hash_key(key: CertificatePublicKeyTypes) -> str:
    """Return the hex SHA-256 of a public key's SubjectPublicKeyInfo.

    The hash is used as a CA pin and as the identifier of an identity's key.
    """
    return hashlib.sha256(key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)).hexdigest()


def pin_of(certificate: x509.Certificate) -> str:
    return hash_key(certificate.public_key())


def validity_of(certificate: x509.Certificate) -> Validity:
    return Validity(
        int(certificate.not_valid_before_utc.timestamp() * 1000),
        int(certificate.not_valid_after_utc.timestamp() * 1000),
    )


def read_identity(certificate: x509.Certificate) -> Identity:
    """Return the cluster identity that a certificate was issued to. Raises BadCredentials unless there is exactly one
    identity URI.
    """
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        uris = names.get_values_for_type(x509.UniformResourceIdentifier)
    except (x509.ExtensionNotFound, x509.DuplicateExtension, ValueError) as error:
        raise BadCredentials("the certificate does not contain an identity") from error
    identity = parse_identity_uri(uris[0]) if len(uris) == 1 else None
    if identity is None:
        raise BadCredentials("the certificate must contain exactly one valid identity URI")
    return identity


@functools.lru_cache(maxsize=4096)
def read_peer(pem: bytes) -> Peer:
    """Parse a peer certificate that the TLS layer has already verified. Raises BadCredentials.

    The result is cached, because every call on a connection presents the same certificate.
    """
    certificate = read_certificates(pem)[0]
    return Peer(read_identity(certificate), pin_of(certificate), validity_of(certificate))


def find_issuer(certificate: x509.Certificate, roots: Iterable[x509.Certificate]) -> x509.Certificate | None:
    """Return the root CA that signed `certificate`, or None if none of the `roots` signed it.

    Validity periods are ignored. A root must be a CA certificate, so a leaf certificate cannot act as an issuer.
    """
    for root in roots:
        if not _is_authority(root):
            continue
        try:
            certificate.verify_directly_issued_by(root)
            return root
        except (ValueError, TypeError, InvalidSignature):
            continue
    return None


def _is_authority(certificate: x509.Certificate) -> bool:
    try:
        return bool(certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca)
    except (x509.ExtensionNotFound, x509.DuplicateExtension, ValueError):
        return False
