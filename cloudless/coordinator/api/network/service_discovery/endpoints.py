"""NameService handlers that list and watch the ready endpoints of a workload.

A watch stores the endpoints that it last sent. Whenever the state may have changed, it sends the difference from the
current endpoints. There is no queue that could overflow and no position to resume from. A client that loses its watch
starts a new watch on any coordinator.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

from cloudless.coordinator.api.state_access import StateAccess, deadline_s, not_found
from cloudless.core import keys
from cloudless.core.keys import Kind
from cloudless.core.network.service_discovery import Endpoint, Requester, compare_endpoints, find_endpoints
from cloudless.core.state import Applied, View
from cloudless.errors import FieldViolation, HistoryUnavailable, InvalidSpec, Unavailable
from cloudless.rpc.v1 import names_pb2 as pb

KEEPALIVE_S = 5.0
CATCH_UP_TIMEOUT_S = 5.0
WATCHES_MAX = 1_000
_NODE_KINDS = frozenset((Kind.NODE_INFO, Kind.NODE_STATUS))


class EndpointHandlers:
    """Handle the RPCs of NameService."""

    def __init__(self, access: StateAccess) -> None:
        self._access = access
        self._watches = 0

    async def ListEndpoints(self, request: pb.ListEndpointsRequest, context: Any) -> pb.ListEndpointsResponse:
        ref = _parse_workload_ref(request.namespace, request.workload)
        view = await self._access.read_view(request.read, context)
        endpoints = _get_endpoints(view, ref, request.near_node_id)
        return pb.ListEndpointsResponse(
            header=self._access.header(), endpoints=[_to_message(endpoint) for endpoint in endpoints]
        )

    async def WatchEndpoints(
        self, request: pb.WatchEndpointsRequest, context: Any
    ) -> AsyncIterator[pb.WatchEndpointsResponse]:
        ref = _parse_workload_ref(request.namespace, request.workload)
        if request.min_revision < 0:
            raise InvalidSpec([FieldViolation("min_revision", "must not be negative")])
        if self._watches >= WATCHES_MAX:
            raise Unavailable(
                f"this coordinator has reached its limit of {WATCHES_MAX} concurrent endpoint watches",
                hint="use another coordinator",
            )
        replica = self._access.replica
        await replica.loaded.wait()
        await replica.wait_for(request.min_revision, timeout_s=min(CATCH_UP_TIMEOUT_S, deadline_s(context)))
        notifier = _ChangeNotifier(self._access, ref)
        self._watches += 1
        stop_listening = replica.listen(notifier.on_applied)
        try:
            async for response in self._stream_changes(ref, request.near_node_id, notifier):
                yield response
        finally:
            self._watches -= 1
            stop_listening()

    async def _stream_changes(
        self, ref: tuple[str, str], near_node_id: str, notifier: _ChangeNotifier
    ) -> AsyncIterator[pb.WatchEndpointsResponse]:
        """Yield all endpoints of a workload, and then every change to those endpoints.

        The workload may be created or deleted while the watch is running.
        """
        sent: dict[tuple[str, str], Endpoint] = {}
        sent_revision, first = 0, True
        while True:
            view = self._access.view
            if view.revision < sent_revision:
                raise HistoryUnavailable("the store was restored", hint="start a new watch")
            sent_revision = view.revision
            endpoints = find_endpoints(view, *ref, Requester(near_node_id, near_node_id))
            changes = compare_endpoints(sent, endpoints)
            if first or changes or notifier.timed_out:
                yield pb.WatchEndpointsResponse(
                    header=self._access.header(sent_revision),
                    complete=first,
                    put=[_to_message(endpoint) for endpoint in changes.put],
                    gone=[pb.EndpointKey(task_id=task_id, port_name=port) for task_id, port in changes.gone],
                    revision=sent_revision,
                )
            sent, first = changes.fold(sent), False
            await notifier.wait(KEEPALIVE_S)


class _ChangeNotifier:
    """Signal state changes that may affect a workload's endpoints.

    `timed_out` is true if the last `wait` ended without such a change.
    """

    def __init__(self, access: StateAccess, ref: tuple[str, str]) -> None:
        self._access = access
        self._ref = ref
        self._changed = asyncio.Event()
        self.timed_out = False

    def on_applied(self, applied: Applied) -> None:
        for transition in applied.transitions:
            if transition.kind in _NODE_KINDS or self._affects_workload(
                transition.kind, transition.key, transition.before
            ):
                self._changed.set()
                return

    async def wait(self, timeout_s: float) -> None:
        self.timed_out = True
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._changed.wait()
                self.timed_out = False
        self._changed.clear()

    def _affects_workload(self, kind: Kind | None, key: str, before: Any) -> bool:
        if kind is Kind.WORKLOAD:
            return key == keys.workload(*self._ref)
        if kind not in (Kind.TASK_DESIRED, Kind.TASK_OBSERVED):
            return False
        parsed = keys.parse(key)
        task = self._access.view.tasks.get(parsed.parts[0]) if parsed else None
        if task is not None:
            return (task.desired.namespace, task.desired.workload) == self._ref
        return (
            kind is Kind.TASK_DESIRED
            and (getattr(before, "namespace", ""), getattr(before, "workload", "")) == self._ref
        )


def _parse_workload_ref(namespace: str, workload: str) -> tuple[str, str]:
    if not workload:
        raise InvalidSpec([FieldViolation("workload", "is required")])
    return namespace or "default", workload


def _get_endpoints(view: View, ref: tuple[str, str], near_node_id: str) -> tuple[Endpoint, ...]:
    if ref not in view.workloads:
        raise not_found("workload", "/".join(ref))
    return find_endpoints(view, *ref, Requester(near_node_id, near_node_id))


def _to_message(endpoint: Endpoint) -> pb.Endpoint:
    return pb.Endpoint(
        namespace=endpoint.namespace,
        workload=endpoint.workload,
        task_id=endpoint.task_id,
        node_id=endpoint.node_id,
        region=endpoint.region,
        zone=endpoint.zone,
        host=endpoint.host,
        port_name=endpoint.port_name,
        port=endpoint.port,
        protocol=endpoint.protocol.value,
        distance=endpoint.distance.name.lower(),
        order=endpoint.order,
        doubtful=endpoint.doubtful,
    )
