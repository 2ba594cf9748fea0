"""A replacement for the queries to the nodes' Docker engines."""

import asyncio

from cloudless.rpc.v1.agent_pb2 import FindImageResponse


class FakeNodeImages:
    """`registry` maps tags to digests, and `local` maps tags and task IDs. No node responds if `registry` is None."""

    def __init__(self, registry=None):
        self.registry, self.local = registry, {}
        self.platforms = ["linux/amd64"]
        self.registry_queries = []
        self.head_queries, self.head_delay_s = [], 1

    async def find_local(self, view, node, namespace, image, task_id="", *, may_verify=True):
        if self.registry is None:
            return None
        digest = image.partition("@")[2] or self.local.get(task_id, self.local.get(image))
        return FindImageResponse(exists=digest is not None, digest=digest, image_id=digest)

    async def find_in_registry(self, view, node, namespace, image):
        if self.registry is None:
            return None
        self.registry_queries.append(image)
        if image not in self.registry:
            return FindImageResponse(error=f"cannot pull image {image}")
        return FindImageResponse(exists=True, digest=self.registry[image], platforms=self.platforms)

    async def find_tag(self, view, node, namespace, image):
        self.head_queries.append(image)
        await asyncio.sleep(self.head_delay_s)
        if self.registry is None:
            return None
        return FindImageResponse(digest=self.registry.get(image), error="" if image in self.registry else "unreachable")
