"""The requirements that do not depend on how the project is deployed. Each function raises UserError."""

from __future__ import annotations

from cloudless.core.compose.plan.project_workloads import require_no_foreign_workload
from cloudless.core.compose.plan.write_conflicts import require_no_orphan_writer
from cloudless.core.compose.safeguards.cluster_binding import require_bound_cluster
from cloudless.core.compose.safeguards.facts import FrontEnd, SafeguardFacts
from cloudless.errors import UserError


def require_own_cluster(facts: SafeguardFacts) -> None:
    require_bound_cluster(facts.desired.project.inputs.bindings, facts.cluster_id)


def require_own_names(facts: SafeguardFacts) -> None:
    require_no_foreign_workload(facts.observed, facts.services)


def require_one_writer(facts: SafeguardFacts) -> None:
    """The CLI waits for removed orphans to stop. The console deletes them in the transaction that starts the rest."""
    desired = facts.desired
    if desired.remove_orphans and facts.front_end is not FrontEnd.CONSOLE:
        return
    for service in sorted(desired.conversion.manifests.keys() - set(facts.services)):
        desired = desired.exclude(service)
    require_no_orphan_writer(desired, facts.observed)


def require_docker(facts: SafeguardFacts) -> None:
    if facts.lacks_docker:
        raise UserError(
            "containers cannot run because no node has Docker",
            hint="install and start Docker on the nodes; if Docker does not listen on /var/run/docker.sock, set "
            "CLOUDLESS_DOCKER_HOST for the agents",
        )
