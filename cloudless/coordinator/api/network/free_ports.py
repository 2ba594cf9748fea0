"""Handle FreePorts, which tests the coordinators' new ports and then commits the cluster to them.

The test stores nothing and changes no listener that is in use, so a failed or interrupted test needs no rollback. The
commit is a single write, after which the coordinators move on their own (`coordinator.cluster.membership.port_move`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from cloudless.adapters.seeds.port_trial import PROBE_TIMEOUT_S
from cloudless.coordinator.api.agent_channels import connect_to_node_agent
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.state_access import WriteDecision
from cloudless.coordinator.cluster.peers.one_shot_rpc import call_once
from cloudless.core import keys
from cloudless.core.cluster.membership.membership_queries import joins_of
from cloudless.core.cluster.membership.port_move import list_blockers
from cloudless.core.cluster.seeds.common_ports import is_local, port_of
from cloudless.core.model import ClaimsMark, ClusterRecord
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state import View
from cloudless.core.state.cluster_view import revision_of
from cloudless.errors import CloudlessError, Conflict, Unavailable
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.rpc.v1.agent_pb2_grpc import AgentPortServiceStub
from cloudless.rpc.v1.common_pb2 import ProbeTrialPortsRequest, ReadOptions

CALL_TIMEOUT_S = PROBE_TIMEOUT_S + 3.0
CONCURRENT_AGENTS_MAX = 64
PROBLEMS_MAX = 20
_OFFLINE_FIX = "; start it, or remove it with `cloudless cluster remove`"
_RETRY_HINT = "nothing was changed; fix these problems and run the command again"

Failures = Mapping[str, str]
"""The error for each address that one host could not reach."""


class FreePortsHandler:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._members = context.members
        self._dialer = context.dialer

    async def FreePorts(self, request: pb.FreePortsRequest, context: Any) -> pb.FreePortsResponse:
        view = await self._access.read_view(ReadOptions(), context)
        if _get_cluster(view).common_ports_freed:
            return pb.FreePortsResponse(header=self._access.header(), committed=True)
        await self._members.refresh()
        _require_movable(view)
        _reject(list(list_blockers(view, self._members.views())))
        api_addresses = await self._test_new_ports()
        if request.test_only:
            return pb.FreePortsResponse(header=self._access.header(), api_addresses=api_addresses)
        written = await self._access.write(request.options, b"free-ports", self._decide, context)
        return pb.FreePortsResponse(header=self._access.header(written.revision), committed=True)

    def _decide(self, view: View) -> WriteDecision:
        cluster = _get_cluster(view)
        if cluster.common_ports_freed:
            return WriteDecision(None, {})
        _reject(list(list_blockers(view, self._members.views())))
        message = "the coordinators move from the ports 8080, 8081, 9090 and 3000 to the ports 7380 to 7383"
        machine = self._access.replica.machine  # the state machine behind `view`
        change = Change(
            puts=(
                PutRecord(keys.CLUSTER, replace(cluster, common_ports_freed=True)),
                PutRecord(keys.CLAIMS, ClaimsMark()),  # conflicts with a concurrent apply that publishes a new port
                self._access.event("PortsFreed", "cluster", message),
            ),
            preconditions=(
                Precondition(keys.CLUSTER, machine.mod_revision(keys.CLUSTER)),
                Precondition(keys.CLAIMS, revision_of(view, keys.CLAIMS)),
            ),
            reason=message,
        )
        return WriteDecision(change, {})

    async def _test_new_ports(self) -> list[str]:
        """Return the new API addresses if all coordinators and agents can reach them. Raises Conflict otherwise."""
        coordinators = self._map_coordinator_addresses()
        opened = await self._open_trial_ports(coordinators)
        api_addresses = [response.api_address for response in opened if response.api_address]
        all_addresses = [*api_addresses, *(response.raft_address for response in opened if response.raft_address)]
        semaphore = asyncio.Semaphore(CONCURRENT_AGENTS_MAX)
        probes = {
            f"coordinator {name}": self._probe_from_coordinator(address, all_addresses)
            for name, address in coordinators.items()
        } | {
            f"node {node_id}": self._probe_from_agent(node_id, api_addresses, semaphore)
            for node_id, node in sorted(self._access.view.nodes.items())
            if node.info is not None
        }
        _reject(_describe_failures(dict(zip(probes, await asyncio.gather(*probes.values()), strict=True))))
        return api_addresses

    def _map_coordinator_addresses(self) -> dict[str, str]:
        """Return the API address of each member. A learner has a join record instead of a coordinator record."""
        view = self._access.view
        addresses = {name: join.record.api_address for name, join in joins_of(view).items()}
        addresses |= {name: record.api_address for name, record in view.coordinators.items()}
        names = sorted(self._members.names())
        _reject(
            [f"the address of coordinator {name} is unknown; restart it" for name in names if name not in addresses]
        )
        return {name: addresses[name] for name in names}

    async def _open_trial_ports(self, coordinators: Mapping[str, str]) -> list[pb.OpenTrialPortsResponse]:
        problems = []

        async def open_ports(name: str, address: str) -> pb.OpenTrialPortsResponse:
            request = pb.OpenTrialPortsRequest()
            try:
                return await call_once(
                    self._dialer, address, lambda stub: stub.OpenTrialPorts(request, timeout=CALL_TIMEOUT_S)
                )
            except CloudlessError as error:
                fix = _OFFLINE_FIX if isinstance(error, Unavailable) else ""
                problems.append(f"coordinator {name} cannot open its new ports: {error.message}{fix}")
                return pb.OpenTrialPortsResponse()

        responses = await asyncio.gather(*(open_ports(*coordinator) for coordinator in coordinators.items()))
        _reject(sorted(problems))
        return responses

    async def _probe_from_coordinator(self, address: str, targets: Sequence[str]) -> Failures | CloudlessError:
        request = ProbeTrialPortsRequest(addresses=targets)
        try:
            response = await call_once(
                self._dialer, address, lambda stub: stub.ProbeTrialPorts(request, timeout=CALL_TIMEOUT_S)
            )
        except CloudlessError as error:
            return error
        return dict(response.errors)

    async def _probe_from_agent(
        self, node_id: str, targets: Sequence[str], semaphore: asyncio.Semaphore
    ) -> Failures | CloudlessError:
        try:
            async with semaphore, connect_to_node_agent(self._access.view, node_id, self._dialer) as channel:
                stub = AgentPortServiceStub(channel)  # type: ignore[no-untyped-call]
                response = await stub.ProbeTrialPorts(ProbeTrialPortsRequest(addresses=targets), timeout=CALL_TIMEOUT_S)
        except CloudlessError as error:
            return error
        return dict(response.errors)


def _get_cluster(view: View) -> ClusterRecord:
    if view.cluster is None:
        raise Unavailable("the cluster ID has not been initialized yet", hint="try again in a moment")
    return view.cluster


def _require_movable(view: View) -> None:
    if any(is_local(record.api_address) for record in view.coordinators.values()):
        raise Conflict(
            "cannot free the common ports of coordinators that advertise a loopback address",
            hint="to move the ports of a development cluster, create it with `cloudless dev up --port-offset N`",
        )


def _describe_failures(results: Mapping[str, Failures | CloudlessError]) -> list[str]:
    """Return one problem for each host that did not run the test, and one for each missing firewall rule."""
    problems = []
    sources: dict[str, list[str]] = {}
    errors: dict[str, str] = {}
    for source, result in results.items():
        if isinstance(result, CloudlessError):
            problems.append(f"{source} cannot test the new ports: {result}")
            continue
        errors |= result
        for address in result:
            sources.setdefault(address, []).append(source)
    return problems + [
        f"{', '.join(sources[address])} cannot connect to {address} ({errors[address]}); allow TCP port "
        f"{port_of(address)} from these hosts in the firewall of {address.rpartition(':')[0]}"
        for address in sorted(sources)
    ]


def _reject(problems: Sequence[str]) -> None:
    if problems:
        raise Conflict("\n".join(("cannot free the common ports:", *problems[:PROBLEMS_MAX])), hint=_RETRY_HINT)
