"""Select the versions that `compose up` has uploaded for a request."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.core import feature_gates
from cloudless.core.compose.releases.uploads import Upload, plan_upload_promotions
from cloudless.core.manifest import WorkloadManifest
from cloudless.core.plan import Change
from cloudless.core.state.cluster_view import View, require_level
from cloudless.core.state.pending_view import with_pending_writes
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
    require_level(view, "pending uploads", feature_gates.PENDING_UPLOADS)
    namespaces = {manifest.namespace for manifest in manifests}
    if len(namespaces) != 1:
        raise InvalidSpec([FieldViolation("uploads", "can be set only if all manifests are in the same namespace")])
    if len(uploads) > UPLOADS_MAX:
        raise InvalidSpec([FieldViolation("uploads", f"must have at most {UPLOADS_MAX} entries")])
    selected = [Upload(upload.kind, upload.name, upload.version) for upload in uploads]
    promotions = plan_upload_promotions(view, namespaces.pop(), selected)
    return with_pending_writes(view, promotions.puts), promotions
