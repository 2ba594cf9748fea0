"""Store the digests that a Compose project has pulled."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Any

from cloudless.coordinator.api.registry_images.node_images import NodeImages
from cloudless.coordinator.api.state_access import StateAccess, WriteDecision
from cloudless.coordinator.state.release_transactions import add_history
from cloudless.core.compose.releases.history import HistoryUpdate, plan_adoption
from cloudless.core.compose.releases.services import list_services
from cloudless.core.model import WorkloadRecord
from cloudless.core.plan import Change
from cloudless.core.registry_images.adoption import list_image_tasks, plan_task_adoption, plan_workload_adoption
from cloudless.core.registry_images.lookups import record_pulls
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.state.releases import find_project
from cloudless.core.tasks.registry_digests import Digests, read_digests
from cloudless.rpc.v1.common_pb2 import WriteOptions


class PullRecorder:
    def __init__(self, access: StateAccess, nodes: NodeImages) -> None:
        self._access = access
        self._nodes = nodes

    async def record(self, namespace: str, digests: Digests, context: Any, retries: bool) -> None:
        await self.pin_services(namespace, digests, context)
        await self._store(namespace, digests, context, retries)

    async def pin_services(self, namespace: str, digests: Digests, context: Any) -> None:
        """An unpinned service first adopts the digest that it runs, so that only another digest restarts it."""
        for record in list_services(self._access.view, namespace).values():
            for image, digest in read_digests(record.spec).items():
                if not digest and image in digests:
                    await self._adopt(record, image, context)

    async def _adopt(self, record: WorkloadRecord, image: str, context: Any) -> None:
        tasks = list_image_tasks(self._access.view, record, image)
        running = {task.id: task.desired.spec.registry_digest or await self._read_digest(task, image) for task in tasks}
        decide = partial(_decide_adoption, record, image, running)
        while decide(self._access.view).change is not None:
            await self._access.write(WriteOptions(), b"adopt", decide, context)

    async def _read_digest(self, task: Task, image: str) -> str:
        view = self._access.view
        if (node := view.nodes.get(task.desired.node_id)) is None:
            return ""
        found = await self._nodes.find_local(view, node, task.desired.namespace, image, task.id)
        return found.digest if found is not None else ""

    async def _store(self, namespace: str, digests: Digests, context: Any, retries: bool) -> None:
        def decide(view: View) -> WriteDecision:
            now_ms = self._access.clock.wall_ms()
            if (project := find_project(view, namespace)) is not None:
                project = record_pulls(project, digests, now_ms, retries=retries)
                return WriteDecision(HistoryUpdate(project, ()).build_change(view), {})
            if (adoption := plan_adoption(view, namespace, now_ms)) is None:
                return WriteDecision(None, {})
            adoption = replace(adoption, project=record_pulls(adoption.project, digests, now_ms, retries=retries))
            return WriteDecision(add_history(self._access.event, view, Change(), adoption)[0], {})

        await self._access.write(WriteOptions(), b"pull", decide, context)


def _decide_adoption(record: WorkloadRecord, image: str, running: Digests, view: View) -> WriteDecision:
    """Return the next step of an adoption, if there is one. `running` maps task IDs to digests."""
    current, tasks = view.workloads.get((record.namespace, record.name)), list_image_tasks(view, record, image)
    digests = {running.get(task.id, "") for task in tasks}
    if current is None or read_digests(current.record.spec).get(image) != "" or len(digests) != 1 or "" in digests:
        return WriteDecision(None, {})
    (digest,) = digests
    steps = [plan_task_adoption(task, digest) for task in tasks if not task.desired.spec.registry_digest]
    return WriteDecision((steps or plan_workload_adoption(view, current.record, {image: digest}))[0], {})
