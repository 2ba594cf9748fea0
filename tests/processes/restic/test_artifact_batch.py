"""The images of a project share their files during the upload, and each snapshot is still complete."""

import hashlib
from functools import partial

import pytest

from cloudless.adapters.restic.repository import Repository
from cloudless.coordinator.backups.recovery.artifact_batch import ArtifactBatch
from cloudless.coordinator.backups.recovery.staging import stage_artifact
from cloudless.core.artifacts.file_index import Entry, EntryKind
from cloudless.core.artifacts.index_encoding import digest_of, encode_index
from cloudless.core.backups.recovery.target_layout import index_artifacts
from cloudless.core.model import ArtifactVersion
from cloudless.errors import Unavailable
from cloudless.rpc.v1.artifact_pb2 import ArtifactRef
from tests.restic_binary import needs_restic

pytestmark = needs_restic


class Image:
    def __init__(self, *layers):
        self.layers, self.sent, self.is_damaged = layers, [], False
        files = (
            Entry(path=str(number), kind=EntryKind.FILE, mode=0o644, sha256=name_of(layer), size_bytes=len(layer))
            for number, layer in enumerate(layers)
        )
        self.index = encode_index((Entry(path=".", kind=EntryKind.DIRECTORY, mode=0o755), *files))
        self.digest = digest_of(self.index)

    async def read(self, node_id, request):
        if not request.HasField("blobs"):
            yield self.index
        for position in request.blobs.positions:
            self.sent.append(self.layers[position])
            yield self.layers[position].upper() if self.is_damaged else self.layers[position]

    async def upload(self, batch):
        stage = partial(stage_artifact, self.read, "n1", ArtifactRef(digest=self.digest))
        await batch.upload(ArtifactVersion(digest=self.digest), stage)


def name_of(layer):
    return hashlib.sha256(layer).hexdigest()


async def test_a_shared_layer_is_fetched_once_and_a_damaged_one_is_not_kept(tmp_path, access):
    repository = Repository(access)
    (tmp_path / "work").mkdir()
    batch = ArtifactBatch(repository, tmp_path / "work")
    web, database, base = Image(b"base", b"web"), Image(b"base", b"sql"), Image(b"base")
    await web.upload(batch)
    database.is_damaged = True
    with pytest.raises(Unavailable, match="damaged file"):
        await database.upload(batch)
    database.is_damaged = False
    await database.upload(batch)
    await base.upload(batch)
    assert (web.sent, database.sent, base.sent) == ([b"base", b"web"], [b"sql", b"sql"], [])
    snapshots = index_artifacts(await repository.list_snapshots())
    for image in (web, database, base):
        await repository.restore(snapshots[image.digest].id, tmp_path / image.digest)
        files = {path.name: path.read_bytes() for path in (tmp_path / image.digest / "artifact").iterdir()}
        assert files == {"index": image.index, **{name_of(layer): layer for layer in image.layers}}
