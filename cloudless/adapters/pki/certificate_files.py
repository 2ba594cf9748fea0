"""Load a server certificate and its private key from user-supplied files.

The files can be in PEM, DER, PKCS #7 or PKCS #12 format, and in any order.

The private key identifies the server certificate, and the issuer names determine the order of the chain. Every proxy
can load the result. Error messages never quote file contents.
"""

from __future__ import annotations

import base64
import re
import warnings
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import load_der_private_key, load_pem_private_key, pkcs7, pkcs12
from cryptography.x509.oid import ExtendedKeyUsageOID

from cloudless.adapters.pki.server_certificates import describe_chain, to_key_pem
from cloudless.core.model import CertificateChain
from cloudless.core.text.encodings import find_encoding
from cloudless.errors import FieldViolation, InvalidSpec

CHAIN_BYTES_MAX = 24 * 1024
RSA_BITS = range(2048, 8192 + 1)

_BEGIN = re.compile(r"-----BEGIN\s([A-Z0-9\s]{1,40})-----")
_CIPHER = re.compile(r"DEK-Info: *([\w-]+,[0-9A-Fa-f]+)")
_PKCS12 = re.compile(rb"\x30(\x80|\x82..|\x83...)\x02\x01\x03", re.DOTALL)
_PARSE_ERRORS = (ValueError, UnsupportedAlgorithm, x509.InvalidVersion, x509.DuplicateExtension)

AskPassword = Callable[[str], bytes]
"""A callback that returns the password for a given file name."""


@dataclass(frozen=True, slots=True)
class ServerCertificate:
    """A server certificate chain and its private key.

    `lacks_intermediates` is true if the certificate came without a chain but has an Authority Information Access
    extension, as certificates from public CAs do.
    """

    chain: CertificateChain
    key_pem: bytes = field(repr=False)
    lacks_intermediates: bool = False


def read_certificate_files(files: Mapping[str, bytes], ask_password: AskPassword | None = None) -> ServerCertificate:
    """Build a server certificate from `files`, which maps file names to their contents. Raises InvalidSpec."""
    items = [item for name, content in files.items() for item in _FileReader(name, ask_password).read(content)]
    certificates = list(dict.fromkeys(item for item in items if isinstance(item, x509.Certificate)))
    key = _choose_key([item for item in items if not isinstance(item, x509.Certificate)])
    if not certificates:
        raise _field_error(
            "certificate",
            "the files contain a key but no certificate; also pass the certificate file, such as fullchain.pem",
        )
    try:
        ordered = _order_chain(_choose_leaf(certificates, key), certificates)
        chain = describe_chain(ordered)
    except (*_PARSE_ERRORS, x509.UnsupportedGeneralNameType) as error:
        raise _field_error("certificate", "the certificate is malformed; request a new certificate") from error
    _validate_leaf(ordered[0], chain)
    has_issuer_url = any(isinstance(item.value, x509.AuthorityInformationAccess) for item in ordered[0].extensions)
    return ServerCertificate(chain, to_key_pem(key), has_issuer_url and len(ordered) == 1)


class _FileReader:
    """Extract the certificates and private keys from a single file."""

    def __init__(self, name: str, ask_password: AskPassword | None) -> None:
        self._name = name
        self._ask_password = ask_password

    def read(self, content: bytes) -> list[x509.Certificate | PrivateKeyTypes]:
        text = content.decode(find_encoding(content), errors="replace").replace("\\r", "").replace("\\n", "\n")
        _, *blocks = _BEGIN.split(text)
        items = [] if blocks else self._read_binary(content)
        for number, (label, rest) in enumerate(zip(blocks[::2], blocks[1::2], strict=True), start=1):
            label = " ".join(label.split())
            try:
                items += self._read_block(label, rest[: rest.index("-----END")])
            except _PARSE_ERRORS as error:
                raise _field_error(
                    self._name, f"PEM block {number} ({label}) is truncated or corrupt; copy the file again"
                ) from error
        if not items:
            problem = (
                "the file contains a signing request instead of a certificate"
                if "REQUEST-----" in text
                else "the file contains no certificate and no key"
            )
            raise _field_error(
                self._name, f"{problem}; the supported formats are PEM (-----BEGIN CERTIFICATE-----), DER and PKCS #12"
            )
        return items

    def _read_block(self, label: str, body: str) -> list[x509.Certificate | PrivateKeyTypes]:
        if cipher := _CIPHER.search(body):
            data = "".join(body[cipher.end() :].split())
            headers = f"Proc-Type: 4,ENCRYPTED\nDEK-Info: {cipher[1]}"
            pem = f"-----BEGIN {label}-----\n{headers}\n\n{data}\n-----END {label}-----\n"
            return [self._load_key(load_pem_private_key, pem.encode())]
        der = base64.b64decode("".join(body.split()), validate=True)
        if label == "CERTIFICATE":
            return [x509.load_der_x509_certificate(der)]
        if label == "PKCS7":
            return [*pkcs7.load_der_pkcs7_certificates(der)]
        is_key = label.endswith("PRIVATE KEY") and not label.startswith("OPENSSH")
        return [self._load_key(load_der_private_key, der)] if is_key else []

    def _read_binary(self, content: bytes) -> list[x509.Certificate | PrivateKeyTypes]:
        if _PKCS12.match(content) and self._ask_password is not None:
            return self._read_pkcs12(content)
        for label in ("CERTIFICATE", "PRIVATE KEY", "PKCS7"):
            with suppress(*_PARSE_ERRORS):
                return self._read_block(label, base64.b64encode(content).decode())
        return []

    def _read_pkcs12(self, content: bytes) -> list[x509.Certificate | PrivateKeyTypes]:
        for use_password in (False, True):
            with suppress(*_PARSE_ERRORS), warnings.catch_warnings(action="ignore"):  # Windows exports cause warnings
                key, first, others = pkcs12.load_key_and_certificates(
                    content, self._password() if use_password else None
                )
                return [item for item in (key, first, *others) if item is not None]
        raise _field_error(self._name, "the file cannot be decrypted with this password")

    def _load_key(self, load: Callable[..., PrivateKeyTypes], data: bytes) -> PrivateKeyTypes:
        with suppress(TypeError):  # the key is encrypted
            return load(data, None, unsafe_skip_rsa_key_validation=True)  # see _choose_key
        try:
            return load(data, self._password(), unsafe_skip_rsa_key_validation=True)
        except (ValueError, TypeError) as error:
            raise _field_error(self._name, "the file cannot be decrypted with this password") from error

    def _password(self) -> bytes:
        if self._ask_password is None:
            raise _field_error(self._name, "the file is encrypted; decrypt it first with `openssl pkey -in FILE`")
        return self._ask_password(self._name)


def _choose_key(keys: list[PrivateKeyTypes]) -> PrivateKeyTypes:
    if not keys:
        raise _field_error("key", "the private key is missing; also pass the private key file, such as privkey.pem")
    key = keys[0]
    if any(other.public_key() != key.public_key() for other in keys):
        raise _field_error(
            "key",
            "the files contain several private keys; pass only the key of the server certificate",
        )
    if isinstance(key, ec.EllipticCurvePrivateKey) and isinstance(key.curve, ec.SECP256R1 | ec.SECP384R1):
        return key
    if not isinstance(key, rsa.RSAPrivateKey) or key.key_size not in RSA_BITS:
        raise _field_error(
            "key",
            "browsers do not support this type of private key; use RSA (2048 to 8192 bits) or ECDSA (P-256 or P-384)",
        )
    if not _is_consistent(key.private_numbers()):
        raise _field_error("key", "the private key is corrupt; copy the key file again")
    return key


def _is_consistent(key: rsa.RSAPrivateNumbers) -> bool:
    """Return whether the components of an RSA private key are mathematically consistent. The proxy runs the same
    checks.

    The library's own validation also tests the primes, which can block all threads for seconds.
    """
    n, e = key.public_numbers.n, key.public_numbers.e
    if min(key.p, key.q, e) < 3 or e >= 2**31 or n % 2 == 0 or key.p * key.q != n or key.d >= n:
        return False
    halves = ((key.p, key.dmp1), (key.q, key.dmq1))
    inverse = key.iqmp < key.p and key.iqmp * key.q % key.p == 1
    return inverse and all(part == key.d % (prime - 1) and part * e % (prime - 1) == 1 for prime, part in halves)


def _choose_leaf(certificates: list[x509.Certificate], key: PrivateKeyTypes) -> x509.Certificate:
    matching = [certificate for certificate in certificates if certificate.public_key() == key.public_key()]
    if not matching:
        raise _field_error(
            "key",
            "the key does not match any of the certificates; pass the key that was used to request the certificate",
        )
    return max(matching, key=lambda certificate: certificate.not_valid_after_utc)


def _order_chain(first: x509.Certificate, certificates: list[x509.Certificate]) -> list[x509.Certificate]:
    """Return the server certificate followed by its issuers in chain order. Unrelated certificates are omitted."""
    ordered = [first]
    for certificate in ordered:  # the list grows during the iteration
        if certificate.issuer != certificate.subject:
            ordered += [other for other in certificates if other.subject == certificate.issuer and other not in ordered]
    return ordered


def _validate_leaf(first: x509.Certificate, chain: CertificateChain) -> None:
    if not chain.hosts:
        raise _field_error(
            "certificate",
            "the certificate has no DNS subject alternative name (SAN), which browsers require; add one with the "
            "openssl option `-addext subjectAltName=DNS:HOST`",
        )
    server_usages = {ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE}
    if any(
        isinstance(extension.value, x509.ExtendedKeyUsage) and server_usages.isdisjoint(extension.value)
        for extension in first.extensions
    ):
        raise _field_error(
            "certificate",
            "this is not a server certificate; request a certificate with the extended key usage serverAuth",
        )
    if first.serial_number < 0:
        raise _field_error(
            "certificate",
            "the certificate has a negative serial number, which proxies reject; request a new certificate",
        )
    if len(chain.pem) > CHAIN_BYTES_MAX:
        raise _field_error(
            "certificate", f"the certificate chain is {len(chain.pem)} bytes long; the limit is {CHAIN_BYTES_MAX} bytes"
        )


def _field_error(field: str, message: str) -> InvalidSpec:
    return InvalidSpec([FieldViolation(field, message)])
