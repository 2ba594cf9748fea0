"""Find and deploy the new digests of registry tags."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from cloudless.client.transport.rpc_catalog import LIST_DEPLOYED_IMAGES, SET_IMAGE_NOTICES, UPDATE_IMAGE
from cloudless.client.transport.sync_client import Client
from cloudless.errors import Conflict, MethodNotAllowed
from cloudless.rpc.v1 import image_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions

REGISTRY_TIMEOUT_S = 40.0


def check_images(client: Client, namespace: str, *, read: ReadOptions | None = None) -> list[pb.DeployedImage]:
    request = pb.ListDeployedImagesRequest(read=read, namespace=namespace, refresh=True)
    with _explain_old_coordinator():
        response = client.call(LIST_DEPLOYED_IMAGES, request, timeout_s=max(client.timeout_s, REGISTRY_TIMEOUT_S))
    return list(response.images)


def plan_update(client: Client, namespace: str, image: str) -> pb.UpdateImageResponse:
    request = pb.UpdateImageRequest(namespace=namespace, image=image, dry_run=True)
    with _explain_old_coordinator():
        return client.call(UPDATE_IMAGE, request, timeout_s=max(client.timeout_s, REGISTRY_TIMEOUT_S))


def deploy_update(client: Client, namespace: str, image: str, plan: pb.UpdateImageResponse) -> pb.UpdateImageResponse:
    """Deploy the planned digest, even if the tag has moved again. Raises Conflict if a workload has changed."""
    request = pb.UpdateImageRequest(
        namespace=namespace, image=image, digest=plan.digest, planned_revisions=plan.planned_revisions
    )
    return client.call(UPDATE_IMAGE, request)


def set_image_notices(client: Client, destination: str, *, enabled: bool) -> None:
    with _explain_old_coordinator():
        client.call(SET_IMAGE_NOTICES, pb.SetImageNoticesRequest(name=destination, enabled=enabled))


@contextmanager
def _explain_old_coordinator() -> Iterator[None]:
    try:
        yield
    except MethodNotAllowed as error:
        raise Conflict(
            "image updates require feature level 0.12, but the coordinator runs an older version",
            hint="upgrade all coordinators and agents, then run `cloudless cluster upgrade --finish`",
        ) from error
