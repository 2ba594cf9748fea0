"""ArtifactService between the real client and real stores of agents, over gRPC, with a store in memory."""

import asyncio
import hashlib
import os
from dataclasses import replace
from functools import partial

import pytest

from cloudless.client.compose.folder_versions import read_version
from cloudless.client.operations.artifacts.artifact_index import read_folder
from cloudless.client.operations.artifacts.artifact_inspection import read_architecture
from cloudless.client.operations.artifacts.artifact_push import push_folder_tree, push_tree
from cloudless.client.progress import reporting_to
from cloudless.core import keys
from cloudless.core.compose.convert.inputs_and_outputs import Folder
from cloudless.core.compose.plan.inventory import Inventory
from cloudless.core.model import TaskDesired, Volume
from cloudless.errors import Conflict, ExecutorUnavailable, Unavailable
from cloudless.rpc.v1 import artifact_pb2 as pb
from cloudless.rpc.v1.objects_pb2 import ARTIFACT_KIND_IMAGE
from tests.harness.builders import build_task_template
from tests.unit.coordinator.api.artifacts_fixtures import FULL_MB, serving
from tests.waiting import until


@pytest.fixture
def site(tmp_path):
    (tmp_path / "site").mkdir()
    for name in "abcd":
        (tmp_path / "site" / name).write_bytes(os.urandom(1 << 20))
    return tmp_path / "site"


@pytest.mark.parametrize("roomy", ["n1", "n2"])
async def test_a_full_node_is_passed_over_and_the_push_says_that_one_copy_is_all(tmp_path, site, roomy):
    async with serving(tmp_path, **{"n1": FULL_MB, "n2": FULL_MB, roomy: 0}) as made:
        pushed = await made.push(site)
        assert (pushed.changed, pushed.node_ids) == (True, (roomy,))
        assert "does not have enough disk space" in pushed.warning


async def test_one_node_is_enough_where_there_is_no_other(tmp_path):
    async with serving(tmp_path, n1=0) as made:
        first, again = await made.push(None), await made.push(None)
        assert (first.changed, again.changed, first.warning) == (True, False, "")


@pytest.mark.parametrize(
    ("cluster", "error", "words"),
    [
        ({"n1": FULL_MB, "n2": FULL_MB}, Unavailable, "not have enough disk space.*not have enough disk space"),
        ({}, Conflict, "no node is available to store"),
    ],
)
async def test_a_push_that_cannot_be_taken_says_why_and_leaves_no_record(tmp_path, site, cluster, error, words):
    async with serving(tmp_path, **cluster) as made:
        with pytest.raises(error, match=words):
            await made.push(site)
        assert not await made.list()


async def test_a_file_that_changes_during_a_push_is_reported_and_the_next_push_resumes(tmp_path, site):
    (site / "e").write_text("short")
    async with serving(tmp_path, n1=0, n2=0) as made:
        sums = {name: hashlib.sha256((site / name).read_bytes()).hexdigest() for name in "abcd"}
        loop = asyncio.get_running_loop()

        def change_when_two_have_arrived(event):
            if "3.1 of 4.2 MB" in event.message:
                asyncio.run_coroutine_threadsafe(until(lambda: any(tmp_path.rglob(sums["c"]))), loop).result()
                (site / "e").write_text("another")

        with (
            pytest.raises(Conflict, match="site/e changed while it was being pushed"),
            reporting_to(change_when_two_have_arrived),
        ):
            await made.push(site)
        await until(lambda: not any(tmp_path.glob("n?/**/incoming/*")))
        lost = {name for name in sums if not any(one.blob_path(sums[name]).exists() for one in made.stores.values())}
        assert lost <= {"c", "d"}, "only what was on its way"
        assert not await made.list()
        pushed = await made.push(site)
        assert (pushed.sent_bytes, len(pushed.node_ids)) == (len("another") + (len(lost) << 20), 2)


@pytest.mark.extended
async def test_a_node_fetches_only_what_its_tasks_name_and_from_a_holder_whose_copy_is_good(tmp_path, site):
    async with serving(tmp_path, n1=0, n2=0, n3=0) as made:
        pushed = await made.push(site)
        (third,) = made.stores.keys() - set(pushed.node_ids)
        with pytest.raises(ExecutorUnavailable, match=r"no task on node .* uses the requested image or folder"):
            await made.stores[third].ensure("default", pushed.digest)

        volume = Volume(name="site", mount_path="/site", folder="site", folder_digest=pushed.digest)
        desired = TaskDesired(
            id="t1", namespace="default", workload="web", workload_uid="uid-1", task_generation=1, slot=0,
            node_id=third, spec=build_task_template(volumes=(volume,)),
        )  # fmt: skip
        await made.cluster.put(keys.task_desired("t1"), desired)
        index = await made.stores[pushed.node_ids[0]].ensure("default", pushed.digest)
        made.stores[pushed.node_ids[0]].blob_path(index[-1].sha256).write_bytes(bytes(1 << 20))
        said = []
        assert await made.stores[third].ensure("default", pushed.digest, said.append) == index
        assert made.stores[third].blob_path(index[-1].sha256).read_bytes() == (site / "d").read_bytes()
        assert said[0].startswith("fetching")


async def test_an_agent_learns_what_is_not_on_record_for_the_namespace(tmp_path):
    async with serving(tmp_path, n1=0) as made:
        digest = (await made.push(None)).digest
        held = [pb.ArtifactRef(namespace=namespace, digest=digest) for namespace in ("default", "other")]
        report = partial(pb.ReportArtifactsRequest, node_id="n1", agent_id="disk")
        answer = await made.calls.ReportArtifacts(report(held=held), None)
        assert (list(answer.unknown), answer.store_id) == (held[1:], "store-1")
        await made.calls.ReportArtifacts(report(), None)
        assert [one.node_ids for one in await made.list()] == [()]


async def test_the_same_image_under_a_new_id_is_unchanged_and_known_by_that(tmp_path):
    async with serving(tmp_path, n1=0) as made:
        for image_id in ("first", "second"):
            begin = pb.PushArtifactRequest.Begin(kind=ARTIFACT_KIND_IMAGE, name="web", image_id=image_id)
            pushed = await asyncio.to_thread(push_tree, made.client, begin, read_folder(None))
        assert (pushed.changed, pushed.image_id) == (False, "second")


@pytest.mark.parametrize(
    ("mode", "is_read_only", "text", "is_changed"),
    [
        (0o644, True, "old", False),
        (0o755, True, "old", False),
        (0o644, True, "new", True),
        (0o640, True, "old", True),
        (0o744, True, "old", True),
        (0o644, False, "old", True),
    ],
)
async def test_another_owner_is_a_change_only_if_it_affects_access(tmp_path, mode, is_read_only, text, is_changed):
    (path := tmp_path / "init.sql").write_text("old")
    path.chmod(mode)
    tree = read_folder(path)
    foreign = replace(tree, index=tuple(replace(entry, user=entry.user + 1) for entry in tree.index))
    async with serving(tmp_path, n1=0) as made:
        push = partial(asyncio.to_thread, push_folder_tree, made.client, "default", "site")
        inventory = Inventory(folder_digests={"site": ((await push(foreign)).digest,)})
        path.write_text(text)
        folder = Folder(name="site", path=str(path), is_read_only=is_read_only)
        version = await asyncio.to_thread(read_version, made.client, "default", folder, inventory)
        assert (await push(version)).changed is is_changed


async def test_the_architecture_of_a_stored_image_is_read_from_its_configuration(tmp_path):
    (image := tmp_path / "image").mkdir()
    (image / "manifest.json").write_text('[{"Config": "config", "Layers": []}]')
    (image / "config").write_text('{"rootfs": {}, "architecture": "arm64"}')
    async with serving(tmp_path, n1=0) as made:
        read = partial(asyncio.to_thread, read_architecture, made.client, "default")
        assert await read((await made.push(image)).digest) == "arm64"
        assert await read("0" * 64) == ""
