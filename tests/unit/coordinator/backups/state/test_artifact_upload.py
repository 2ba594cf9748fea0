"""The upload of a state's images continues if some of them are deleted in the meantime."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

from cloudless.coordinator.backups.recovery.artifact_batch import ArtifactBatch
from cloudless.coordinator.backups.recovery.state_uploader import StateUploader
from cloudless.core import keys
from cloudless.core.model import ArtifactHolder, ArtifactKind, ArtifactRecord, ArtifactVersion
from cloudless.core.plan import Change
from cloudless.errors import BackupError
from tests.harness.builders import TestCluster


async def test_a_pruned_image_does_not_fail_the_upload(monkeypatch, tmp_path):
    cluster = TestCluster()
    cluster.add_node("n1")
    holder = ArtifactHolder(node_id="n1", agent_id=cluster.machine.nodes["n1"].info.agent_id)
    for name in "abc":
        versions = (ArtifactVersion(digest=name, holders=(holder,)),)
        record = ArtifactRecord(namespace="shop", kind=ArtifactKind.IMAGE, name=name, versions=versions)
        cluster.put(keys.artifact("shop", "image", name), record)

    async def upload(batch, version, stage):
        if version.digest != "c":
            cluster.commit([Change(deletes=tuple(keys.artifact("shop", "image", name) for name in "ab"))])
            raise BackupError("the image is not stored on this node")

    monkeypatch.setattr(ArtifactBatch, "upload", upload)
    monkeypatch.setattr(StateUploader, "_list_or_initialize", AsyncMock(return_value=set()))
    monkeypatch.setattr(StateUploader, "_open_artifacts", lambda *_: None)
    uploader, on_stored = StateUploader(cluster.machine, None, None, None), AsyncMock()
    await uploader.upload_artifacts(
        SimpleNamespace(name="offsite"), ["shop/a", "shop/b", "shop/c"], tmp_path, on_stored
    )
    on_stored.assert_awaited_once_with("shop/c")
