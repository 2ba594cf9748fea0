"""Create restic repositories whose key is cheap to derive. With a normal key, every command would take a second."""

import hashlib
import json
import os
from base64 import b64encode

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

from cloudless.core.volume_backups.repository_access import RepositoryAccess

MASTER_KEY = bytes(range(64))


def create_repository(path, *passwords):
    """Create an empty repository in a directory, and return the access with the first password."""
    passwords = passwords or ("the-test-password",)
    for name in ("data", "index", "keys", "locks", "snapshots"):
        (path / name).mkdir(parents=True)
    config = {"version": 2, "id": os.urandom(32).hex(), "chunker_polynomial": "3da3358b4dc173"}
    (path / "config").write_bytes(_encrypt(MASTER_KEY, config))
    master = {"encrypt": MASTER_KEY[:32], "mac": {"k": MASTER_KEY[32:48], "r": MASTER_KEY[48:]}}
    for password in passwords:
        salt = os.urandom(64)
        data = _encrypt(hashlib.scrypt(password.encode(), salt=salt, n=2, r=1, p=1, dklen=64), master)
        _save(path / "keys", _to_json({"kdf": "scrypt", "N": 2, "r": 1, "p": 1, "salt": salt, "data": data}))
    return RepositoryAccess(location=str(path), password=passwords[0])


def add_lock(path, host, created_at):
    """Add the exclusive lock of a process that no longer exists."""
    impossible_pid = 2**22 + 1
    lock = {"time": created_at.isoformat(), "exclusive": True, "hostname": host, "pid": impossible_pid}
    _save(path / "locks", _encrypt(MASTER_KEY, lock))


def _save(directory, content):
    (directory / hashlib.sha256(content).hexdigest()).write_bytes(content)


def _to_json(document):
    return json.dumps(document, default=lambda value: b64encode(value).decode()).encode()


def _encrypt(key, document):
    nonce = os.urandom(16)
    ciphertext = Cipher(algorithms.AES(key[:32]), modes.CTR(nonce)).encryptor().update(_to_json(document))
    mask = Cipher(algorithms.AES(key[32:48]), modes.ECB()).encryptor().update(nonce)
    return nonce + ciphertext + Poly1305.generate_tag(key[48:] + mask, ciphertext)
