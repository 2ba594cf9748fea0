"""Decrypt and re-encrypt stored secrets, registry credentials and private keys. Re-encryption is needed when the
cluster key is rotated.
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.adapters.pki.encryption import ClusterKey
from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.core import keys
from cloudless.core.encrypted_fields import Ciphertext, replace_ciphertexts
from cloudless.core.identity.key_rotation import list_encrypted_entries
from cloudless.core.model import (
    NotificationDestination,
    SecretRecord,
    SecretVersion,
)
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.secrets import encryption_label
from cloudless.core.state import View
from cloudless.rpc.codec import encode_record

REENCRYPT_BYTES_MAX = 600_000
REENCRYPT_RECORDS_MAX = 100
"""The limits of one change, so that it fits into one transaction."""


def decrypt_value(issuer: Issuer, version: SecretVersion, label: str) -> bytes:
    """Decrypt a stored value with the cluster key. `label` must be the label that was used for encryption.

    Raises Unavailable if the cluster key is missing, and BadCredentials if the ciphertext was modified.
    """
    return issuer.get_key(version.sealed_with).decrypt(version.sealed, label)


def decrypt_secret_version(issuer: Issuer, record: SecretRecord, version: SecretVersion) -> bytes:
    """Return the plaintext value of the given secret version. Raises the same errors as `decrypt_value`."""
    return decrypt_value(issuer, version, encryption_label(record.namespace, record.name, version.number))


def plan_secret_reencryption(view: View, issuer: Issuer, key: ClusterKey) -> Change | None:
    """Plan a write that re-encrypts the next batch of records with a new cluster key.

    The CAs are excluded, because their re-encryption activates the key. Return None if everything else is already
    encrypted with `key`. Raises the same errors as `decrypt_value`.
    """

    def reencrypt(old: Ciphertext) -> bytes:
        plaintext = issuer.get_key(old.key_name).decrypt(old.data, old.label) if old.key_name else old.data
        return key.encrypt(plaintext, old.label)

    puts: list[PutRecord] = []
    preconditions, size = [], 0
    for entry in list_encrypted_entries(view):
        if entry.parsed.kind is keys.Kind.AUTHORITY:
            continue
        if (record := replace_ciphertexts(entry.parsed, entry.record, key.name, reencrypt)) != entry.record:
            size += len(encode_record(record))
            if len(puts) == REENCRYPT_RECORDS_MAX or (puts and size > REENCRYPT_BYTES_MAX):
                break
            puts.append(PutRecord(entry.key, record))
            preconditions.append(Precondition(entry.key, entry.mod_revision))
    reason = f"re-encrypt {len(puts)} records with cluster key {key.name}"
    return Change(puts=tuple(puts), preconditions=tuple(preconditions), reason=reason) if puts else None


def encrypt_private_key(key: ClusterKey | None, pem: bytes, label: str) -> SecretVersion:
    """Encrypt a certificate's private key for storage.

    If `key` is None, the cluster runs without TLS and the private key is stored as plaintext.
    """
    return SecretVersion(number=1, sealed=key.encrypt(pem, label) if key else pem, sealed_with=key.name if key else "")


def decrypt_private_key(issuer: Issuer, stored: SecretVersion, label: str) -> bytes:
    """Decrypt a private key that `encrypt_private_key` stored. Raises the same errors as `decrypt_value`."""
    return decrypt_value(issuer, stored, label) if stored.sealed_with else stored.sealed


def encrypt_destination_url(key: ClusterKey, destination: NotificationDestination, url: str) -> NotificationDestination:
    sealed_url = key.encrypt(url.encode(), keys.notification_destination(destination.name))
    return replace(destination, sealed_url=sealed_url, sealed_with=key.name)


def decrypt_destination_url(issuer: Issuer, destination: NotificationDestination) -> str:
    """Raises the same errors as `decrypt_value`."""
    label = keys.notification_destination(destination.name)
    return issuer.get_key(destination.sealed_with).decrypt(destination.sealed_url, label).decode()
