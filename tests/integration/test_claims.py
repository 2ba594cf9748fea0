"""A claim from its import on: workloads share it, it follows a folder, and it moves with all of them."""

import pytest

from cloudless.client.operations.artifacts.artifact_push import push_folder
from cloudless.client.operations.volumes.volume_archive import read_archive
from cloudless.client.operations.volumes.volume_import import import_volume
from cloudless.client.transport.rpc_catalog import DELETE_VOLUME, DELETE_WORKLOAD, LIST_VOLUMES, MOVE_VOLUME
from cloudless.errors import AlreadyExists, InvalidSpec
from cloudless.rpc.v1.volume_pb2 import DeleteVolumeRequest, ListVolumesRequest, MoveVolumeRequest
from cloudless.rpc.v1.workload_pb2 import DeleteWorkloadRequest
from tests.integration.cluster import manifest_of
from tests.live_files import glob_live

pytestmark = [pytest.mark.integration, pytest.mark.root]

SHOW = 'echo $CLOUDLESS_NODE_ID $(cat /mnt/*) > "$SEEN.new"; mv "$SEEN.new" "$SEEN"; exec sleep 1000000'


def test_imported_data_are_shared_follow_a_folder_and_move(cluster, tmp_path):
    client, source = cluster.client(), tmp_path / "source"
    (source / "site").mkdir(parents=True)
    (source / "site/page").write_text("one\n")
    (source / "site/rows").write_text("rows\n")

    def volumes():
        return [one for one in cluster.call(LIST_VOLUMES, ListVolumesRequest()).volumes if one.name == "files"]

    def run(name, **more):
        volume = {"name": "v", "mountPath": "/mnt", "persistent": True, "claim": "files", "subPath": "site", **more}
        spec = {"command": ["sh", "-c", SHOW], "volumes": [volume], "securityContext": {"runAsNonRoot": False}}
        cluster.apply(manifest_of(name, env={"SEEN": str(tmp_path / name)}, **spec))

    def wait_for(name, *words):
        seen = tmp_path / name
        cluster.until(lambda: seen.exists() and seen.read_text().split() == list(words), f"{name} sees {words}")

    def push(page):
        (source / "site/page").write_text(f"{page}\n")
        push_folder(client, "default", "site", source)
        run("app", folder="site")

    def break_off():
        yield from read_archive(str(source))
        raise BrokenPipeError

    with pytest.raises(BrokenPipeError):
        import_volume(client, "default", "files", break_off())
    with pytest.raises(InvalidSpec, match="not a complete"):
        import_volume(client, "default", "files", [b"no archive" * 2_000_000])
    assert not volumes()
    home = import_volume(client, "default", "files", read_archive(str(source)), request_id="first")
    assert import_volume(client, "default", "files", [], request_id="first") == home
    with pytest.raises(AlreadyExists):
        import_volume(client, "default", "files", [])

    (source / "site/rows").write_text("stale\n")
    run("backup", readOnly=True)
    push("one")
    for name in ("backup", "app"):
        wait_for(name, home, "one", "rows")
    cluster.until(lambda: any("site/rows" in task.observed.message for task in cluster.tasks("app")), "it says so")

    target = next(agent.name for agent in cluster.agents if agent.name != home)
    cluster.call(MOVE_VOLUME, MoveVolumeRequest(name="files", node_id=target))
    wait_for("backup", target, "one", "rows")
    push("two")
    wait_for("app", target, "two", "rows")

    for name in ("backup", "app"):
        assert cluster.call(DELETE_WORKLOAD, DeleteWorkloadRequest(name=name)).kept_volumes == ["files"]
    cluster.until(lambda: [one.state for one in volumes()] == ["FREE"], "the volume has stayed")
    cluster.call(DELETE_VOLUME, DeleteVolumeRequest(name="files", purge=True))
    cluster.until(lambda: not glob_live(cluster.root, "**/volumes/*/data"), "its agents have deleted it")
