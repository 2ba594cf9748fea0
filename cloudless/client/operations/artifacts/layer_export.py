"""Export only the image layers that the cluster does not have, by pushing the image to a loopback registry.

Docker queries a registry for the digests of compressed layers, whereas the cluster may store a layer with another
compression. Only the manifest, which Docker sends last, shows which digest belongs to which layer. The registry
therefore first reports that it has every layer, and Docker sends just the layers that it has never compressed. These
are usually the new layers. If more blobs are needed, the push is repeated with those blobs reported as missing.

Docker's gzip is slow, so a push is stopped if it starts to compress large layers. If they are new, `docker save` and
zstd take over. If the cluster has them, they are not needed (`interrupted_push`).
"""

from __future__ import annotations

import json
import shutil
import sys
from collections.abc import Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import Any

from cloudless.client.operations.artifacts.docker_socket import DockerRequestError, DockerSocket, find_docker_socket
from cloudless.client.operations.artifacts.image_export import (
    ExportedImage,
    KnownLayers,
    LocalImage,
    build_spool_error,
    select_platform,
)
from cloudless.client.operations.artifacts.interrupted_push import assemble_image
from cloudless.client.operations.artifacts.loopback_registry import REPOSITORY, USERNAME, LoopbackRegistry
from cloudless.client.progress import TransferMeter, get_handler
from cloudless.core.artifacts.cpu_architectures import MACHINES, list_incompatible_nodes
from cloudless.core.artifacts.docker_save_archive import SavedImage
from cloudless.core.artifacts.index_encoding import Blob

PUSHES_MAX = 3
"""The containerd image store needs one push each for the manifests, the configurations and the layers."""
LARGE_BYTES = 8 << 20
SAVE_SPEEDUP = 5
"""`docker save` reads an image about this many times faster than Docker compresses it."""
SAVE_COPIES = 2.5
"""The disk space that `docker save` and the compression need, relative to the size of the image."""
_SHORT_ID_LENGTH = 12


class LayerExportError(Exception):
    """The image must be exported with `docker save` instead. The message states why."""


def export_missing_layers(
    image: LocalImage, known: KnownLayers, spool: Path, machines: Mapping[str, str], has_zstd: bool
) -> ExportedImage:
    """Export an image without its `known` layers. `machines` maps each node to its architecture.

    Raises LayerExportError, for example for a remote or rootless engine, and UserError if the spool directory is full.
    """
    docker = find_docker_socket() if sys.platform == "linux" else None
    if docker is None:
        raise LayerExportError("Docker does not run directly on this machine")
    try:
        with LoopbackRegistry(spool) as registry:
            try:
                return _LayerExport(docker, registry, image, known, machines, has_zstd).run()
            finally:
                if registry.disk_error is not None:
                    raise build_spool_error(spool, registry.disk_error)
    except (DockerRequestError, OSError) as error:
        raise LayerExportError(str(error)) from error


class _PushProgress:
    """Adds up Docker's progress messages. The total grows, because Docker reports a layer's size when it starts it."""

    def __init__(self) -> None:
        self._meter = TransferMeter("exporting", 0, get_handler())
        self._done_bytes: dict[str, int] = {}
        self._total_bytes: dict[str, int] = {}
        self.finished: set[str] = set()

    def measure_layers(self, short_ids: set[str]) -> int:
        """Return the total size of the given layers that Docker has started to send."""
        return sum(self._total_bytes.get(short_id, 0) for short_id in short_ids)

    def apply(self, message: Mapping[str, Any]) -> None:
        if message.get("status") in ("Pushed", "Layer already exists"):
            self.finished.add(message.get("id", ""))
        match message:
            case {"status": "Pushing", "id": layer, "progressDetail": {"current": int(done_bytes)} as detail}:
                self._done_bytes[layer] = done_bytes
                self._total_bytes[layer] = max(done_bytes, detail.get("total", 0))  # `total` omits the tar headers.
            case {"status": "Pushed", "id": layer} if layer in self._total_bytes:
                self._done_bytes[layer] = self._total_bytes[layer]
            case _:
                return
        self._meter.done_bytes = sum(self._done_bytes.values())
        self._meter.total_bytes = sum(self._total_bytes.values())
        if self._meter.total_bytes:
            self._meter.report()


class _LayerExport:
    """Exports one image through the loopback registry.

    After each push, `_listed` has the hashes of the layers in the manifests, and `_missing` has the hashes of the blobs
    that are still needed.
    """

    def __init__(
        self,
        docker: DockerSocket,
        registry: LoopbackRegistry,
        image: LocalImage,
        known: KnownLayers,
        machines: Mapping[str, str],
        has_zstd: bool,
    ) -> None:
        self._has_zstd = has_zstd
        self._known_ids = {diff_id[:_SHORT_ID_LENGTH] for diff_id in known.by_diff_id}
        self._new_ids = {diff_id[:_SHORT_ID_LENGTH] for diff_id in image.diff_ids} - self._known_ids
        self._docker = docker
        self._details = docker.inspect(image.id)  # During a push, the engine responds much more slowly.
        self._registry = registry
        self._image = image
        self._known = known
        self._machines = machines
        self._repository = f"{registry.address}/{REPOSITORY}"
        self._login = {"username": USERNAME, "password": registry.password, "serveraddress": registry.address}
        self._listed: set[str] = set()
        self._missing: set[str] = set()
        self._lacks_platforms = False

    def run(self) -> ExportedImage:
        if self._has_zstd and not self._known and self._compresses_layers:
            self._require_small(self._details["Size"])
        # The engine may have another loopback interface, on which an unrelated process listens. A login sends no data.
        self._docker.check_login(self._login)
        if not self._registry.is_authenticated:
            raise LayerExportError("Docker cannot connect to this machine's loopback interface")
        if self._known:  # In the classic image store, the ID is the digest of the configuration.
            self._registry.is_reported_as_present = lambda sha256: f"sha256:{sha256}" != self._image.id
        with self._docker.tagged(self._image.id, self._repository):
            for _ in range(PUSHES_MAX):
                if not self._push():
                    if (exported := assemble_image(self._details, self._known, self._registry)) is not None:
                        return exported
                    self._registry.is_reported_as_present = lambda sha256: False
                    continue
                if (image := self._assemble_image()) is not None:
                    return ExportedImage(image, self._registry.paths)
                self._registry.is_reported_as_present = (self._listed - self._missing).__contains__
        raise LayerExportError("Docker did not push all layers")

    @property
    def _compresses_layers(self) -> bool:
        return "Descriptor" not in self._details  # The containerd image store pushes its blobs unchanged.

    def _push(self) -> bool:
        """Push the image. Return False if the push was stopped because only known layers remained."""
        # Docker compresses a pulled layer again, so its digest in the manifest can differ between pushes.
        self._registry.manifests.clear()
        progress = _PushProgress()
        with closing(self._docker.push(self._repository, self._login)) as messages:  # type: ignore[type-var]
            for message in messages:
                if str(message.get("status")).startswith("Retrying"):  # The engine would retry for about a minute.
                    raise LayerExportError("Docker could not push a layer")
                self._lacks_platforms |= bool((message.get("aux") or {}).get("manifestPushedInsteadOfIndex"))
                progress.apply(message)
                if self._has_zstd:
                    self._require_small(progress.measure_layers(self._new_ids))
                    if self._has_only_known_layers_left(progress):
                        return False
        return True

    def _require_small(self, new_bytes: int) -> None:
        """Raise LayerExportError if `docker save` is faster and has enough disk space."""
        is_faster = new_bytes > LARGE_BYTES and new_bytes * SAVE_SPEEDUP > self._details["Size"]
        if is_faster and shutil.disk_usage(self._registry.spool).free > SAVE_COPIES * self._details["Size"]:
            raise LayerExportError("the new layers are large")

    def _has_only_known_layers_left(self, progress: _PushProgress) -> bool:
        is_wasteful = progress.finished >= self._new_ids and progress.measure_layers(self._known_ids) > LARGE_BYTES
        return is_wasteful and self._compresses_layers

    def _assemble_image(self) -> SavedImage | None:
        """Return the image for the nodes' platform, or None if blobs are missing."""
        self._listed, self._missing = set(), set()
        candidates = list(self._read_manifests())
        if self._missing:
            return None
        image = self._select_image(candidates)
        layers = []
        for layer, diff_id in zip(image.layers, image.diff_ids, strict=True):
            if (blob := self._known.find(diff_id, layer.sha256) or self._registry.blobs.get(layer.sha256)) is None:
                self._missing.add(layer.sha256)
            else:
                layers.append(blob)
        return None if self._missing else SavedImage(image.config, tuple(layers), image.diff_ids, image.architecture)

    def _select_image(self, images: list[SavedImage]) -> SavedImage:
        if not images:
            raise LayerExportError("Docker did not push a supported manifest")
        runnable = [image for image in images if image.architecture in MACHINES]  # Attestations have no architecture.
        ordered = sorted(runnable or images, key=lambda image: (image.diff_ids != self._image.diff_ids, image.config))
        image = select_platform(ordered, self._machines)
        if self._lacks_platforms and list_incompatible_nodes(image.architecture, self._machines):
            raise LayerExportError("Docker pushes only this machine's platform of a partly pulled image")
        return image

    def _read_manifests(self) -> Iterator[SavedImage]:
        """Yield the pushed images, with layer sizes of 0. Add any missing configuration to `_missing`."""
        for text in list(self._registry.manifests.values()):
            match json.loads(text):
                case {"config": {"digest": str(digest)}, "layers": list(descriptors)}:
                    layers = tuple(Blob(_strip_algorithm(layer["digest"]), 0) for layer in descriptors)
                    self._listed.update(layer.sha256 for layer in layers)
                    sha256 = _strip_algorithm(digest)
                    if (config := self._registry.blobs.get(sha256)) is None:
                        self._missing.add(sha256)
                        continue
                    document = json.loads(self._registry.paths[sha256].read_bytes())
                    diff_ids = tuple(map(_strip_algorithm, document.get("rootfs", {}).get("diff_ids") or ()))
                    if len(layers) == len(diff_ids):
                        yield SavedImage(config, layers, diff_ids, document.get("architecture", ""))


def _strip_algorithm(digest: str) -> str:
    return digest.removeprefix("sha256:")
