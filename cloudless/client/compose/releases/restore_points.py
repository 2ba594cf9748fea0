"""Describe the restore point of a release, and what has happened to the data after a failure."""

from __future__ import annotations

from contextlib import suppress

from cloudless.client.operations.workloads.risks import CHECK_TIMEOUT_S
from cloudless.client.progress import report, warn
from cloudless.client.transport.rpc_catalog import PLAN_RESTORE_POINT
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.restore_points import SKIP_SETTING, describe_volumes
from cloudless.errors import Conflict, MethodNotAllowed
from cloudless.rpc.v1 import objects_pb2 as pb
from cloudless.rpc.v1.compose_pb2 import PlanRestorePointRequest
from cloudless.rpc.v1.release_pb2 import DataWarning


def has_point(release: pb.ReleaseSummary) -> bool:
    """Return whether the release has a point that is still stored."""
    return bool(release.restore_point.snapshot_id and release.restore_point.volumes)


def lacks_required_point(release: pb.ReleaseSummary) -> bool:
    return release.restore_point.is_required and release.restore_point.state == pb.POINT_STATE_FAILED


def describe_point(release: pb.ReleaseSummary) -> str:
    """Return "" if the release needs no point, is still waiting for it, or does not start without it."""
    point = release.restore_point
    if point.state in (pb.POINT_STATE_UNSPECIFIED, pb.POINT_STATE_PENDING) or lacks_required_point(release):
        return ""
    if point.state == pb.POINT_STATE_FAILED:
        return f"this release has no restore point: {point.error}"
    omitted = f"{describe_volumes(point.omitted)} (too large to copy)"
    if not point.volumes:
        return f"this release has no restore point for {omitted}" if point.omitted else ""
    return f"created a restore point of {describe_volumes(point.volumes)}" + (
        f", without {omitted}" if point.omitted else ""
    )


def report_planned_point(client: Client, request: PlanRestorePointRequest) -> None:
    """Report the point that a release would get. Coordinators of version 0.14 create none."""
    with suppress(MethodNotAllowed):
        response = client.call(PLAN_RESTORE_POINT, request, timeout_s=CHECK_TIMEOUT_S)
        if response.note:
            report(f"note: {response.note}")
        if response.warning:
            warn(response.warning)


def describe_warning(warning: DataWarning) -> str:
    return "; ".join(_to_clause(text) for text in (warning.message, warning.fix) if text)


def build_missing_point_error(release: pb.ReleaseSummary) -> Conflict:
    point = release.restore_point
    return Conflict(
        f"nothing was changed, because the restore point of release {release.number} cannot be created: {point.error}",
        hint=f"fix the cause and deploy again; to deploy without a restore point, set {SKIP_SETTING} for service "
        f"{', '.join(point.workloads)}",
    )


def _to_clause(sentence: str) -> str:
    return sentence[:1].lower() + sentence[1:].removesuffix(".")
