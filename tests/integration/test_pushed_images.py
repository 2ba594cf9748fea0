"""An image goes from a user's Docker engine to tasks without a registry, and is rolled out like any other change."""

import io
import re
import tarfile
from contextlib import closing

import pytest

from cloudless.client.transport.rpc_catalog import LIST_ARTIFACTS
from cloudless.rpc.v1.artifact_pb2 import ListArtifactsRequest
from tests.docker_engine import IMAGE
from tests.integration.cloudless_cli import run_cli
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import AGENTS, ClusterSpec, with_cluster

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(ClusterSpec(docker=True))]
WEB = "team/web:latest"


def build(daemon, words):
    """Build WEB as one more layer on busybox, and return its id."""
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as archive:
        entry = tarfile.TarInfo("says")
        entry.size = len(words)
        archive.addfile(entry, io.BytesIO(words.encode()))
    with closing(daemon.client()) as client:
        container = client.create_container(IMAGE, ["true"], network_disabled=True)
        client.put_archive(container, "/data", content.getvalue())
        built = client.commit(container, *WEB.split(":"))["Id"]
        client.remove_container(container)
    return built


def test_a_pushed_image_is_rolled_out_and_back(cluster, docker_daemon, tmp_path):
    def cloudless(*words, code=0):
        said = run_cli(cluster, *words, docker_host=docker_daemon.host)
        assert said.code == code, said
        return said.text

    def holders(name=WEB):
        found = cluster.call(LIST_ARTIFACTS, ListArtifactsRequest()).artifacts
        return next(set(one.node_ids) for one in found if one.name == name)

    def apply(node):
        placement = {"nodeSelector": {"cloudless.io/node": node}}
        command = ["sh", "-c", "cat /data/says; exec sleep 1000000"]
        manifest = manifest_of("web", executor="docker", image="team/web", command=command, placement=placement)
        return cluster.apply(manifest).results[0]

    def read_layers(image_id):
        """Identify an image by its layers. In the containerd image store, its ID changes when it is loaded."""
        with closing(docker_daemon.client()) as client:
            return client.inspect_image(image_id)["RootFS"]["Layers"]

    def wait_for(layers):
        def runs():
            running = [row["ImageID"] for row in docker_daemon.containers() if row["State"] == "running"]
            return list(map(read_layers, running)) == [layers]

        cluster.until(runs, f"the image with the layers {layers} runs")

    first = read_layers(build(docker_daemon, "one"))
    assert "pushed" in cloudless("image", "push", "team/web")
    (third,) = set(AGENTS) - holders()
    apply(third)
    wait_for(first)
    cluster.until(lambda: holders() == set(AGENTS), "who has fetched it holds it")
    assert apply(third).action == "unchanged"

    # Only the new layer is sent, and only an apply rolls it out.
    second = build(docker_daemon, "two")
    assert re.search(r" k?B of ", cloudless("image", "push", "team/web"))
    assert list(apply(third).changed_fields) == ["image (pushed)"]
    wait_for(read_layers(second))
    assert "image team/web:latest: " in cloudless("workload", "history", "web")
    cloudless("workload", "rollout", "undo", "web")
    wait_for(first)
    with closing(docker_daemon.client()) as client:
        assert client.inspect_image(WEB)["Id"] == second
    assert "used by workload web" in cloudless("image", "delete", "team/web", code=5)

    site = tmp_path / "site"
    site.mkdir()
    for number in range(1_000):
        (site / f"{number}.txt").write_text(str(number))
    assert "pushed" in cloudless("folder", "push", "site", site)
    assert "unchanged" in cloudless("folder", "push", "site", site)
    assert len(holders("site")) == 2
    assert "site" in cloudless("folder", "list")
    cloudless("folder", "delete", "site")
    cloudless("folder", "delete", "site", code=4)
