"""Let a coordinator validate the manifests of a deployment with a dry run."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.manifest_apply import apply_manifests
from cloudless.client.compose.service_lifecycle import describe_offline_nodes
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.plan.inventory import list_missing_external_values, strip_missing_references
from cloudless.core.compose.plan.manifests import Manifest
from cloudless.core.compose.plan.observed_state import ObservedWorkload
from cloudless.errors import Conflict, InvalidSpec, NotFound
from cloudless.rpc.v1.workload_pb2 import ApplyResult


def validate_deployment(
    client: Client, prepared: PreparedProject, *, leaving: Sequence[ObservedWorkload] = (), without: str = ""
) -> dict[str, ApplyResult]:
    """Validate the deployment with a dry run and return the result for each service.

    Raises an error if a coordinator would reject the manifests. Nothing is stored or pushed.
    The ports and host names of the `leaving` workloads are treated as free. The service `without` is excluded from
    the dry run.
    """
    if missing := list(list_missing_external_values(prepared.conversion, prepared.cluster.inventory)):
        raise InvalidSpec(missing)
    if prepared.selection.build is False and prepared.builds:
        images = ", ".join(build.image for build in prepared.builds)
        raise NotFound(f"image {images} is not in the cluster", hint="omit --no-build to build the image")
    manifests = strip_missing_references(prepared.conversion, prepared.cluster.inventory)
    manifests.pop(without, None)
    deleted = [name for name, workload in prepared.cluster.deployed.services.items() if workload.record.deleted_at_ms]
    if busy := [name for name in deleted if name in manifests]:
        names = [prepared.cluster.deployed.services[service].record.name for service in busy]
        offline = describe_offline_nodes(client, prepared.namespace, names)
        raise Conflict(
            f"{', '.join(busy)} is still being removed{offline}",
            hint="run `cloudless compose down` to wait until the services have been removed",
        )
    manifests |= build_placeholders(leaving)
    results = apply_manifests(client, prepared.conversion, manifests, dry_run=True)
    by_service = dict(zip(manifests, results, strict=False))
    return {name: result for name, result in by_service.items() if name in prepared.conversion.manifests}


def build_placeholders(leaving: Sequence[ObservedWorkload]) -> dict[str, Manifest]:
    """Return the manifests that free the ports and host names of the `leaving` workloads in a dry run."""
    return {
        workload.record.name: _build_placeholder(workload) for workload in leaving if not workload.record.deleted_at_ms
    }


def _build_placeholder(workload: ObservedWorkload) -> Manifest:
    """Build a minimal manifest with zero replicas, which replaces a workload in a dry run. The placeholder has the
    workload's name but reserves no ports or host names.
    """
    record = workload.record
    metadata = {"name": record.name, "namespace": record.namespace}
    spec = {"image": record.spec.image, "replicas": 0}
    return {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": metadata, "spec": spec}
