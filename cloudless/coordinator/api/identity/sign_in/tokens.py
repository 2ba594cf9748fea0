"""Generate session tokens, and encrypt them for the stored response that a retried request receives."""

from __future__ import annotations

import secrets

from cloudless.coordinator.identity.certificate_issuer import Issuer

ID_BYTES = 8
SECRET_BYTES = 32
_LABEL = "a console session token"


def generate_token(session_id: str = "") -> str:
    return f"{session_id or secrets.token_hex(ID_BYTES)}.{secrets.token_hex(SECRET_BYTES)}"


def encrypt_token(issuer: Issuer, token: str) -> str:
    return issuer.get_cluster_key().encrypt(token.encode(), _LABEL).hex()


def decrypt_token(issuer: Issuer, encrypted: str) -> str:
    return issuer.unseal(bytes.fromhex(encrypted), _LABEL).decode()
