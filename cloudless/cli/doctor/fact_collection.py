"""Collect the diagnostic data (facts) that `cluster doctor` evaluates."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from cloudless.cli.doctor.balance_facts import gather_balance
from cloudless.cli.doctor.coordinator_facts import QUERY_TIMEOUT_S, gather_cluster
from cloudless.cli.doctor.firewall import find_coordinator_firewall_commands
from cloudless.cli.doctor.host_facts import find_addresses_to_join, gather_datadir, gather_host
from cloudless.cli.doctor.slow_route_facts import DIAGNOSIS_TIMEOUT_S, add_slow_routes
from cloudless.client.operations.monitoring.what_if import predict_losses
from cloudless.client.transport.sync_client import Client
from cloudless.core.cluster.seeds.host_address import AddressChange
from cloudless.core.monitoring.doctor import Facts
from cloudless.core.monitoring.doctor.facts import ClusterFacts
from cloudless.errors import CloudlessError, Denied
from cloudless.ports import Credentials
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_STALE, ReadOptions


@dataclass(frozen=True, slots=True)
class CollectedFacts:
    """The collected facts, with a human-readable list of the sources that were inspected."""

    facts: Facts
    looked_at: tuple[str, ...]


def collect_facts(
    coordinators: tuple[str, ...],
    timeout_s: float,
    environ: Mapping[str, str],
    data_dir: Path | None = None,
    preflight: str = "",
    *,
    named: bool = True,
    credentials: Credentials | None = None,
    coordinator_settings: Mapping[str, str] | None = None,
    address_changes: tuple[tuple[str, AddressChange], ...] = (),
) -> CollectedFacts:
    """Collect the diagnostic data for `cluster doctor`. Depending on the options, the data covers the cluster and this
    host, a data directory, or a preflight check.

    `named` means that the user specified the coordinator addresses. If it is false, a data directory check queries no
    coordinators, and a preflight check queries the coordinators that the new node would join. `coordinator_settings`
    holds the settings of a coordinator that is installed on this host.
    """
    cluster = None
    if preflight and not named:
        coordinators = find_addresses_to_join(preflight, environ)
        named = bool(coordinators)
    if not (data_dir or preflight) or named:
        cluster = gather_cluster(coordinators, timeout_s, credentials, named=named)
    if cluster and not preflight:
        cluster = _add_predictions(cluster, min(QUERY_TIMEOUT_S, timeout_s), credentials)
        cluster = add_slow_routes(cluster, min(DIAGNOSIS_TIMEOUT_S, timeout_s), credentials)
    datadir = gather_datadir(data_dir, environ) if data_dir else None
    host = gather_host(preflight, environ) if preflight or not data_dir else None
    if host and not preflight:
        host = replace(host, address_changes=address_changes)
    if host and coordinator_settings and not preflight:
        host = replace(host, firewall_cures=find_coordinator_firewall_commands(coordinator_settings, cluster))
    sources = []
    if cluster:
        sources.append(f"{len(cluster.answering)} of {len(cluster.coordinators)} coordinators")
    if datadir:
        sources.append(datadir.path)
    if host:
        sources.append(f"the {preflight} prerequisites on this host" if preflight else "this host")
    return CollectedFacts(Facts(cluster=cluster, host=host, datadir=datadir), tuple(sources))


def _add_predictions(cluster: ClusterFacts, timeout_s: float, credentials: Credentials | None) -> ClusterFacts:
    """Add the what-if analysis of each node and of the balance. It is skipped for a single node or without a quorum."""
    serving = [c.address for c in cluster.coordinators if c.health and c.health != "unavailable"]
    if not serving or len(cluster.agents) < 2:
        return cluster
    try:
        with Client(serving, timeout_s, credentials) as client:
            cluster = replace(cluster, balance=gather_balance(client))
            return replace(cluster, losses=predict_losses(client, read=ReadOptions(consistency=CONSISTENCY_STALE)))
    except Denied:
        return cluster
    except CloudlessError as error:
        return replace(cluster, losses_error=error.message)
