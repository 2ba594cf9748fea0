"""Read a server's certificate and key from files as people have them: PEM, DER, PKCS #7 or #12, in any order.

The key says which certificate is the server's, and the names of issuers put the others in order. What comes out is
something that every proxy can load. No error quotes anything of a file.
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
from cloudless.errors import InvalidSpec, Problem

CHAIN_BYTES_MAX = 24 * 1024
RSA_BITS = range(2048, 8192 + 1)

_BEGIN = re.compile(r"-----BEGIN\s([A-Z0-9\s]{1,40})-----")
_CIPHER = re.compile(r"DEK-Info: *([\w-]+,[0-9A-Fa-f]+)")
_PKCS12 = re.compile(rb"\x30(\x80|\x82..|\x83...)\x02\x01\x03", re.DOTALL)
_DAMAGE = (ValueError, UnsupportedAlgorithm, x509.InvalidVersion, x509.DuplicateExtension)

AskPassword = Callable[[str], bytes]
"""Returns the password of the file of this name."""


@dataclass(frozen=True, slots=True)
class ServerCertificate:
    """`lacks_intermediates`: it came alone, and names a place to fetch its issuer's from, as public ones do."""

    chain: CertificateChain
    key_pem: bytes = field(repr=False)
    lacks_intermediates: bool = False


def read_certificate_files(files: Mapping[str, bytes], ask_password: AskPassword | None = None) -> ServerCertificate:
    """Return what the files, by their names, hold together. Raises InvalidSpec."""
    found = [one for name, content in files.items() for one in _FileReader(name, ask_password).read(content)]
    certificates = list(dict.fromkeys(one for one in found if isinstance(one, x509.Certificate)))
    key = _choose_key([one for one in found if not isinstance(one, x509.Certificate)])
    if not certificates:
        raise _refuse("certificate", "there is none, only a key: give the certificate's file too, as fullchain.pem")
    try:
        ordered = _order(_choose_first(certificates, key), certificates)
        chain = describe_chain(ordered)
    except (*_DAMAGE, x509.UnsupportedGeneralNameType) as error:
        raise _refuse("certificate", "is malformed: have it issued again") from error
    _check(ordered[0], chain)
    names_issuer = any(isinstance(one.value, x509.AuthorityInformationAccess) for one in ordered[0].extensions)
    return ServerCertificate(chain, to_key_pem(key), names_issuer and len(ordered) == 1)


class _FileReader:
    """Finds the certificates and keys of one file."""

    def __init__(self, name: str, ask_password: AskPassword | None) -> None:
        self._name = name
        self._ask_password = ask_password

    def read(self, content: bytes) -> list[x509.Certificate | PrivateKeyTypes]:
        text = content.decode(find_encoding(content), errors="replace").replace("\\r", "").replace("\\n", "\n")
        _, *blocks = _BEGIN.split(text)
        found = [] if blocks else self._read_binary(content)
        for number, (label, rest) in enumerate(zip(blocks[::2], blocks[1::2], strict=True), start=1):
            label = " ".join(label.split())
            try:
                found += self._read_block(label, rest[: rest.index("-----END")])
            except _DAMAGE as error:
                raise _refuse(self._name, f"block {number} ({label}) is cut off or damaged: copy it again") from error
        if not found:
            what = "a signing request, not the certificate" if "REQUEST-----" in text else "no certificate and no key"
            raise _refuse(self._name, f"holds {what}: expected are PEM (-----BEGIN CERTIFICATE-----), DER or PKCS #12")
        return found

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
            with suppress(*_DAMAGE):
                return self._read_block(label, base64.b64encode(content).decode())
        return []

    def _read_pkcs12(self, content: bytes) -> list[x509.Certificate | PrivateKeyTypes]:
        for asks in (False, True):
            with suppress(*_DAMAGE), warnings.catch_warnings(action="ignore"):  # of what Windows exports
                key, first, others = pkcs12.load_key_and_certificates(content, self._password() if asks else None)
                return [one for one in (key, first, *others) if one is not None]
        raise _refuse(self._name, "cannot be opened with this password")

    def _load_key(self, load: Callable[..., PrivateKeyTypes], data: bytes) -> PrivateKeyTypes:
        with suppress(TypeError):  # it is encrypted
            return load(data, None, unsafe_skip_rsa_key_validation=True)  # see _choose_key
        try:
            return load(data, self._password(), unsafe_skip_rsa_key_validation=True)
        except (ValueError, TypeError) as error:
            raise _refuse(self._name, "cannot be opened with this password") from error

    def _password(self) -> bytes:
        if self._ask_password is None:
            raise _refuse(self._name, "is encrypted: decrypt it first, with `openssl pkey -in FILE`")
        return self._ask_password(self._name)


def _choose_key(keys: list[PrivateKeyTypes]) -> PrivateKeyTypes:
    if not keys:
        raise _refuse("key", "there is none: give the private key's file too, as privkey.pem")
    key = keys[0]
    if any(other.public_key() != key.public_key() for other in keys):
        raise _refuse("key", "there are several: give only that of the server's certificate")
    if isinstance(key, ec.EllipticCurvePrivateKey) and isinstance(key.curve, ec.SECP256R1 | ec.SECP384R1):
        return key
    if not isinstance(key, rsa.RSAPrivateKey) or key.key_size not in RSA_BITS:
        raise _refuse("key", "must be RSA of 2048 to 8192 bits, or ECDSA on P-256 or P-384: browsers take no other")
    if not _is_consistent(key.private_numbers()):
        raise _refuse("key", "is damaged: copy it again")
    return key


def _is_consistent(key: rsa.RSAPrivateNumbers) -> bool:
    """Check what a proxy checks. The library would test the primes too, and stop all threads for up to seconds."""
    n, e = key.public_numbers.n, key.public_numbers.e
    if min(key.p, key.q, e) < 3 or e >= 2**31 or n % 2 == 0 or key.p * key.q != n or key.d >= n:
        return False
    halves = ((key.p, key.dmp1), (key.q, key.dmq1))
    inverse = key.iqmp < key.p and key.iqmp * key.q % key.p == 1
    return inverse and all(part == key.d % (prime - 1) and part * e % (prime - 1) == 1 for prime, part in halves)


def _choose_first(certificates: list[x509.Certificate], key: PrivateKeyTypes) -> x509.Certificate:
    matching = [one for one in certificates if one.public_key() == key.public_key()]
    if not matching:
        raise _refuse("key", "does not belong to any of the certificates: give the key that it was requested with")
    return max(matching, key=lambda one: one.not_valid_after_utc)


def _order(first: x509.Certificate, certificates: list[x509.Certificate]) -> list[x509.Certificate]:
    """Return `first` and its issuers, one after the other; what has nothing to do with it is left out."""
    ordered = [first]
    for one in ordered:  # grows meanwhile
        if one.issuer != one.subject:
            ordered += [other for other in certificates if other.subject == one.issuer and other not in ordered]
    return ordered


def _check(first: x509.Certificate, chain: CertificateChain) -> None:
    if not chain.hosts:
        cure = "browsers ignore the common name; with openssl add `-addext subjectAltName=DNS:HOST`"
        raise _refuse("certificate", f"names no host as a subject alternative name: {cure}")
    serving = {ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE}
    if any(isinstance(one.value, x509.ExtendedKeyUsage) and serving.isdisjoint(one.value) for one in first.extensions):
        raise _refuse("certificate", "is not for servers: have one issued with the extended key usage serverAuth")
    if first.serial_number < 0:
        raise _refuse("certificate", "has a negative serial number, which proxies refuse: have it issued again")
    if len(chain.pem) > CHAIN_BYTES_MAX:
        raise _refuse("certificate", f"has {len(chain.pem)} bytes with its issuers; the limit is {CHAIN_BYTES_MAX}")


def _refuse(field: str, words: str) -> InvalidSpec:
    return InvalidSpec([Problem(field, words)])
