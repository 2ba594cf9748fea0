"""Read the digests of unpinned workloads from their nodes, and commit the plans of `core.registry_images.adoption`."""

from __future__ import annotations

import math
from collections.abc import Sequence

from cloudless.coordinator.api.registry_images.node_images import NodeImages, can_find_images
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core.model import TaskState, WorkloadRecord
from cloudless.core.registry_images.adoption import list_image_tasks, plan_task_adoption, plan_workload_adoption
from cloudless.core.registry_images.lookups import NODES_MAX, list_eligible_nodes
from cloudless.core.state.cluster_view import Task
from cloudless.core.tasks.registry_digests import read_digests
from cloudless.ports import Clock

RETRY_S = 60.0
NODES_RETRY_S = 600.0
"""The retry delay if the images on the nodes have prevented an adoption."""


class DigestAdopter:
    def __init__(self, replica: Replica, committer: Committer, nodes: NodeImages, clock: Clock) -> None:
        self._replica = replica
        self._committer = committer
        self._nodes = nodes
        self._clock = clock
        self._retry_at_s: dict[tuple[str, str], float] = {}  # keyed by image, and by task ID or workload UID

    async def adopt(self, records: Sequence[WorkloadRecord]) -> None:
        view, uids = self._replica.machine, {record.uid for record in records}
        self._retry_at_s = {
            key: at_s for key, at_s in self._retry_at_s.items() if key[1] in uids or key[1] in view.tasks
        }
        for record in records:
            unpinned = [image for image, digest in read_digests(record.spec).items() if not digest]
            if digests := {image: digest for image in unpinned if (digest := await self._find_digest(record, image))}:
                await self._pin_workload(record, digests)

    async def _pin_workload(self, record: WorkloadRecord, digests: dict[str, str]) -> None:
        view = self._replica.machine
        current = view.workloads.get((record.namespace, record.name))
        tasks = ((task, digest) for image, digest in digests.items() for task in list_image_tasks(view, record, image))
        if (
            current
            and current.record == record
            and all(task.desired.spec.registry_digest == digest for task, digest in tasks)
        ):
            for change in plan_workload_adoption(view, record, digests):
                if await commit_changes(self._committer, self._replica, [change]):
                    return

    async def _find_digest(self, record: WorkloadRecord, image: str) -> str:
        """Return the digest that all tasks run, or "" if it is unknown or they differ."""
        view = self._replica.machine
        if not (tasks := list_image_tasks(view, record, image)):
            # An offline node may store the workload's volume, together with another version of the image.
            return await self._check_nodes(record, image, "") if all(map(can_find_images, view.nodes.values())) else ""
        for task in tasks:
            if not task.desired.spec.registry_digest:
                await self._pin_task(task, image)
            if self._retry_at_s.get((image, task.id)) == math.inf:  # The image exists only on that node.
                return ""
        digests = {task.desired.spec.registry_digest for task in list_image_tasks(view, record, image)}
        return await self._check_nodes(record, image, digests.pop()) if len(digests) == 1 and "" not in digests else ""

    async def _pin_task(self, task: Task, image: str) -> None:
        view, key = self._replica.machine, (image, task.id)
        node = view.nodes.get(task.desired.node_id)
        if task.state is not TaskState.RUNNING or node is None or not can_find_images(node) or not self._is_due(key):
            return
        found = await self._nodes.find_local(view, node, task.desired.namespace, image, task.id)
        if found is None or found.needs_verification:
            self._retry_at_s[key] = self._clock.monotonic_s() + RETRY_S
        elif not found.digest:
            self._retry_at_s[key] = math.inf
        else:
            await commit_changes(self._committer, self._replica, [plan_task_adoption(task, found.digest)])

    async def _check_nodes(self, record: WorkloadRecord, image: str, running_digest: str) -> str:
        """Return the running digest, or else the digest on which all eligible nodes agree.

        Return "" if the image was loaded or built on a node, because that node may be unable to pull it.
        """
        view, key, digests = self._replica.machine, (f"{image}@{running_digest}", record.uid), set[str]()
        if not self._is_due(key):
            return ""
        for node in filter(can_find_images, list_eligible_nodes(view, record)[:NODES_MAX]):
            found = await self._nodes.find_local(view, node, record.namespace, image)
            if found is not None and found.exists:
                digests.add(found.digest)
            elif found is None and not running_digest:
                digests.add("")
        if "" not in digests and (running_digest or len(digests) == 1):
            return running_digest or digests.pop()
        self._retry_at_s[key] = self._clock.monotonic_s() + NODES_RETRY_S
        return ""

    def _is_due(self, key: tuple[str, str]) -> bool:
        return self._retry_at_s.get(key, -math.inf) <= self._clock.monotonic_s()
