"""The setup that `test_file_format` shares with other test modules."""

from __future__ import annotations

import hashlib
import random
from collections.abc import Iterable

from cloudless.core.backups.state import IDENTITY, STATE, BackupMember, Manifest, Part

SECRET = b"a long enough passphrase"
CONTENTS = {STATE: random.Random(1).randbytes(700_000) + bytes(300_000), IDENTITY: b"keys"}


def manifest_of(contents: dict[str, bytes]) -> Manifest:
    parts = tuple(
        Part(name=name, size_bytes=len(content), sha256=hashlib.sha256(content).hexdigest())
        for name, content in contents.items()
    )
    return Manifest(
        cluster_id="c1", etcd_cluster_id="beef", revision=7, state_digest="0" * 32, created_at_ms=1_700_000_000_000,
        created_by="coordinator-1", cloudless_version="0.1.0", etcd_version="3.5.30", parts=parts,
        members=(BackupMember(name="coordinator-1", peer_urls=("http://h:1",)),),
    )  # fmt: skip


def pieces_of(contents: dict[str, bytes], size: int = 10_007) -> Iterable[bytes]:
    whole = b"".join(contents.values())
    return (whole[at : at + size] for at in range(0, len(whole), size))
