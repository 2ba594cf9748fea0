"""Collect the facts for the safeguards of a project that has no checkout."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from cloudless.coordinator.api.compose_plan.database_changes import DatabaseCheck
from cloudless.coordinator.api.compose_plan.observation import observe_volumes
from cloudless.coordinator.api.compose_plan.volume_search import VolumeSearch
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.identity.caller import is_viewer
from cloudless.core.backups.drill_isolation import is_drill
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.view_observation import observe_project
from cloudless.core.compose.releases.history import find_deployed_source, list_removed_services
from cloudless.core.compose.releases.services import get_service_name, list_services
from cloudless.core.compose.safeguards.cluster_binding import build_binding_id
from cloudless.core.compose.safeguards.data_locations import Location
from cloudless.core.compose.safeguards.database_facts import DatabaseRisk
from cloudless.core.compose.safeguards.facts import FrontEnd, SafeguardFacts
from cloudless.core.compose.safeguards.hidden_data import list_searched_locations
from cloudless.core.manifest import WorkloadManifest, redact_record
from cloudless.core.model import ReleaseSource
from cloudless.core.state import View
from cloudless.core.volumes.claims import list_stored_volumes
from cloudless.rpc.v1.database_check_pb2 import CheckDatabasesRequest
from cloudless.rpc.volume_search import build_queries, read_has_files


@dataclass(frozen=True, slots=True)
class NodeFacts:
    """The facts that come from the nodes, and therefore cannot be read within a transaction."""

    database_risks: Sequence[DatabaseRisk] = ()
    has_files: Mapping[Location, bool] = field(default_factory=dict)

    def add_to(self, facts: SafeguardFacts) -> SafeguardFacts:
        return replace(facts, database_risks=self.database_risks, has_files=self.has_files)


def collect_facts(
    view: View, front_end: FrontEnd, desired: DesiredProject, claims: Mapping[str, str]
) -> SafeguardFacts:
    namespace = desired.conversion.namespace
    records = [*list_removed_services(view, namespace), *list_services(view, namespace).values()]
    if is_viewer():  # The result would otherwise confirm a guessed password.
        records = [redact_record(record) for record in records]
    return SafeguardFacts(
        front_end=front_end,
        volumes=observe_volumes(view, desired, observe_project(view, namespace), claims),
        services=list(desired.conversion.manifests),
        previous={get_service_name(record): record for record in records},
        last_source=find_deployed_source(view, namespace) or ReleaseSource(),
        cluster_id=build_binding_id(view.cluster.id if view.cluster else "", is_drill=is_drill(view)),
        restores={
            stored.record.name: stored.record.restore
            for stored in list_stored_volumes(view, namespace)
            if stored.record.restore
        },
    )


async def query_nodes(
    context: HandlerContext,
    facts: SafeguardFacts,
    manifests: Sequence[WorkloadManifest],
    timeout_s: float,
    warn: Callable[[str], None],
) -> NodeFacts:
    """`warn` receives the warnings and notes of the database check. A viewer may not learn which files exist."""
    check = DatabaseCheck(context, manifests, CheckDatabasesRequest())
    queries = [] if is_viewer() else build_queries(list_searched_locations(facts))
    search = VolumeSearch(context, facts.observed.namespace)
    database_risks, results = await asyncio.gather(check.run(timeout_s, warn), search.inspect(queries, timeout_s))
    for note in sorted(check.notes):
        warn(note)
    return NodeFacts(database_risks, read_has_files(results))
