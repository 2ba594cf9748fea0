"""ClusterService handler that finishes an upgrade by raising the feature level.

The decision is based on each member's coordinator record and is committed only if none of those records has changed. If
a coordinator stops or restarts with another version at that moment, the decision is made again.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from cloudless.coordinator.api.state_access import StateAccess, WriteDecision
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.coordinator.cluster.peers.one_shot_rpc import query_bootstrap_status
from cloudless.core import keys
from cloudless.core.cluster.membership.membership_queries import joins_of
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state import View
from cloudless.core.versions import decide_upgrade_finish, describe_unsupported_agents
from cloudless.errors import Conflict, Unavailable
from cloudless.rpc.v1 import cluster_pb2 as pb


class UpgradeHandlers:
    """Handle the FinishUpgrade RPC of ClusterService."""

    def __init__(self, access: StateAccess, members: Members) -> None:
        self._access = access
        self._members = members

    async def FinishUpgrade(self, request: pb.FinishUpgradeRequest, context: Any) -> pb.FinishUpgradeResponse:
        await self._members.refresh()
        names = [member.name or f"member {member.id:x}" for member in self._members.list]
        spares = await self._fetch_spare_versions(names)
        written = await self._access.write(
            request.options, b"finish-upgrade", lambda view: self._decide(view, names, spares), context
        )
        return pb.FinishUpgradeResponse(
            header=self._access.header(written.revision),
            feature_level_before=written.answer["before"],
            feature_level=written.answer["level"],
        )

    async def _fetch_spare_versions(self, names: list[str]) -> dict[str, str]:
        """A spare must support the new level, because it can become a voter at any time."""
        joins = joins_of(self._access.view)
        if not (addresses := [joins[name].record.api_address for name in names if name in joins]):
            return {}
        responses = await query_bootstrap_status(self._members.own.dialler, addresses)
        return {response.node_id: response.version for response in responses.values()}

    def _decide(self, view: View, names: list[str], spares: dict[str, str]) -> WriteDecision:
        cluster = view.cluster
        if cluster is None:
            raise Unavailable("the cluster ID has not been initialized yet", hint="try again in a moment")
        running = {
            name: view.coordinators[name].version if name in view.coordinators else spares.get(name, "")
            for name in names
        }
        agents = {node.id: node.info.version for node in view.nodes.values() if node.info is not None}
        if too_old := describe_unsupported_agents(agents):
            raise Conflict(
                f"the upgrade cannot be finished yet: {'; '.join(too_old)}",
                hint="upgrade each of these agents with `cloudless upgrade`, or remove its node",
            )
        finishing = decide_upgrade_finish(cluster.feature_level, running)
        if finishing.refusals:
            raise Conflict(
                f"the upgrade cannot be finished yet: {'; '.join(finishing.refusals)}",
                hint="run `cloudless cluster upgrade --check` to see what blocks the upgrade",
            )
        answer = {"before": cluster.feature_level, "level": finishing.level}
        if finishing.level == cluster.feature_level:
            return WriteDecision(None, answer)
        message = f"the feature level was raised from {cluster.feature_level} to {finishing.level}"
        machine = self._access.replica.machine  # the state machine behind `view`
        checked_keys = (keys.CLUSTER, *(keys.coordinator(name) for name in names))
        change = Change(
            puts=(
                PutRecord(keys.CLUSTER, replace(cluster, feature_level=finishing.level)),
                self._access.event("UpgradeFinished", "cluster", message),
            ),
            preconditions=tuple(Precondition(key, machine.mod_revision(key)) for key in checked_keys),
            reason=message,
        )
        return WriteDecision(change, answer)
