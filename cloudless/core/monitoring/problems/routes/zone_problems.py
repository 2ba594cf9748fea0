"""Report the DNS zones whose records the cluster cannot update."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.model import DnsZone
from cloudless.core.model.network.dns_zone import FAILING
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.network.public_dns.zone_catalog import describe_failure, get_status
from cloudless.core.state.cluster_view import View, list_records

_RESUME = "Make sure that the original coordinators are permanently shut down, and run `cloudless cluster resume`."
_FIX_CAUSE = (
    "Fix the reported cause; the cluster retries automatically. To replace the credentials, run `cloudless dns add` "
    "again."
)


def find_zone_problems(view: View) -> Iterator[ClusterProblem]:
    if view.cluster is not None and view.cluster.automation_paused:
        return  # The pause is a problem of its own.
    for zone in list_records(view, DnsZone):
        status = get_status(view, zone.name)
        failures = (f"{name.name}: {name.message}" for name in status.names if name.state == FAILING)
        if error := describe_failure(view, zone) or next(failures, ""):
            yield build_problem(
                "dns-update-failing",
                status.name,
                f"the DNS records in zone {status.name} are not being updated: {error}",
                _RESUME if zone.paused else _FIX_CAUSE,
            )
