"""Create restic repositories whose key is cheap to derive. With a normal key, every command would take a second."""

import hashlib
import json
import os
import shlex
import shutil
import subprocess
import sys
from base64 import b64decode, b64encode
from pathlib import Path

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

from cloudless.core.backups.volumes.repository_access import RepositoryAccess
from tests.architecture.tree import ROOT

MASTER_KEY = bytes(range(64))


def create_repository(path, *passwords):
    """Create an empty repository in a directory, and return the access with the first password."""
    passwords = passwords or ("the-test-password",)
    for name in ("data", "index", "keys", "locks", "snapshots"):
        (path / name).mkdir(parents=True, exist_ok=True)
    config = {"version": 2, "id": os.urandom(32).hex(), "chunker_polynomial": "3da3358b4dc173"}
    (path / "config").write_bytes(_encrypt(MASTER_KEY, config))
    for password in passwords:
        _add_key(path, password)
    return RepositoryAccess(location=str(path), password=passwords[0])


def _add_key(path, password):
    master = {"encrypt": MASTER_KEY[:32], "mac": {"k": MASTER_KEY[32:48], "r": MASTER_KEY[48:]}}
    salt = os.urandom(64)
    data = _encrypt(hashlib.scrypt(password.encode(), salt=salt, n=2, r=1, p=1, dklen=64), master)
    _save(path / "keys", _to_json({"kdf": "scrypt", "N": 2, "r": 1, "p": 1, "salt": salt, "data": data}))


def write_wrapper(directory):
    """Return the path of a program that runs restic, but creates local repositories and their keys like this module."""
    path = directory / "restic"
    restic, python, root = map(shlex.quote, (shutil.which("restic") or "restic", sys.executable, str(ROOT)))
    path.write_text(f"""#!/bin/sh
        case "$RESTIC_REPOSITORY $* " in /*" init "* | /*" key add "*)
            PYTHONPATH={root} exec {python} -m {__name__} "$@"
        esac
        PWD=/proc/self/cwd exec {restic} "$@"
    """)
    path.chmod(0o755)
    return str(path)


def add_lock(path, host, created_at):
    """Add the exclusive lock of a process that no longer exists."""
    impossible_pid = 2**22 + 1
    lock = {"time": created_at.isoformat(), "exclusive": True, "hostname": host, "pid": impossible_pid}
    _save(path / "locks", _encrypt(MASTER_KEY, lock))


def add_snapshot(path, tags):
    """Add a snapshot without data from 1970. Like a real backup, it adds an index file."""
    snapshot = {"time": "1970-01-01T00:00:01Z", "tree": os.urandom(32).hex(), "paths": ["/"], "tags": tags}
    blob = {"id": snapshot["tree"], "type": "tree", "offset": 0, "length": 100}
    _save(path / "snapshots", _encrypt(MASTER_KEY, snapshot))
    _save(path / "index", _encrypt(MASTER_KEY, {"packs": [{"id": os.urandom(32).hex(), "blobs": [blob]}]}))


def copy_snapshot(path, key_file, snapshot_id, changes):
    """Add a copy of a real snapshot for each mapping of changed fields."""
    restic = ["restic", "-r", path, "--password-file", key_file, "--no-lock", "--no-cache", "cat"]
    master, snapshot = (
        json.loads(subprocess.check_output([*restic, *what])) for what in (["masterkey"], ["snapshot", snapshot_id])
    )
    key = b"".join(map(b64decode, (master["encrypt"], master["mac"]["k"], master["mac"]["r"])))
    for fields in changes:
        _save(path / "snapshots", _encrypt(key, snapshot | fields))


def _save(directory, content):
    (directory / hashlib.sha256(content).hexdigest()).write_bytes(content)


def _to_json(document):
    return json.dumps(document, default=lambda value: b64encode(value).decode()).encode()


def _encrypt(key, document):
    nonce = os.urandom(16)
    ciphertext = Cipher(algorithms.AES(key[:32]), modes.CTR(nonce)).encryptor().update(_to_json(document))
    mask = Cipher(algorithms.AES(key[32:48]), modes.ECB()).encryptor().update(nonce)
    return nonce + ciphertext + Poly1305.generate_tag(key[48:] + mask, ciphertext)


if __name__ == "__main__":
    repository = Path(os.environ["RESTIC_REPOSITORY"])
    if "init" in sys.argv:
        create_repository(repository, os.environ["RESTIC_PASSWORD"])
    else:
        _add_key(repository, Path(sys.argv[-1].removeprefix("--new-password-file=")).read_text().strip())
