"""Select the versions that `compose up` has uploaded or pulled for a request."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.core.compose.releases.history import HistoryUpdate
from cloudless.core.compose.releases.uploads import Upload, plan_upload_promotions
from cloudless.core.manifest import WorkloadManifest
from cloudless.core.plan import Change
from cloudless.core.registry_images.lookups import record_pulls
from cloudless.core.state.cluster_view import View
from cloudless.core.state.pending_view import with_pending_writes
from cloudless.core.state.releases import find_project
from cloudless.core.tasks.image_name import find_image_name_error
from cloudless.core.tasks.registry_digests import DIGEST, Digests
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.v1 import common_pb2 as pb

UPLOADS_MAX = 2_500


def select_uploads(
    view: View, manifests: Sequence[WorkloadManifest], uploads: Sequence[pb.Upload]
) -> tuple[View, Change]:
    """Return a view in which the uploads are the newest versions, and the change that makes them so.

    The caller is authorized for the namespaces of the manifests. Raises Conflict, InvalidSpec or NotFound.
    """
    if not uploads:
        return view, Change()
    namespace = _validate(manifests, "uploads", len(uploads))
    selected = [Upload(upload.kind, upload.name, upload.version) for upload in uploads]
    promotions = plan_upload_promotions(view, namespace, selected)
    return with_pending_writes(view, promotions.puts), promotions


def select_pulls(
    view: View, manifests: Sequence[WorkloadManifest], pulled: Digests, now_ms: int
) -> tuple[View, Change]:
    """Like `select_uploads`, for the registry digests that become the last pulls of the Compose project."""
    if not pulled:
        return view, Change()
    namespace = _validate(manifests, "images.pulled", len(pulled))
    if any(find_image_name_error(image) or not DIGEST.fullmatch(digest) for image, digest in pulled.items()):
        raise InvalidSpec([FieldViolation("images.pulled", "must map image names to digests such as sha256:…")])
    if (project := find_project(view, namespace)) is None:
        return view, Change()
    change = HistoryUpdate(record_pulls(project, pulled, now_ms, retries=True), ()).build_change(view)
    return with_pending_writes(view, change.puts), change


def _validate(manifests: Sequence[WorkloadManifest], field: str, count: int) -> str:
    """Return the namespace of the manifests."""
    namespaces = {manifest.namespace for manifest in manifests}
    if len(namespaces) != 1:
        raise InvalidSpec([FieldViolation(field, "can be set only if all manifests are in the same namespace")])
    if count > UPLOADS_MAX:
        raise InvalidSpec([FieldViolation(field, f"must have at most {UPLOADS_MAX} entries")])
    return namespaces.pop()
