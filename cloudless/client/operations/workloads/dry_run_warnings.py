"""Warn the user about the side effects of a workload change before applying it.

Errors from the dry run are ignored: the real write either reports the same error, or succeeds because it is a retry of
a completed request.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from contextlib import suppress

from cloudless.client.progress import warn
from cloudless.client.transport.rpc_catalog import APPLY_WORKLOAD, GET_WORKLOAD
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import UserError
from cloudless.rpc.v1.workload_pb2 import ApplyResult, ApplyWorkloadRequest, GetWorkloadRequest

WorkloadWarning = tuple[str, str, str]
"""The namespace and name of a workload, and a warning about it."""


def warn_before_apply(client: Client, request: ApplyWorkloadRequest) -> set[WorkloadWarning]:
    """Send `request` as a dry run, then report and return the resulting warnings."""
    dry_run = ApplyWorkloadRequest()
    dry_run.CopyFrom(request)
    dry_run.dry_run = True
    dry_run.options.request_id = ""
    warnings: list[WorkloadWarning] = []
    with suppress(UserError):
        results = client.call(APPLY_WORKLOAD, dry_run).results
        warnings = [(result.namespace, result.name, warning) for result in results for warning in result.warnings]
    for warning in warnings:
        warn_about_workload(*warning)
    return set(warnings)


def warn_after_apply(results: Iterable[ApplyResult], reported: Collection[WorkloadWarning]) -> None:
    """Report the warnings of an apply, except those that the dry run has already reported."""
    for result in results:
        for warning in result.warnings:
            if (result.namespace, result.name, warning) not in reported:
                warn_about_workload(result.namespace, result.name, warning)


def warn_before_scale(client: Client, namespace: str, name: str, replicas: int) -> None:
    """Report the warnings about scaling a workload to `replicas`."""
    with suppress(UserError):
        request = GetWorkloadRequest(namespace=namespace, name=name, planned_replicas=replicas)
        for warning in client.call(GET_WORKLOAD, request).warnings:
            warn_about_workload(namespace, name, warning)


def warn_about_workload(namespace: str, name: str, warning: str) -> None:
    warn(f"workload/{qualified(namespace, name)}: {warning}")
