"""Encrypt and decrypt the recovery key and the credentials of targets. The etcd key is the encryption label."""

from __future__ import annotations

import base64
import json
import os
from dataclasses import asdict, replace

from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.coordinator.identity.secret_encryption import decrypt_value, encrypt_private_key
from cloudless.core import keys
from cloudless.core.model import BackupTargetRecord, RecoveryKeyRecord
from cloudless.core.state import View
from cloudless.core.text.recovery_keys import format_recovery_key
from cloudless.core.volume_backups.catalog import find_recovery_key
from cloudless.core.volume_backups.targets import TargetCredentials
from cloudless.errors import WrongKey
from cloudless.observability.secret_filter import register_secret

RECOVERY_KEY_BYTES = 30


def generate_recovery_key(issuer: Issuer) -> RecoveryKeyRecord:
    key = format_recovery_key(base64.b32encode(os.urandom(RECOVERY_KEY_BYTES)).decode())
    return RecoveryKeyRecord(secret=encrypt_private_key(issuer.get_cluster_key(), key.encode(), keys.RECOVERY_KEY))


def decrypt_recovery_key(view: View, issuer: Issuer) -> str:
    record = find_recovery_key(view)
    if record is None:
        raise WrongKey("the cluster state contains no readable recovery key", hint="run `cloudless cluster doctor`")
    key = decrypt_value(issuer, record.secret, keys.RECOVERY_KEY).decode()
    register_secret(key)
    return key


def with_credentials(
    issuer: Issuer, target: BackupTargetRecord, credentials: TargetCredentials, pruning: TargetCredentials | None
) -> BackupTargetRecord:
    plaintext = json.dumps({"backup": asdict(credentials), "pruning": asdict(pruning or credentials)})
    secret = encrypt_private_key(issuer.get_cluster_key(), plaintext.encode(), keys.backup_target(target.name))
    return replace(target, secret=secret, has_pruning_credentials=pruning is not None)


def decrypt_credentials(issuer: Issuer, target: BackupTargetRecord, *, pruning: bool = False) -> TargetCredentials:
    if target.secret is None:
        return TargetCredentials()
    stored = json.loads(decrypt_value(issuer, target.secret, keys.backup_target(target.name)))
    credentials = TargetCredentials(**stored["pruning" if pruning else "backup"])
    for secret in filter(None, (credentials.s3_secret_access_key, credentials.s3_session_token)):
        register_secret(secret)
    return credentials
