"""Decrypt and re-encrypt stored secrets, registry credentials and private keys. Re-encryption is needed when the
cluster key is rotated.
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.adapters.pki.encryption import ClusterKey
from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.core import keys
from cloudless.core.model import (
    BackupTargetRecord,
    CertificateIssuer,
    IssuedCertificate,
    NotificationDestination,
    OidcProvider,
    OwnCertificate,
    RecoveryKeyRecord,
    RegistryLogin,
    SecretRecord,
    SecretVersion,
)
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.registry_logins import encryption_label as label_of_login
from cloudless.core.registry_logins import list_logins, with_reencrypted_password
from cloudless.core.secrets import encryption_label, list_secrets
from cloudless.core.state import View

REENCRYPT_BYTES_MAX = 600_000
REENCRYPT_SECRETS_MAX = 100
"""Maximum number of secrets to re-encrypt in one change, so that the change fits into one transaction."""
REENCRYPT_CERTIFICATES_MAX = 12


def decrypt_value(issuer: Issuer, version: SecretVersion, label: str) -> bytes:
    """Decrypt a stored value with the cluster key. `label` must be the label that was used for encryption.

    Raises Unavailable if the cluster key is missing, and BadCredentials if the ciphertext was modified.
    """
    return issuer.get_key(version.sealed_with).decrypt(version.sealed, label)


def decrypt_secret_version(issuer: Issuer, record: SecretRecord, version: SecretVersion) -> bytes:
    """Return the plaintext value of the given secret version. Raises the same errors as `decrypt_value`."""
    return decrypt_value(issuer, version, encryption_label(record.namespace, record.name, version.number))


def plan_secret_reencryption(view: View, issuer: Issuer, key: ClusterKey) -> Change | None:
    """Plan a write that re-encrypts the next batch of stored values with a new cluster key. The values are secrets,
    registry credentials or private keys.

    Return None if everything is already encrypted with `key`. Raises the same errors as `decrypt_secret_version`.
    """
    puts: list[PutRecord] = []
    preconditions = []
    size = 0
    for entry in list_secrets(view):
        record = entry.record
        if all(version.sealed_with == key.name for version in record.versions):
            continue
        size += sum(len(version.sealed) for version in record.versions)
        if puts and size > REENCRYPT_BYTES_MAX:
            break
        store_key = keys.secret(record.namespace, record.name)
        puts.append(PutRecord(store_key, replace(record, versions=tuple(_reencrypt_versions(issuer, record, key)))))
        preconditions.append(Precondition(store_key, entry.mod_revision))
        if len(puts) == REENCRYPT_SECRETS_MAX:
            break
    for login in list_logins(view):
        if (
            login.record.password.sealed_with != key.name
            and len(puts) < REENCRYPT_SECRETS_MAX
            and size <= REENCRYPT_BYTES_MAX
        ):
            size += len(login.record.password.sealed)
            store_key = keys.registry_login(login.record.namespace, login.record.registry)
            puts.append(PutRecord(store_key, _reencrypt_login(issuer, login.record, key)))
            preconditions.append(Precondition(store_key, login.mod_revision))
    reason = f"re-encrypt {len(puts)} stored secrets and registry passwords with cluster key {key.name}"
    if puts:
        return Change(puts=tuple(puts), preconditions=tuple(preconditions), reason=reason)
    return _plan_certificate_reencryption(view, issuer, key) or _plan_destination_reencryption(view, issuer, key)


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


def _plan_destination_reencryption(view: View, issuer: Issuer, key: ClusterKey) -> Change | None:
    puts, preconditions = [], []
    for entry in view.entries_of(keys.Kind.NOTIFICATION_DESTINATION).values():
        if isinstance(record := entry.record, NotificationDestination) and record.sealed_with != key.name:
            url = decrypt_destination_url(issuer, record)
            puts.append(PutRecord(entry.key, encrypt_destination_url(key, record, url)))
            preconditions.append(Precondition(entry.key, entry.mod_revision))
    reason = f"re-encrypt the URLs of {len(puts)} notification destinations with cluster key {key.name}"
    return Change(puts=tuple(puts), preconditions=tuple(preconditions), reason=reason) if puts else None


def _plan_certificate_reencryption(view: View, issuer: Issuer, key: ClusterKey) -> Change | None:
    def reseal(stored: SecretVersion, label: str) -> SecretVersion:
        if stored.sealed_with == key.name:
            return stored
        return replace(
            stored, sealed=key.encrypt(decrypt_private_key(issuer, stored, label), label), sealed_with=key.name
        )

    puts, preconditions = [], []
    kinds = (*keys.CERTIFICATE_KINDS, *keys.BACKUP_SECRET_KINDS, keys.Kind.OIDC_PROVIDER)
    for entry in (entry for kind in kinds for _, entry in sorted(view.entries_of(kind).items())):
        record = entry.record
        if isinstance(record, IssuedCertificate) and record.next_key is not None:
            record = replace(record, next_key=reseal(record.next_key, entry.key))
        if isinstance(record, IssuedCertificate | OwnCertificate | CertificateIssuer) and record.key is not None:
            record = replace(record, key=reseal(record.key, entry.key))
        if isinstance(record, RecoveryKeyRecord | BackupTargetRecord | OidcProvider) and record.secret is not None:
            record = replace(record, secret=reseal(record.secret, entry.key))
        if record != entry.record:
            puts.append(PutRecord(entry.key, record))
            preconditions.append(Precondition(entry.key, entry.mod_revision))
        if len(puts) == REENCRYPT_CERTIFICATES_MAX:
            break
    reason = f"re-encrypt {len(puts)} private keys and backup credentials with cluster key {key.name}"
    return Change(puts=tuple(puts), preconditions=tuple(preconditions), reason=reason) if puts else None


def _reencrypt_login(issuer: Issuer, login: RegistryLogin, key: ClusterKey) -> RegistryLogin:
    label = label_of_login(login)
    return with_reencrypted_password(login, key.encrypt(decrypt_value(issuer, login.password, label), label), key.name)


def _reencrypt_versions(issuer: Issuer, record: SecretRecord, key: ClusterKey) -> list[SecretVersion]:
    return [
        replace(
            version,
            sealed=key.encrypt(
                decrypt_secret_version(issuer, record, version),
                encryption_label(record.namespace, record.name, version.number),
            ),
            sealed_with=key.name,
        )
        for version in record.versions
    ]
