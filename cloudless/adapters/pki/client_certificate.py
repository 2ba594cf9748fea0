"""Load credentials into a TLS context without writing the plaintext key to disk. Python loads keys only from files."""

from __future__ import annotations

import os
import secrets
import ssl
import tempfile

from cryptography.hazmat.primitives import serialization

from cloudless.ports import Credentials


def load_client_certificate(context: ssl.SSLContext, credentials: Credentials) -> None:
    if not hasattr(os, "memfd_create"):
        return _load_from_encrypted_file(context, credentials)
    with open(os.memfd_create("identity"), "wb", buffering=0) as file:
        file.write(credentials.key_pem + credentials.chain_pem)
        context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")


def _load_from_encrypted_file(context: ssl.SSLContext, credentials: Credentials) -> None:
    """macOS has no in-memory files, so encrypt the key with a one-time password."""
    password = secrets.token_hex().encode()
    encrypted_key = serialization.load_pem_private_key(credentials.key_pem, None).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.BestAvailableEncryption(password)
    )
    with tempfile.NamedTemporaryFile() as file:
        file.write(encrypted_key + credentials.chain_pem)
        file.flush()
        context.load_cert_chain(file.name, password=password)
