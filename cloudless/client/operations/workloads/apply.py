"""Apply manifests or predict their effect, after the safety checks that only a client can make."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.client.identity.namespace_source import NamespaceSource
from cloudless.client.operations.manifests.files import Manifests
from cloudless.client.operations.manifests.namespace import apply_namespace, reject_duplicates_of_default
from cloudless.client.operations.workloads.dry_run_warnings import warn_after_apply, warn_before_apply
from cloudless.client.operations.workloads.risks import ReviewRisks, review_manifest
from cloudless.client.transport.rpc_catalog import APPLY_WORKLOAD, PLAN_WORKLOAD
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.names import UNVERIFIED_CLAIMS_ANNOTATION
from cloudless.core.compose.safeguards.risk import Risk
from cloudless.rpc.v1.common_pb2 import ReadOptions, WriteOptions
from cloudless.rpc.v1.workload_pb2 import ApplyResult, ApplyWorkloadRequest, PlannedWorkload, PlanWorkloadRequest


def apply_workloads(
    client: Client,
    manifests: Manifests,
    namespace: str = "",
    namespace_source: NamespaceSource = NamespaceSource.OPTION,
    *,
    dry_run: bool = False,
    if_revision: int = 0,
    request_id: str = "",
    review: ReviewRisks | None = None,
) -> list[ApplyResult]:
    """Create or update the workloads of the manifests atomically. Warnings are reported before the change is made.

    `namespace` applies to each manifest that does not specify a namespace. Without `review`, any risk raises Conflict.
    """
    request = ApplyWorkloadRequest(
        options=WriteOptions(request_id=request_id, if_revision=if_revision),
        manifest=_prepare_text(client, manifests, namespace, namespace_source),
        dry_run=dry_run,
    )
    reported = set() if dry_run else warn_before_apply(client, request)
    with manifests.map_errors_to_files():
        if review is not None and not dry_run:
            _accept_reviewed_risks(client, request, review)
        results = list(client.call(APPLY_WORKLOAD, request).results)
    warn_after_apply(results, reported)
    if review is not None and dry_run:
        review_manifest(client, request.manifest, review)
    return results


def plan_workloads(
    client: Client,
    manifests: Manifests,
    namespace: str = "",
    namespace_source: NamespaceSource = NamespaceSource.OPTION,
    *,
    read: ReadOptions | None = None,
    review: ReviewRisks | None = None,
) -> list[PlannedWorkload]:
    """Return the changes that `apply_workloads` would make. Raises the same errors."""
    text = _prepare_text(client, manifests, namespace, namespace_source)
    request = PlanWorkloadRequest(read=read, manifest=text)
    with manifests.map_errors_to_files():
        planned = list(client.call(PLAN_WORKLOAD, request).workloads)
    if review is not None and any(workload.action != "unchanged" for workload in planned):
        review_manifest(client, text, review)
    return planned


def _accept_reviewed_risks(client: Client, request: ApplyWorkloadRequest, review: ReviewRisks) -> None:
    """The coordinator still rejects a risk of another kind that appears after the review."""

    def accept(risks: Sequence[Risk]) -> None:
        review(risks)
        request.accepted_risks.extend(risk.kind for risk in risks)

    review_manifest(client, request.manifest, accept)


def _prepare_text(client: Client, manifests: Manifests, namespace: str, source: NamespaceSource) -> str:
    """Return the manifest text to send. Raises Conflict if it would duplicate a workload or mount an empty volume."""
    manifests = apply_namespace(manifests, namespace, source)
    reject_duplicates_of_default(client, manifests, namespace, source)
    if UNVERIFIED_CLAIMS_ANNOTATION in manifests.text:
        from cloudless.client.compose.safeguards.volume_claim_verification import verify_claims

        verify_claims(client, manifests.text)
    return manifests.text
