"""Store the private key, certificate and trusted CAs of a cloudless process in a directory.

    <path>/identity.pem    the private key, certificate and CA certificate, in one file so that they change atomically
    <path>/roots.pem       the trusted CAs
    <path>/next.key        a key that has no certificate yet

A new key is written to disk before it is used in a request. A process that crashes after it was admitted but before it
received the response retries with the same key, which does not consume another use of its token. The directory has mode
0700, and the files have mode 0600.
"""

from __future__ import annotations

from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding

from cloudless.adapters.host.durable_files import remove_durably, write_durably
from cloudless.adapters.pki.certificate import find_issuer, read_certificates
from cloudless.adapters.pki.credentials import Credentials, build_credentials
from cloudless.adapters.pki.csr import key_to_pem, new_key, read_key
from cloudless.adapters.pki.private_files import make_private_directory, read_private
from cloudless.errors import BadCredentials


class IdentityDir:
    """A directory that stores one identity. It is created on demand. `unstored` is set after a failed write."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.identity_file = path / "identity.pem"
        self.roots_file = path / "roots.pem"
        self._next_key_file = path / "next.key"
        self.unstored: Credentials | None = None

    def load(self) -> Credentials | None:
        """Load the stored credentials, or return None if the process has not enrolled yet. Raises BadCredentials."""
        identity_pem, roots = read_private(self.identity_file), read_private(self.roots_file)
        if identity_pem is None:
            return None
        chain_start = identity_pem.find(b"-----BEGIN CERTIFICATE-----")
        if chain_start < 0 or roots is None:
            raise BadCredentials(
                f"{self.identity_file if chain_start < 0 else self.roots_file} is incomplete",
                hint=f"remove the directory {self.path}, then enroll again with a new join token",
            )
        return build_credentials(identity_pem[chain_start:], identity_pem[:chain_start], roots)

    def prepare_key(self) -> ec.EllipticCurvePrivateKey:
        """Return the private key to use for a certificate signing request. If an earlier enrollment attempt created a
        key, that key is reused.
        """
        make_private_directory(self.path)
        existing_key = read_private(self._next_key_file)
        if existing_key is not None:
            try:
                return read_key(existing_key, str(self._next_key_file))
            except BadCredentials:
                pass  # no certificate was received for this key, so it can be replaced
        key = new_key()
        write_durably(self._next_key_file, key_to_pem(key).encode())
        return key

    def store(self, credentials: Credentials) -> None:
        """Write credentials to disk. After an interruption at any step, the stored certificate still has its CA."""
        self.unstored = credentials
        make_private_directory(self.path)
        old_roots = self._read_needed_roots(credentials.roots_pem)
        if old_roots:
            write_durably(self.roots_file, _ensure_newline(credentials.roots_pem) + old_roots)
        else:
            write_durably(self.roots_file, credentials.roots_pem)
        write_durably(self.identity_file, _ensure_newline(credentials.key_pem) + credentials.chain_pem)
        if old_roots:
            write_durably(self.roots_file, credentials.roots_pem)
        remove_durably(self._next_key_file)
        self.unstored = None

    def clear(self) -> None:
        """Delete the stored credentials, the trusted CA certificates, and any private key from an unfinished
        enrollment.
        """
        for file in (self.identity_file, self._next_key_file, self.roots_file):
            if self.path.is_dir():
                remove_durably(file)

    def _read_needed_roots(self, new_roots_pem: bytes) -> bytes:
        """Return the CA of the stored certificate if the new roots lack it."""
        try:
            stored = self.load()
        except BadCredentials:
            return b""
        if stored is None:
            return b""
        leaf = read_certificates(stored.chain_pem)[0]
        issuer = find_issuer(leaf, read_certificates(stored.roots_pem))
        if issuer is None or find_issuer(leaf, read_certificates(new_roots_pem)) is not None:
            return b""
        return issuer.public_bytes(Encoding.PEM)


def _ensure_newline(pem: bytes) -> bytes:
    return pem if pem.endswith(b"\n") else pem + b"\n"
