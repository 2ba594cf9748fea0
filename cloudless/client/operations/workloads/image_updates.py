"""Find and deploy the new digests of registry tags."""

from __future__ import annotations

from cloudless.client.transport.rpc_catalog import LIST_DEPLOYED_IMAGES, SET_IMAGE_NOTICES, UPDATE_IMAGE
from cloudless.client.transport.sync_client import Client
from cloudless.rpc.v1 import image_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions

REGISTRY_TIMEOUT_S = 40.0


def check_images(client: Client, namespace: str, *, read: ReadOptions | None = None) -> list[pb.DeployedImage]:
    request = pb.ListDeployedImagesRequest(read=read, namespace=namespace, refresh=True)
    response = client.call(LIST_DEPLOYED_IMAGES, request, timeout_s=max(client.timeout_s, REGISTRY_TIMEOUT_S))
    return list(response.images)


def plan_update(client: Client, namespace: str, image: str) -> pb.UpdateImageResponse:
    request = pb.UpdateImageRequest(namespace=namespace, image=image, dry_run=True)
    return client.call(UPDATE_IMAGE, request, timeout_s=max(client.timeout_s, REGISTRY_TIMEOUT_S))


def deploy_update(client: Client, namespace: str, image: str, plan: pb.UpdateImageResponse) -> pb.UpdateImageResponse:
    """Deploy the planned digest, even if the tag has moved again. Raises Conflict if a workload has changed.

    This accepts the risks of the plan, so review them first.
    """
    request = pb.UpdateImageRequest(
        namespace=namespace,
        image=image,
        digest=plan.digest,
        planned_revisions=plan.planned_revisions,
        accepted_risks=[risk.kind for risk in plan.risks],
    )
    return client.call(UPDATE_IMAGE, request, timeout_s=max(client.timeout_s, REGISTRY_TIMEOUT_S))


def set_image_notices(client: Client, destination: str, *, enabled: bool) -> None:
    client.call(SET_IMAGE_NOTICES, pb.SetImageNoticesRequest(name=destination, enabled=enabled))
