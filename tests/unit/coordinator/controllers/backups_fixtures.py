"""The setup that `test_backups` shares with other test modules."""

from __future__ import annotations

from cloudless.core.backups.state import Manifest, Part

MANIFEST = Manifest(
    cluster_id="c1", etcd_cluster_id="1", revision=5, state_digest="0" * 32, created_at_ms=0, created_by="own",
    cloudless_version="0", etcd_version="3.5.30", proven=True,
    parts=(Part(name="state", size_bytes=1, sha256="0" * 64),),
)  # fmt: skip
