"""Images as Docker's containerd store has them: what is pushed of one, and whether it came from a registry."""

import hashlib
import io
import json
import os
import re
from types import SimpleNamespace

import pytest
import zstandard

from cloudless.client.compose import local_images
from cloudless.client.operations.artifacts import artifact_push, image_push
from cloudless.client.operations.artifacts.docker_save import choose_image, read_archive, read_image
from cloudless.client.operations.artifacts.image_export import (
    KnownLayers,
    build_image_tree,
    describe_platform_mismatch,
)
from cloudless.client.operations.artifacts.layer_compression import compress_layer, unpack_zstd_layers
from cloudless.client.transport.rpc_catalog import LIST_ARTIFACTS
from cloudless.core.artifacts.docker_save_archive import read_saved_image
from cloudless.core.compose.plan.inventory import Inventory
from cloudless.errors import UserError
from cloudless.rpc.v1.artifact_pb2 import ListArtifactsResponse
from tests.unit.cli.saved_images_fixtures import save

SOURCE = "containerd.io/distribution.source."


def choose(archive, spool, **machines):
    exported = choose_image(read_archive(io.BytesIO(archive), spool), KnownLayers(), machines)
    tree = build_image_tree(unpack_zstd_layers(exported, spool), spool)
    architecture = read_saved_image(tree.index, lambda blob: b"".join(tree.read(blob))).architecture
    return tree.index, architecture, describe_platform_mismatch(architecture, machines)


def test_the_same_image_is_the_same_whenever_and_with_whatever_it_was_built(tmp_path):
    assert choose(save("amd64"), tmp_path) == choose(save("amd64", "arm64", built_at="later"), tmp_path)


def test_the_platform_of_most_nodes_is_taken_and_another_node_is_named(tmp_path):
    assert choose(save("arm64", "amd64"), tmp_path, n1="x86_64")[1:] == ("amd64", "")
    _, architecture, warning = choose(save("amd64", "arm64"), tmp_path, n1="aarch64", n2="aarch64", n3="x86_64")
    assert architecture == "arm64"
    assert "node n3 has architecture x86_64" in warning
    assert "was built for architecture arm64, but node n1" in choose(save("arm64"), tmp_path, n1="x86_64")[2]


@pytest.mark.extended
def test_a_layer_has_the_same_digest_if_it_is_compressed_during_or_after_the_export(tmp_path):
    layer = save("amd64", pack=lambda _: os.urandom(300_000) * 40)
    compressed = {}
    tree = read_archive(io.BytesIO(save("amd64", pack=lambda _: layer)), tmp_path, compressed)
    assert sum(path.stat().st_size for path in tmp_path.iterdir()) < len(layer) / 10
    (tmp_path / "layer").write_bytes(layer)
    blob, path = compress_layer(tmp_path / "layer", len(layer))
    assert compressed == {hashlib.sha256(layer).hexdigest(): blob}
    assert b"".join(tree.read(blob)) == path.read_bytes()


def pack_like_a_registry(layer):
    """Return two zstd frames without a content size and with a 256 MiB window, followed by a skippable frame."""
    compressor = zstandard.ZstdCompressor(compression_params=zstandard.ZstdCompressionParameters(window_log=28))
    frames = b""
    for part in (layer[:3], layer[3:]):
        stream = compressor.compressobj()
        frames += stream.compress(part) + stream.flush()
    return frames + b"\x50\x2a\x4d\x18\x03\0\0\0toc"


def test_a_zstd_layer_is_pushed_like_an_uncompressed_layer(tmp_path):
    expected = choose(save("amd64", pack=lambda layer: layer), tmp_path)
    assert choose(save("amd64", pack=pack_like_a_registry), tmp_path) == expected


def test_a_zstd_layer_with_other_content_is_not_pushed(tmp_path):
    with pytest.raises(UserError, match="is damaged"):
        choose(save("amd64", pack=lambda layer: zstandard.compress(layer + b"more")), tmp_path)


def test_what_no_node_would_load_is_not_pushed(tmp_path):
    with pytest.raises(UserError, match="is damaged, or is compressed with neither gzip nor zstd"):
        choose(save("amd64", pack=lambda layer: b"\x28\xb5\x2f\xfd" + layer), tmp_path)


LABEL = {f"{SOURCE}docker.io": "library/other,library/web"}
PULL = {"Identity": {"Pull": [{"Repository": "docker.io/library/web"}]}}
NEW = Inventory()
DEPLOYED = Inventory(deployed_images=frozenset({"web:latest", "registry.example:5000/web:1"}))
PUSHED = Inventory(deployed_images=DEPLOYED.deployed_images, images=frozenset({"web:latest"}))


@pytest.fixture
def detect(tmp_path, monkeypatch):
    """Return the origin of an image, followed by the slow commands that its detection has run."""
    (tmp_path / "docker").write_text(f'#!/bin/sh\ncd "{tmp_path}"; echo "$1-$2" >>calls; exec cat "$1-$2"\n')
    (tmp_path / "docker").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))

    def detect(inventory, image="web", inspected=(), labels=LABEL, in_registry=False, is_partial=False):
        details = {"Id": "sha256:1", "RepoDigests": [f"{image}@sha256:1"], **dict(inspected)}
        (tmp_path / "image-inspect").write_text(json.dumps([details]))
        (tmp_path / "image-save").write_bytes(save("amd64", annotations=labels))
        (tmp_path / "manifest-inspect").write_text("{}" if in_registry else "")
        (tmp_path / "calls").write_text("")
        monkeypatch.setattr(local_images, "_lacks_platforms", lambda image_id: is_partial)
        origin = local_images.detect_origin(image, inventory).value
        return " ".join((origin, *re.findall("manifest|save", (tmp_path / "calls").read_text())))

    return detect


@pytest.mark.parametrize(
    ("inventory", "state", "expected"),
    [
        (NEW, {"inspected": {"RepoDigests": []}}, "local"),
        (NEW, {"inspected": {"RepoDigests": ["web@sha256:2"]}}, "registry"),
        (NEW, {"inspected": {"Identity": {"Build": [{}]}}}, "local"),
        (NEW, {"inspected": PULL}, "local manifest"),
        (NEW, {}, "local manifest"),
        (NEW, {"in_registry": True}, "registry manifest"),
        (NEW, {"is_partial": True}, "registry manifest save"),
        (NEW, {"is_partial": True, "image": "retagged"}, "local manifest save"),
        (PUSHED, {}, "local manifest"),
        (Inventory(image_ids={"web:latest": "sha256:1"}), {}, "local"),
        (DEPLOYED, {"labels": {}}, "local manifest save"),
        (DEPLOYED, {"inspected": PULL}, "unknown manifest"),
        (
            DEPLOYED,
            {"image": "registry.example:5000/web:1", "labels": {f"{SOURCE}registry.example": "web"}},
            "unknown manifest save",
        ),
    ],
)
def test_a_digest_or_a_label_does_not_prove_a_pull(detect, inventory, state, expected):
    assert detect(inventory, **state) == expected


def test_an_image_is_exported_and_confirmed_at_most_once(detect):
    assert [detect(DEPLOYED), detect(DEPLOYED)] == ["unknown manifest save", "unknown manifest"]
    assert [detect(DEPLOYED, in_registry=True), detect(DEPLOYED)] == ["registry manifest", "registry"]


@pytest.fixture
def pull(tmp_path, monkeypatch):
    """Imitate the containerd image store of Docker 28 on amd64, with an image that was pulled for other platforms."""
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)

    def pull(*architectures, refusal="no suitable export target found"):
        for architecture in architectures:
            (tmp_path / architecture).write_bytes(save(architecture))
        (tmp_path / "docker").write_text(f"""#!/bin/sh
case "$*" in
  *.Id*) echo sha256:1 ;;
  *.Variant*) echo linux/s390x/ ;;
  *--platform*) cat "{tmp_path}/${{3#*/}}" 2>/dev/null || {{ echo "{refusal}" >&2; exit 1; }} ;;
  *) echo "unable to create manifests file: NotFound: content digest sha256:7af9: not found" >&2; exit 1 ;;
esac
""")
        (tmp_path / "docker").chmod(0o755)

    return pull


@pytest.mark.parametrize(
    ("machines", "expected"),
    [
        ({"n1": "riscv64", "n2": "aarch64", "n3": "aarch64"}, "arm64"),
        ({"n1": "riscv64", "n2": "armv7l", "n3": "armv7l"}, "riscv64"),
        ({}, "s390x"),
    ],
)
def test_an_image_of_other_platforms_is_exported_for_most_nodes(tmp_path, pull, machines, expected):
    pull("arm64", "riscv64", "s390x")
    tree = read_image("sha256:1", tmp_path, machines)
    assert read_saved_image(tree.index, lambda blob: b"".join(tree.read(blob))).architecture == expected


def test_a_docker_version_that_cannot_select_the_platform_is_named(tmp_path, pull):
    pull(refusal="unknown flag: --platform")
    with pytest.raises(UserError, match=r"content digest.*upgrade to Docker 28"):
        read_image("sha256:1", tmp_path, {"n1": "aarch64"})


def test_after_a_push_of_the_wrong_platform_the_right_one_is_pushed_despite_the_same_id(pull, monkeypatch):
    listed = ListArtifactsResponse()

    def push_tree(client, begin, tree):
        listed.artifacts.add(kind=begin.kind, name=begin.name, image_id=begin.image_id, replicated=True)
        return artifact_push.PushedArtifact(kind=None, namespace="default", name=begin.name, digest="", changed=True)

    monkeypatch.setattr(image_push, "push_tree", push_tree)
    monkeypatch.setattr(image_push, "_list_node_architectures", lambda client: {"pi": "aarch64"})
    client = SimpleNamespace(call=lambda method, request: listed if method is LIST_ARTIFACTS else method.response())
    pull("s390x")
    assert "node pi has architecture aarch64" in image_push.push_image(client, "default", "web").warning
    pull("arm64")
    pushed = image_push.push_image(client, "default", "web")
    assert (pushed.changed, pushed.warning) == (True, "")
    assert not image_push.push_image(client, "default", "web").changed
