"""Resolve the images of an apply or a restart."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from cloudless.coordinator.api.registry_images.resolver import ImageResolver, list_failed_pulls, with_resolved
from cloudless.coordinator.workers.manifest_cache import Manifests
from cloudless.core.compose_labels import STOPPED_ANNOTATION
from cloudless.core.model import ImagePullPolicy, WorkloadRecord
from cloudless.core.registry_images.lookups import ON_START
from cloudless.core.registry_images.rollbacks import describe_rejected_pulls
from cloudless.core.state import View
from cloudless.core.state.releases import is_compose_service
from cloudless.core.tasks.registry_digests import DIGEST, Digests, read_digests, with_digests
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.v1.workload_pb2 import ApplyWorkloadRequest

_LOADED_IMAGE_WARNING = (
    "the image is not updated: a node has built or loaded another image with this tag, but the service "
    "is pinned to a registry digest; set `pull_policy: never` to use the node's image"
)


async def resolve_for_apply(
    resolver: ImageResolver | None, view: View, manifests: Manifests, request: ApplyWorkloadRequest, context: Any
) -> tuple[Manifests, list[list[str]]]:
    """Return the manifests with the digests of their new tags, and any warnings in the order of the manifests."""
    if request.HasField("images"):
        digests = dict(request.images.digests)
        if not all(map(DIGEST.fullmatch, digests.values())):
            raise InvalidSpec([FieldViolation("images.digests", "must contain only digests such as sha256:…")])
        return tuple(replace(manifest, spec=with_digests(manifest.spec, digests)) for manifest in manifests), []
    if request.dry_run or resolver is None or not any(read_digests(manifest.spec) for manifest in manifests):
        return manifests, []
    is_up = request.HasField("compose")
    is_stop = not is_up and all(STOPPED_ANNOTATION in manifest.annotations for manifest in manifests)
    pull = "missing" if is_stop or request.record_edits else ON_START
    resolutions = await resolver.resolve_for_write(manifests, pull, context, retries=False)
    warnings = [[*list_failed_pulls(item, resolutions), *describe_rejected_pulls(view, item)] for item in manifests]
    return tuple(with_resolved(manifest, resolutions) for manifest in manifests), warnings


async def resolve_for_restart(
    resolver: ImageResolver | None, record: WorkloadRecord, context: Any, *, is_resolved: bool
) -> tuple[Digests, list[str]]:
    """Pull for a Compose service with the policy ALWAYS, or return the newer local image of another workload.

    The second result contains warnings.
    """
    if resolver is None or not record.spec.registry_digest:
        return {}, []
    if not is_compose_service(record):
        return await resolver.find_newer_local(record, context), []
    if record.spec.image_pull_policy is not ImagePullPolicy.ALWAYS:
        is_loaded = "" in (await resolver.find_newer_local(record, context)).values()
        return {}, [_LOADED_IMAGE_WARNING] if is_loaded else []
    if is_resolved:
        return {}, []
    return {}, list_failed_pulls(record, await resolver.resolve_for_write([record], ON_START, context, retries=False))
