"""Query the Docker engine of a node for the digest of an image.

Coordinators never contact a registry, because only the nodes have its mirrors, proxies and certificates.
"""

from __future__ import annotations

from loguru import logger

from cloudless.adapters.grpc.channel import Dialer
from cloudless.coordinator.agents.registry_logins import build_login_message
from cloudless.coordinator.agents.secrets import DecryptSecret
from cloudless.coordinator.api.agent_channels import connect_to_node_agent
from cloudless.core.artifacts.image_layout import ImageLayout
from cloudless.core.model import WorkloadSpec
from cloudless.core.registry_logins import find_effective_login
from cloudless.core.state.cluster_view import Node, View
from cloudless.core.tasks.registry_digests import build_reference
from cloudless.errors import CloudlessError
from cloudless.rpc import codec
from cloudless.rpc.v1.agent_pb2 import FindImageRequest, FindImageResponse
from cloudless.rpc.v1.agent_pb2_grpc import AgentExecServiceStub

LOCAL_TIMEOUT_S = 5.0
REGISTRY_TIMEOUT_S = 20.0


def can_find_images(node: Node) -> bool:
    return node.reachable and node.info is not None


class NodeImages:
    """Each method returns None if the node does not respond."""

    def __init__(self, dialer: Dialer, decrypt_secret: DecryptSecret) -> None:
        self._dialer = dialer
        self._decrypt_secret = decrypt_secret

    async def find_local(
        self, view: View, node: Node, namespace: str, image: str, task_id: str = "", *, may_verify: bool = True
    ) -> FindImageResponse | None:
        """Describe the node's image with this name, or the image of a task. A login is sent only if it is needed."""
        request = FindImageRequest(image=image, task_id=task_id)
        found = await self._send(view, node, namespace, request)
        if found is None or not (found.needs_verification and may_verify):
            return found
        request.verify = True
        return await self._send(view, node, namespace, request) or found

    async def find_in_registry(self, view: View, node: Node, namespace: str, image: str) -> FindImageResponse | None:
        return await self._send(view, node, namespace, FindImageRequest(image=image, in_registry=True))

    async def find_tag(self, view: View, node: Node, namespace: str, image: str) -> FindImageResponse | None:
        """Return only the digest. Unlike `find_in_registry`, this does not count as a pull."""
        return await self._send(view, node, namespace, FindImageRequest(image=image, in_registry=True, head_only=True))

    async def find_layout(
        self, view: View, node: Node, namespace: str, spec: WorkloadSpec, *, may_pull: bool
    ) -> ImageLayout | None:
        """With `may_pull`, a node that lacks the image reads its configuration from the registry."""
        request = FindImageRequest(image=build_reference(spec), layout_only=True, pushed_digest=spec.image_digest)
        request.in_registry = may_pull and not spec.image_digest
        found = await self._send(view, node, namespace, request)
        return codec.from_message(found.layout, ImageLayout) if found and found.HasField("layout") else None

    async def _send(
        self, view: View, node: Node, namespace: str, request: FindImageRequest
    ) -> FindImageResponse | None:
        if not can_find_images(node):
            return None
        uses_registry = request.in_registry or request.verify
        timeout_s = REGISTRY_TIMEOUT_S if uses_registry else LOCAL_TIMEOUT_S
        try:
            if uses_registry and (login := find_effective_login(view, namespace, request.image)):
                request.login.CopyFrom(
                    build_login_message(namespace, login.record.registry, login, self._decrypt_secret)
                )
            async with connect_to_node_agent(view, node.id, self._dialer) as channel:
                agent = AgentExecServiceStub(channel)  # type: ignore[no-untyped-call]
                response: FindImageResponse = await agent.FindImage(request, timeout=timeout_s)
        except CloudlessError as error:
            logger.debug("node {node} cannot look up image {}: {}", request.image, error, node=node.id)
            return None
        return response
