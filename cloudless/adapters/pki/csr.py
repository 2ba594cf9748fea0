"""Create and parse private keys and certificate signing requests (CSRs).

A private key is never sent to the cluster. The CSR proves that a client has it. Keys use ECDSA with P-256, because
such keys are small, fast to generate at a node's first start, and supported by every TLS library. A CSR contains only
the public key. The signer determines the identity in the certificate.
"""

from __future__ import annotations

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from cloudless.adapters.pki.certificate import hash_key
from cloudless.errors import BadCredentials, FieldViolation, InvalidSpec

CSR_BYTES_MAX = 8 << 10


def new_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def key_to_pem(key: ec.EllipticCurvePrivateKey) -> str:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()


def read_key(pem: bytes | str, description: str = "the private key") -> ec.EllipticCurvePrivateKey:
    """Parse a P-256 private key from PEM. Raises BadCredentials with a message that never quotes the input."""
    raw = pem.encode("ascii", "replace") if isinstance(pem, str) else pem
    try:
        key = load_pem_private_key(raw, password=None)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise BadCredentials(f"{description} cannot be read") from error
    if not isinstance(key, ec.EllipticCurvePrivateKey) or not isinstance(key.curve, ec.SECP256R1):
        raise BadCredentials(f"{description} is not an ECDSA P-256 key")
    return key


def key_to_bytes(key: ec.EllipticCurvePrivateKey) -> bytes:
    """Return the 32-byte private scalar of a key, which is its shortest encoding."""
    return key.private_numbers().private_value.to_bytes(32)


def key_from_bytes(scalar: bytes) -> ec.EllipticCurvePrivateKey:
    """Build a P-256 private key from the result of `key_to_bytes`. Raises BadCredentials."""
    try:
        return ec.derive_private_key(int.from_bytes(scalar), ec.SECP256R1())
    except ValueError as error:
        raise BadCredentials("the private key is not an ECDSA P-256 key") from error


def key_hash_of(key: ec.EllipticCurvePrivateKey) -> str:
    return hash_key(key.public_key())


def build_csr(key: ec.EllipticCurvePrivateKey) -> str:
    """Create a PEM certificate signing request for `key`."""
    request = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([])).sign(key, hashes.SHA256())
    return request.public_bytes(Encoding.PEM).decode()


def read_csr(pem: str, field: str = "csr_pem") -> ec.EllipticCurvePublicKey:
    """Verify the signature of a certificate signing request and return its public key. Raises InvalidSpec."""
    if len(pem) > CSR_BYTES_MAX:
        raise InvalidSpec(
            [FieldViolation(field, f"the certificate signing request must not exceed {CSR_BYTES_MAX} bytes")]
        )
    try:
        request = x509.load_pem_x509_csr(pem.encode("ascii", "replace"))
        key, is_signature_valid = request.public_key(), request.is_signature_valid
    except (ValueError, TypeError, UnsupportedAlgorithm, InvalidSignature) as error:
        raise InvalidSpec([FieldViolation(field, "the value is not a PEM certificate request")]) from error
    if not is_signature_valid:
        raise InvalidSpec(
            [
                FieldViolation(
                    field, "the signature of the certificate signing request does not match the request's public key"
                )
            ]
        )
    if not isinstance(key, ec.EllipticCurvePublicKey) or not isinstance(key.curve, ec.SECP256R1):
        raise InvalidSpec([FieldViolation(field, "the certificate signing request must contain an ECDSA P-256 key")])
    return key
