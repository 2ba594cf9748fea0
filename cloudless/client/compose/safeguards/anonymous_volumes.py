"""Find a service's anonymous volumes, and recreate them for `up --renew-anon-volumes`.

Renewal stops the services and deletes the volumes. The regular steps of `up` then start the services, and the cluster
creates empty volumes. An interruption only leaves the services stopped, so any later `up` starts them again.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from cloudless.client.compose.deployed_project import list_volumes
from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.hooks import Confirmation
from cloudless.client.compose.service_lifecycle import delete_volume, stop_workloads
from cloudless.client.progress import report, warn
from cloudless.client.transport.cancellation import Canceled
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.names import to_hashed_name
from cloudless.core.compose.plan.manifests import Manifest, list_anonymous_volume_names
from cloudless.core.compose.plan.project_workloads import strip_slot
from cloudless.errors import CloudlessError, NotFound, RolloutFailed
from cloudless.rpc.v1.volume_pb2 import PersistentVolume


def confirm_renewal(invocation: Invocation, conversion: Conversion, services: Sequence[str]) -> None:
    """Request a confirmation before `--renew-anon-volumes` deletes and recreates anonymous volumes."""
    volumes = [
        volume
        for service_volumes in _find_volumes(invocation.client, conversion, services).values()
        for volume in service_volumes
    ]
    if volumes:
        problem = f"volume {', '.join(volume.name for volume in volumes)} would be replaced with an empty volume"
        confirmation = Confirmation(
            namespace=invocation.namespace, problem=problem, volumes=volumes, deletes_volumes=True
        )
        invocation.hooks.confirm(invocation.client, confirmation)


@contextmanager
def renew_volumes(
    invocation: Invocation, cluster: ClusterFacts, conversion: Conversion, services: Sequence[str], timeout_s: float
) -> Iterator[None]:
    """Stop the services that have anonymous volumes, and delete those volumes.

    The caller starts the services again inside the `with` block.
    """
    if not services:
        yield
        return
    for service in services:
        _report_borrowed(service, conversion.manifests[service])
    volumes = _find_volumes(invocation.client, conversion, services)
    stopping = {name: workload for name, workload in cluster.deployed.services.items() if volumes.get(name)}
    remaining = [volume for service_volumes in volumes.values() for volume in service_volumes]
    try:
        with invocation.hooks.raise_on_interrupt():
            stop_workloads(invocation.client, list(stopping.values()), timeout_s)
            while remaining:
                with suppress(NotFound):  # a concurrent command has deleted it
                    result = delete_volume(invocation.client, remaining[0])
                    report(f"volume {remaining[0].name} {result}")
                del remaining[0]
            yield
    except RolloutFailed:
        raise
    except (KeyboardInterrupt, Canceled, CloudlessError):
        _report_interruption(list(stopping), remaining)
        raise


def _report_interruption(stopping: Sequence[str], remaining: Sequence[PersistentVolume]) -> None:
    if stopping:
        warn(f"{', '.join(stopping)} may still be stopped; run `cloudless compose up` again")
    if remaining:
        names = ", ".join(volume.name for volume in remaining)
        warn(
            f"volume {names} may still contain its old data; run `cloudless compose up -V` again to "
            "replace it with an empty volume"
        )


def _report_borrowed(service: str, manifest: Manifest) -> None:
    for mount in manifest["spec"].get("volumes", ()):
        if mount.get("claim") == to_hashed_name(f"{manifest['metadata']['name']}{mount.get('mountPath')}"):
            reason = "the volume is shared with other services through `volumes_from`"
            warn(f"volume {mount['claim']} of service {service} was not recreated because {reason}")


def _find_volumes(client: Client, conversion: Conversion, services: Sequence[str]) -> dict[str, list[PersistentVolume]]:
    existing = list_volumes(client, conversion.namespace)
    names = {service: list_anonymous_volume_names(conversion.manifests[service]) for service in services}
    return {
        service: [volume for name, volume in existing.items() if strip_slot(name) in names[service]]
        for service in services
    }
