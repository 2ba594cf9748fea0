"""The safeguards for a Compose file that is deployed without a checkout.

The texts of the risks are part of the console's plan token, so changing one invalidates the plans that are open.
"""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.compose.bind_mounts import read_annotation
from cloudless.core.compose.convert.local_paths import is_system_path
from cloudless.core.compose.plan.project_workloads import strip_slot
from cloudless.core.compose.project import Origin
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.compose.safeguards.detached_volumes import find_stranded_data
from cloudless.core.compose.safeguards.facts import SafeguardFacts
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.manifest import parse_manifest
from cloudless.core.model import Volume
from cloudless.errors import Conflict


def require_services(facts: SafeguardFacts) -> None:
    if not facts.services:
        raise Conflict("the Compose file has no active services", hint="add a service, or set COMPOSE_PROFILES")


def require_no_bind_mounts(facts: SafeguardFacts) -> None:
    record = facts.volumes.record
    mounted = (read_annotation(workload.record.annotations) for workload in facts.observed.services.values())
    if checkout := next(filter(None, (record.bind_mounts, *record.removed_bind_mounts.values(), *mounted)), None):
        raise Conflict(f"the project has bind mounts from {checkout}", hint="deploy it from that checkout")


def find_checkout(record: ProjectRecord) -> Origin | None:
    """Return the origin of the last deployment if that deployment came from a checkout."""
    return next((origin for origin in record.origins[:1] if origin.directory), None)


def find_unloaded_file(facts: SafeguardFacts) -> Iterator[Risk]:
    """The stored file of a removed project is not a concurrent change."""
    if facts.unloaded_author and facts.observed.services:
        problem = f"{facts.unloaded_author} has deployed a Compose file that you have not loaded into the editor"
        yield Risk(RiskKind.CONCURRENT_RELEASE, problem, "your file would replace it")


def find_replaced_checkout(facts: SafeguardFacts) -> Iterator[Risk]:
    record = facts.volumes.record
    checkout = find_checkout(record)
    if checkout is not None or (facts.observed.services and not record.origins):
        origin = f"by {checkout.user} from {checkout}" if checkout else "from a checkout"
        yield Risk(
            RiskKind.NEW_DIRECTORY,
            f"the project was last deployed {origin}",
            "your file would update its services and use their data, and the next deployment from the checkout would "
            "overwrite your changes",
        )


def find_removed_mounts(facts: SafeguardFacts) -> Iterator[Risk]:
    """A pasted file may be unrelated to the deployed project, so every removed mount counts, even an empty one."""
    reported = {name for risk in find_stranded_data(facts.volumes) for _, name in risk.volumes}
    existing = {strip_slot(name) for name in facts.volumes.volumes if name not in reported}
    deployed = {workload.record.name: workload.record for workload in facts.observed.services.values()}
    for after in map(parse_manifest, facts.manifests.values()):
        kept = {(mount.mount_path, _locate(after.name, mount)) for mount in after.spec.volumes}
        for mount in deployed[after.name].spec.volumes if after.name in deployed else ():
            source = _locate(after.name, mount)
            is_on_host = mount.custom_volume_name or (mount.host_path and not is_system_path(mount.host_path))
            if (source in existing or is_on_host) and (mount.mount_path, source) not in kept:
                yield Risk(
                    RiskKind.DETACHED_DATA,
                    f"service {after.name} would no longer mount {source if mount.host_path else f'volume {source}'} "
                    f"at {mount.mount_path}",
                    "the data is not deleted",
                )


def _locate(workload: str, mount: Volume) -> str:
    own = f"{workload}.{mount.name}" if mount.persistent else ""
    return mount.host_path or mount.custom_volume_name or mount.claim or own
