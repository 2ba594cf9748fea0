"""Encrypt and decrypt backups as a stream of authenticated chunks. Memory usage does not depend on the size of the
backup.

    key     scrypt(passphrase or key file content, salt); 256 bits, different for every file
    chunk   AES-256-GCM; nonce = 7 random bytes per file, a 4-byte counter and a 1-byte last-chunk flag
            associated data = SHA-256 of the file header, which authenticates the manifest

This is the STREAM construction (Hoang, Reyhanitabar, Rogaway, Vizár 2015). Decryption fails if a chunk is modified,
moved, omitted or appended. The `check` value in the header distinguishes a wrong key from a damaged file.

An unencrypted stream has the same layout. Only the hashes in the manifest protect it, so accidental damage is detected
but tampering is not.
"""

from __future__ import annotations

import hashlib
import hmac
import secrets
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Protocol

from cloudless.core.text.encodings import find_encoding
from cloudless.errors import CorruptBackup, FieldViolation, InvalidSpec, WrongKey

AES_GCM = "aes-256-gcm"
NONE = "none"
SECRET_LENGTH_MIN = 12
# Each guess costs 32 MiB of memory and a tenth of a second.
_SCRYPT_N, _SCRYPT_R, _SCRYPT_P = 1 << 15, 8, 1
# The header is untrusted, so limit the memory that its parameters can require (256 MiB).
_SCRYPT_N_MAX, _SCRYPT_R_MAX, _SCRYPT_P_MAX = 1 << 18, 8, 4
_KEY_CHECK_MESSAGE = b"cloudless backup key"


class ChunkCipher(Protocol):
    """A function that encrypts or decrypts the chunks of one file.

    Chunks must be passed in order, with `last` set for the final chunk.
    """

    def __call__(self, chunk: bytes, *, last: bool) -> bytes: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class EncryptionParams:
    """The encryption parameters in a backup header. An unencrypted backup sets only `cipher`."""

    cipher: str
    salt: bytes = b""
    nonce_prefix: bytes = b""
    check: bytes = b""
    n: int = 0
    r: int = 0
    p: int = 0

    @property
    def encrypted(self) -> bool:
        return self.cipher != NONE

    def to_document(self) -> dict[str, Any]:
        if not self.encrypted:
            return {"cipher": NONE}
        kdf = {"name": "scrypt", "salt": self.salt.hex(), "n": self.n, "r": self.r, "p": self.p}
        return {"cipher": self.cipher, "kdf": kdf, "nonce_prefix": self.nonce_prefix.hex(), "check": self.check.hex()}


def parse_encryption(document: Any) -> EncryptionParams:
    """Parse the encryption parameters from a backup header. Raises CorruptBackup."""
    try:
        if document["cipher"] == NONE:
            return EncryptionParams(cipher=NONE)
        kdf: Mapping[str, Any] = document["kdf"]
        sealing = EncryptionParams(
            cipher=document["cipher"],
            salt=bytes.fromhex(kdf["salt"]),
            n=int(kdf["n"]),
            r=int(kdf["r"]),
            p=int(kdf["p"]),
            nonce_prefix=bytes.fromhex(document["nonce_prefix"]),
            check=bytes.fromhex(document["check"]),
        )
        supported = sealing.cipher == AES_GCM and kdf["name"] == "scrypt"
    except (KeyError, TypeError, ValueError) as error:
        raise CorruptBackup(f"the backup's encryption parameters are invalid: {error!r}") from error
    valid_lengths = len(sealing.salt) >= 16 and len(sealing.nonce_prefix) == 7 and len(sealing.check) == 32
    within_limits = sealing.n <= _SCRYPT_N_MAX and sealing.r <= _SCRYPT_R_MAX and sealing.p <= _SCRYPT_P_MAX
    if not (supported and valid_lengths and within_limits):
        raise CorruptBackup(
            "the backup uses encryption parameters that this version does not support",
            hint="use the version of cloudless that created the backup",
        )
    return sealing


def normalize_secret(raw: bytes) -> bytes:
    """Convert a passphrase or the content of a key file to UTF-8, and strip surrounding whitespace such as a final
    newline. The secret then does not depend on the editor that saved it.

    Raises InvalidSpec if the secret is too short.
    """
    secret = _normalize_text(raw)
    if len(secret) < SECRET_LENGTH_MIN:
        raise InvalidSpec(
            [
                FieldViolation(
                    "key",
                    f"the backup key must be at least {SECRET_LENGTH_MIN} characters long, but it has "
                    f"{len(secret)} characters",
                )
            ],
            hint="create a key file with `openssl rand -base64 32`, and store a copy separately from the backups",
        )
    return secret


def _normalize_text(raw: bytes) -> bytes:
    """Convert a secret to UTF-8 and strip the surrounding whitespace. A byte order mark is removed. Binary secrets are
    only stripped.
    """
    encoding = find_encoding(raw)
    try:
        return (raw if encoding == "utf-8" else raw.decode(encoding).encode()).strip()
    except UnicodeError:  # Random bytes that happen to start with a byte order mark.
        return raw.strip()


def generate_encryption(secret: bytes | None) -> tuple[EncryptionParams, bytes]:
    """Generate the encryption parameters and the encryption key for a new backup.

    If `secret` is None, the backup is not encrypted.
    """
    if secret is None:
        return EncryptionParams(cipher=NONE), b""
    secret = normalize_secret(secret)
    salt = secrets.token_bytes(16)
    sealing = EncryptionParams(cipher=AES_GCM, salt=salt, n=_SCRYPT_N, r=_SCRYPT_R, p=_SCRYPT_P)
    key = _derive(secret, sealing)
    return EncryptionParams(
        cipher=AES_GCM,
        salt=salt,
        n=_SCRYPT_N,
        r=_SCRYPT_R,
        p=_SCRYPT_P,
        nonce_prefix=secrets.token_bytes(7),
        check=_key_check_value(key),
    ), key


def derive_backup_key(sealing: EncryptionParams, secret: bytes | None) -> bytes:
    """Derive the encryption key of a backup, and verify that the key is correct. Raises WrongKey."""
    if not sealing.encrypted:
        return b""
    if secret is None:
        raise WrongKey(
            "the backup is encrypted", hint="provide the backup key with --key-file or CLOUDLESS_BACKUP_KEY_FILE"
        )
    # In a backup of version 0.1, the secret is the raw content of the file without line endings.
    for candidate in dict.fromkeys((_normalize_text(secret), secret.strip(b"\r\n"))):
        key = _derive(candidate, sealing)
        if hmac.compare_digest(_key_check_value(key), sealing.check):
            return key
    raise WrongKey(
        "the key does not match this backup", hint="use the key that was configured when the backup was created"
    )


def build_encryptor(sealing: EncryptionParams, key: bytes, header_sha256: bytes) -> ChunkCipher:
    """Return a function that encrypts the chunks of a backup file. The chunks must be passed in order."""
    return _AesGcmStream(sealing, key, header_sha256, opens=False) if sealing.encrypted else _passthrough


def build_decryptor(sealing: EncryptionParams, key: bytes, header_sha256: bytes) -> ChunkCipher:
    """Return a function that decrypts the chunks of a backup file. The function raises CorruptBackup if a chunk has
    been modified.
    """
    return _AesGcmStream(sealing, key, header_sha256, opens=True) if sealing.encrypted else _passthrough


def _passthrough(chunk: bytes, *, last: bool) -> bytes:
    return chunk


class _AesGcmStream:
    def __init__(self, sealing: EncryptionParams, key: bytes, header_sha256: bytes, *, opens: bool) -> None:
        # Import lazily, because the import takes a tenth of a second and unencrypted backups do not need it.
        from cryptography.exceptions import InvalidTag
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self._invalid: type[Exception] = InvalidTag
        self._transform = AESGCM(key).decrypt if opens else AESGCM(key).encrypt
        self._prefix = sealing.nonce_prefix
        self._header = header_sha256
        self._count = 0

    def __call__(self, chunk: bytes, *, last: bool) -> bytes:
        nonce = self._prefix + self._count.to_bytes(4, "big") + bytes([last])
        self._count += 1
        try:
            return self._transform(nonce, chunk, self._header)
        except self._invalid as error:
            raise CorruptBackup(
                f"chunk {self._count} of the backup has been modified or is out of order", hint="use another backup"
            ) from error


def _derive(secret: bytes, sealing: EncryptionParams) -> bytes:
    memory = 128 * sealing.n * sealing.r * sealing.p + (16 << 20)
    try:
        return hashlib.scrypt(secret, salt=sealing.salt, n=sealing.n, r=sealing.r, p=sealing.p, maxmem=memory, dklen=32)
    except ValueError as error:  # scrypt rejects the parameters.
        raise CorruptBackup(f"the backup's key derivation parameters are invalid: {error}") from error


def _key_check_value(key: bytes) -> bytes:
    return hmac.digest(key, _KEY_CHECK_MESSAGE, "sha256")
