"""The setup that `test_state_repository` shares with other test modules."""

import asyncio
import hashlib
import json
from dataclasses import replace

from cloudless.adapters.restic.repository import Repository
from cloudless.adapters.state_backups.file_format import write_backup
from cloudless.cli.machines.recovery_source import read_source
from cloudless.coordinator.backups.recovery.target_maintenance import maintain_target
from cloudless.core.backups.recovery import target_layout as layout
from cloudless.core.backups.state import Part
from cloudless.core.backups.volumes.targets import MARKER_FILE, build_access
from tests.restic_repository import create_repository
from tests.unit.coordinator.controllers.backups_fixtures import MANIFEST


class Target:
    def __init__(self, root):
        self.root = root
        for path in ("cluster", "artifacts/shop"):
            create_repository(root / path, "the-key")
        (root / MARKER_FILE).touch()
        (root / "key").write_text("the-key\n")
        self.source = read_source(str(root), root / "key", {})

    def open(self, path):
        return Repository(build_access(self.source.target, self.source.credentials, path, "the-key"))

    def add_state(self, time_ms, *digests, version="0.9.0", generation=0):
        """Store a state, and return its new pack files."""
        directory, packs = self.root / layout.STATE_DIR, set(self.root.glob("cluster/data/*/*"))
        directory.mkdir(exist_ok=True)
        part = Part(name="state", size_bytes=1, sha256=hashlib.sha256(b"x").hexdigest())
        manifest = replace(MANIFEST, created_at_ms=time_ms, cloudless_version=version, parts=(part,))
        write_backup(directory / layout.STATE_FILE, manifest, [b"x"], None)
        (directory / layout.ARTIFACT_LIST_FILE).write_text(json.dumps({"shop": digests}))
        tags = layout.format_state_tags("offsite", ["shop"], free_ports=False)
        asyncio.run(self.source.open_states(generation).back_up(directory, tags, time_ms))
        return set(self.root.glob("cluster/data/*/*")) - packs

    def maintain(self, **options):
        return asyncio.run(maintain_target(self.open, self.root, 9000, prune=True, **options))

    def list_times(self):
        return [snapshot.time_ms for snapshot in asyncio.run(self.open("cluster").list_snapshots())]
