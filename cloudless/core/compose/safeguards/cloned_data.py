"""Detect the first deployment that gives the clone of another project's volume to services with internet access."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from cloudless.core.backups.clone_exposure import ISOLATION_REMEDY, OUTBOUND_HARM, list_online_workloads
from cloudless.core.compose.safeguards.facts import SafeguardFacts
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.manifest import parse_manifest
from cloudless.core.model import VolumeRestore, WorkloadRecord, WorkloadSpec


def find_online_clones(facts: SafeguardFacts) -> Iterator[Risk]:
    namespace = facts.observed.namespace
    for volume, restore in sorted(facts.restores.items()):
        source = restore.source
        if source.namespace in ("", namespace) or _was_online(facts, volume, restore):
            continue
        if online := list_online_workloads(_map_new_specs(facts), volume):
            yield Risk(
                RiskKind.CLONED_DATA,
                f"volume {volume} is a clone of {source.namespace}/{source.volume}, and services with internet access "
                f"({', '.join(online)}) {OUTBOUND_HARM} with its data",
                f"{ISOLATION_REMEDY}, or make sure that they use test accounts",
            )


def _was_online(facts: SafeguardFacts, volume: str, restore: VolumeRestore) -> bool:
    """A removed service counts only if it has run with this clone. `volume clone` has checked the deployed ones."""
    records = (
        record
        for service, record in facts.previous.items()
        if service in facts.observed.services
        or max(record.created_at_ms, record.updated_at_ms) >= restore.ordered_at_ms
    )
    return bool(list_online_workloads(_map_specs(records), volume))


def _map_new_specs(facts: SafeguardFacts) -> dict[str, WorkloadSpec]:
    deployed = _map_specs(workload.record for workload in facts.observed.services.values())
    manifests = map(parse_manifest, facts.desired.conversion.manifests.values())
    return deployed | {manifest.name: manifest.spec for manifest in manifests}


def _map_specs(records: Iterable[WorkloadRecord]) -> dict[str, WorkloadSpec]:
    return {record.name: record.spec for record in records}
