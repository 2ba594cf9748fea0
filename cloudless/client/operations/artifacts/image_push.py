"""Push images from the local Docker engine to the cluster, at a cost that is proportional to the change."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import closing, suppress
from copy import deepcopy
from dataclasses import dataclass, replace
from functools import cached_property, partial
from pathlib import Path

from cloudless.client.operations.artifacts.artifact_index import Tree
from cloudless.client.operations.artifacts.artifact_inspection import read_index
from cloudless.client.operations.artifacts.artifact_push import BlobNotExported, PushedArtifact, push_tree, to_pushed
from cloudless.client.operations.artifacts.background_worker import BackgroundWorker
from cloudless.client.operations.artifacts.image_export import (
    ExportedImage,
    KnownLayers,
    LocalImage,
    build_image_tree,
    describe_platform_mismatch,
    format_image,
    inspect_local_image,
)
from cloudless.client.operations.artifacts.image_upload import StagedUpload
from cloudless.client.operations.artifacts.layer_compression import unpack_zstd_layers
from cloudless.client.progress import report_detail
from cloudless.client.transport.pagination import pages
from cloudless.client.transport.read_cache import prefetch_meanwhile
from cloudless.client.transport.rpc_catalog import FIND_IMAGE_LAYERS, LIST_ARTIFACTS, LIST_NODES
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.cpu_architectures import ARCH_LABEL, list_incompatible_nodes
from cloudless.core.artifacts.docker_save_archive import LAYERS_MAX, SavedImage
from cloudless.core.artifacts.index_encoding import Blob
from cloudless.core.artifacts.names import parse_artifact_name
from cloudless.core.model import ArtifactKind, ExecutorKind
from cloudless.errors import CloudlessError, NotFound, TemporaryError, Unavailable
from cloudless.rpc.v1 import artifact_pb2 as pb
from cloudless.rpc.v1.node_pb2 import ListNodesRequest
from cloudless.rpc.v1.objects_pb2 import ARTIFACT_KIND_IMAGE

PREPARED_BYTES_MAX = 1024**3
"""No further background export starts while the exports that await their upload use this much disk space."""
CONCURRENT_NAMES_MAX = 4
BUILD_RESERVE_BYTES = 2 * 1024**3
"""The free space that a background export must leave for the running build."""


@dataclass(frozen=True, slots=True)
class _Export:
    """An exported image. The layers that have no local file are in `found`."""

    image_id: str
    exported: ExportedImage
    found: pb.FindImageLayersResponse
    spool: Path
    is_uploaded: bool = False

    @property
    def image(self) -> SavedImage:
        return self.exported.image


def push_image(client: Client, namespace: str, image: str) -> PushedArtifact:
    """Push one image. See `ImagePusher.push`."""
    with ImagePusher(client, namespace) as pusher:
        return pusher.push(image)


def _needs_no_push(existing: pb.Artifact, *, built: bool) -> bool:
    return existing.replicated and (built or not existing.built)


class ImagePusher:
    """Pushes images to one namespace. Consecutive names of the same image share one export from Docker.

    `targets` maps normalized image names to the architecture of each node that may run them. The default is all nodes.
    `list_task_nodes` returns the nodes that will probably run an image. They receive its layers during the upload.
    """

    def __init__(
        self,
        client: Client,
        namespace: str,
        targets: Mapping[str, Mapping[str, str]] | None = None,
        list_task_nodes: Callable[[str], Iterable[str]] = lambda name: (),
    ) -> None:
        self._list_task_nodes = list_task_nodes
        self._targets = targets or {}
        self._targets_by_id: dict[str, dict[str, str]] = {}
        self._spools: list[Path] = []
        self.client = client
        self._namespace = namespace
        self._export: _Export | None = None
        self._prepared: dict[str, _Export] = {}
        self._worker: BackgroundWorker | None = None

    def __enter__(self) -> ImagePusher:
        return self

    def __exit__(self, *_: object) -> None:
        try:
            if self._worker is not None:
                self._worker.close()
        finally:
            self._prepared.clear()
            self._delete_unused_spools()

    def start_export(self, image: str) -> None:
        """Export an image from Docker in the background. Call `wait_for_exports` before the first `push`.

        The cluster does not change. Errors are ignored, because `push` then repeats the export and reports them.
        """
        with suppress(CloudlessError):
            name = parse_artifact_name(ArtifactKind.IMAGE, self._namespace, image)
            local = self._inspect(name)
            if (name, local.id) not in self._list_images():
                found = self._find_layers(name, local)
                self._worker = self._worker or BackgroundWorker()
                self._worker.submit(f"export {image}", lambda: self._prepare_export(local, found))

    def wait_for_exports(self) -> None:
        if self._worker is not None:
            self._worker.wait()

    def push(self, image: str, *, built: bool = False, pending: bool = False) -> PushedArtifact:
        """Push an image from the local Docker engine to the cluster. The image keeps its name.

        An image that `up` has `built` expires. A `pending` version becomes the newest version only with its release.
        Raises NotFound if the image does not exist, or another CloudlessError.
        """
        name = parse_artifact_name(ArtifactKind.IMAGE, self._namespace, image)
        local = self._inspect(name)
        existing = self._existing_images.get((name, local.id))
        if existing is not None and _needs_no_push(existing, built=built):
            return to_pushed(existing)
        begin = self._describe_push(name, built=built, pending=pending)
        if existing is not None and (pushed := self._push_same_version(begin, local, existing)) is not None:
            return pushed
        with prefetch_meanwhile(partial(self._list_task_nodes, name)):
            export = self._get_export(name, local)
        with suppress(BlobNotExported):  # The node that had the other layers has failed or has removed them.
            return self._upload(begin, export)
        return self._upload(
            begin, self._export_image(local, pb.FindImageLayersResponse(can_stage=export.found.can_stage))
        )

    def find_unchanged(self, image: str, *, built: bool) -> PushedArtifact | None:
        """Return the result of `push` if it has nothing to do, and None otherwise."""
        name = parse_artifact_name(ArtifactKind.IMAGE, self._namespace, image)
        existing = self._existing_images.get((name, self._inspect(name).id))
        return to_pushed(existing) if existing is not None and _needs_no_push(existing, built=built) else None

    def push_other_names(
        self, images: Iterable[str], built: Collection[str], *, pending: bool
    ) -> dict[str, PushedArtifact]:
        """Push the further names of the image that was just uploaded, all at the same time.

        Return the names that have succeeded. `push` handles the others, and reports their errors.
        """
        if (export := self._export) is None or not export.is_uploaded:
            return {}
        with closing(BackgroundWorker(CONCURRENT_NAMES_MAX)) as worker:
            jobs = {}
            for image in images:
                name = parse_artifact_name(ArtifactKind.IMAGE, self._namespace, image)
                if self._inspect(name).id == export.image_id and (name, export.image_id) not in self._existing_images:
                    begin = self._describe_push(name, built=image in built, pending=pending)
                    jobs[image] = worker.submit(f"push {image}", partial(self._send, begin, export))
            pushed = {}
            for image, job in jobs.items():
                with suppress(BlobNotExported, CloudlessError):
                    pushed[image], _ = worker.get_result(job)
        return pushed

    def select_architecture(self, image: str) -> str:
        """Export an image, and return the architecture that `push` would upload. The cluster does not change."""
        name = parse_artifact_name(ArtifactKind.IMAGE, self._namespace, image)
        return self._get_export(name, self._inspect(name)).image.architecture

    def find_layers(self, image: str) -> pb.FindImageLayersResponse:
        """Return the layers of a local image that the cluster has."""
        name = parse_artifact_name(ArtifactKind.IMAGE, self._namespace, image)
        return self._find_layers(name, inspect_local_image(name))

    def _describe_push(self, name: str, *, built: bool, pending: bool) -> pb.PushArtifactRequest.Begin:
        return pb.PushArtifactRequest.Begin(
            namespace=self._namespace, kind=ARTIFACT_KIND_IMAGE, name=name, built=built, pending=pending
        )

    def _push_same_version(
        self, begin: pb.PushArtifactRequest.Begin, local: LocalImage, existing: pb.Artifact
    ) -> PushedArtifact | None:
        """Replicate or restore an unchanged image, or return None if that needs a new export.

        The digest depends on the compression of the layers, and another digest would start a rollout.
        """
        from cloudless.client.operations.artifacts.lost_version import find_version, has_digest

        if existing.node_ids:
            begin.image_id = local.id
            with suppress(BlobNotExported, NotFound, TemporaryError, Unavailable):
                index = read_index(self.client, self._namespace, existing.digest)
                return push_tree(self.client, deepcopy(begin), Tree(index, {}))
        export = self._export_image(local, pb.FindImageLayersResponse())
        if has_digest(export.image, existing.digest):
            return self._upload(begin, export)
        saved = self._read_layers(local, None, Path(tempfile.mkdtemp(dir=export.spool)))
        exported = find_version(existing.digest, local.id, export.exported, saved, export.spool)
        return None if exported is None else self._upload(begin, replace(export, exported=exported))

    def _inspect(self, name: str) -> LocalImage:
        local = inspect_local_image(name)
        self._targets_by_id[local.id] = {**self._targets_by_id.get(local.id, {}), **self._targets.get(name, {})}
        return local

    def _get_machines(self, image_id: str) -> Mapping[str, str]:
        return self._targets_by_id.get(image_id) or self._node_architectures

    def _get_export(self, name: str, local: LocalImage) -> _Export:
        if self._export is None or self._export.image_id != local.id:
            found = self._find_layers(name, local)
            self._export = self._take_prepared(local, found) or self._export_image(local, found)
            self._delete_unused_spools(keep=self._export.spool)
        return self._export

    def _find_layers(self, name: str, image: LocalImage) -> pb.FindImageLayersResponse:
        """Return the layers that the cluster has."""
        request = pb.FindImageLayersRequest(namespace=self._namespace, name=name, diff_ids=image.diff_ids[:LAYERS_MAX])
        return self.client.call(FIND_IMAGE_LAYERS, request)

    def _prepare_export(self, image: LocalImage, found: pb.FindImageLayersResponse) -> None:
        """Export the layers that are neither in `found` nor in an earlier export, which will be uploaded first."""
        earlier = self._prepared.values()
        with suppress(CloudlessError, OSError):
            used_bytes = sum(path.stat().st_size for export in earlier for path in export.spool.iterdir())
            if image.id in self._prepared or used_bytes >= PREPARED_BYTES_MAX or not _has_space_beside_build(image):
                return
            for export in earlier:
                for blob, diff_id in zip(export.image.layers, export.image.diff_ids, strict=True):
                    if diff_id in image.diff_ids:
                        found.layers.add(
                            namespace=self._namespace, diff_id=diff_id, sha256=blob.sha256, size_bytes=blob.size_bytes
                        )
            self._prepared[image.id] = self._export_image(image, found)
            return
        self._prepared.clear()  # The disk may be full.
        self._delete_unused_spools()

    def _take_prepared(self, image: LocalImage, found: pb.FindImageLayersResponse) -> _Export | None:
        """Return the background export of an image, if the cluster now has all layers that the export omits."""
        export = self._prepared.pop(image.id, None)
        if export is None:
            return None
        # The layers of an earlier export were compressed when it was uploaded.
        exported = replace(export.exported, image=_to_known_layers(found, self._namespace).apply_to(export.image))
        available = {*exported.paths, *(layer.sha256 for layer in found.layers)}
        is_complete = all(layer.sha256 in available for layer in exported.image.layers)
        return replace(export, exported=exported, found=found) if is_complete else None

    def _delete_unused_spools(self, keep: Path | None = None) -> None:
        for spool in set(self._spools) - {keep, *(export.spool for export in self._prepared.values())}:
            shutil.rmtree(spool, ignore_errors=True)
            self._spools.remove(spool)

    def _export_image(self, image: LocalImage, found: pb.FindImageLayersResponse) -> _Export:
        """Export the layers that are not in `found`."""
        self._export = None
        self._delete_unused_spools()
        self._spools.append(spool := Path(tempfile.mkdtemp(prefix="cloudless-push-")))
        exported = self._read_layers(image, found, spool)
        return _Export(image.id, exported, found, spool)

    def _read_layers(self, image: LocalImage, found: pb.FindImageLayersResponse | None, spool: Path) -> ExportedImage:
        """If `found` is None, export all layers with `docker save`."""
        from cloudless.client.operations.artifacts.layer_export import LayerExportError, export_missing_layers

        known, reason = KnownLayers() if found is None else _to_known_layers(found, self._namespace), ""
        machines = self._get_machines(image.id)
        if found is not None:
            report_detail("reading the image from Docker")
            try:
                exported = export_missing_layers(image, known, spool, machines, found.can_stage)
                return unpack_zstd_layers(exported, spool)
            except LayerExportError as error:
                reason = f" ({error})"
        from cloudless.client.operations.artifacts.docker_save import export_whole_image

        report_detail(f"reading the whole image with `docker save`{reason}")
        return export_whole_image(image.id, known, spool, machines, found is not None and found.can_stage)

    def _upload(self, begin: pb.PushArtifactRequest.Begin, export: _Export) -> PushedArtifact:
        self._export = None
        pushed, exported = self._send(begin, export)
        # Further names of this image need no stages.
        found = pb.FindImageLayersResponse(node_id=begin.preferred_node_id)
        self._export = replace(export, exported=exported, found=found, is_uploaded=True)
        return pushed

    def _send(self, begin: pb.PushArtifactRequest.Begin, export: _Export) -> tuple[PushedArtifact, ExportedImage]:
        """Also return the image with its compressed layers."""
        machines = self._get_machines(export.image_id)
        warning = describe_platform_mismatch(export.image.architecture, machines)
        fits_no_node = len(list_incompatible_nodes(export.image.architecture, machines)) == len(machines)
        # All platforms of an image can share one ID, so the next push must not be skipped because of that ID.
        begin.image_id = "" if warning and fits_no_node else export.image_id
        begin.preferred_node_id = export.found.node_id
        upload = StagedUpload(self.client, begin, export.spool, partial(self._list_task_nodes, begin.name))
        exported = export.exported
        if export.found.can_stage:
            exported = upload.run(exported, {layer.sha256 for layer in export.found.layers})
        pushed = push_tree(self.client, begin, build_image_tree(exported, export.spool))
        warning = "; ".join(filter(None, (warning, pushed.warning)))
        return replace(pushed, warning=warning, sent_bytes=pushed.sent_bytes + upload.sent_bytes), exported

    @cached_property
    def _existing_images(self) -> dict[tuple[str, str], pb.Artifact]:
        """The images of the namespace before the first push, by name and image ID."""
        return self._list_images()

    def _list_images(self) -> dict[tuple[str, str], pb.Artifact]:
        listed = self.client.call(LIST_ARTIFACTS, pb.ListArtifactsRequest(namespace=self._namespace)).artifacts
        return {(image.name, image.image_id): image for image in listed if image.kind == ARTIFACT_KIND_IMAGE}

    @cached_property
    def _node_architectures(self) -> dict[str, str]:
        return _list_node_architectures(self.client)


def _has_space_beside_build(image: LocalImage) -> bool:
    size = format_image(image.id, "{{.Size}}")
    return size.isdigit() and shutil.disk_usage(tempfile.gettempdir()).free >= int(size) + BUILD_RESERVE_BYTES


def _to_known_layers(found: pb.FindImageLayersResponse, namespace: str) -> KnownLayers:
    """Index the layers by digest, and by diff ID if the diff ID is trusted.

    The users of another namespace could break this push with a false diff ID. Their compressed layers are therefore
    reused only if the local engine reports the same digest.
    """
    by_diff_id: dict[str, Blob] = {}
    by_digest: dict[str, Blob] = {}
    for layer in found.layers:
        blob = by_digest[layer.sha256] = Blob(layer.sha256, layer.size_bytes)
        if layer.namespace == namespace or layer.sha256 == layer.diff_id:
            by_diff_id.setdefault(layer.diff_id, blob)
    return KnownLayers(by_diff_id, by_digest)


def _list_node_architectures(client: Client) -> dict[str, str]:
    """Return the CPU architecture of each node that can run containers."""
    nodes = (node for page in pages(client, LIST_NODES, ListNodesRequest()) for node in page.nodes)
    labels = {node.id: node.info.labels for node in nodes if ExecutorKind.DOCKER.value in node.info.executors}
    return {node_id: node_labels[ARCH_LABEL] for node_id, node_labels in labels.items() if ARCH_LABEL in node_labels}
