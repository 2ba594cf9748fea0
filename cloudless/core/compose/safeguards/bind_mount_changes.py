"""Keep a switch between bind mounts and copies from hiding data.

::

    switch                      risk                                              result
    copies to bind mounts       a volume has the data that the services wrote     rejected until the volume is deleted
    any, to bind mounts         a service's other volumes are on another node     rejected until the volumes are moved
    bind mounts to copies       the copy is incomplete or comes from elsewhere    needs a confirmation
    to another checkout         the data stays in the previous checkout           needs a confirmation

A rollback can restore services from before a switch. The next deployment then repeats the switch, with the same checks.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from cloudless.core.compose.bind_mounts import BindMounts, read_annotation
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.convert.placement import select_volumes
from cloudless.core.compose.plan.manifests import list_values
from cloudless.core.compose.plan.project_workloads import is_stopped
from cloudless.core.compose.safeguards.facts import SafeguardFacts
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.errors import Conflict


def require_no_hidden_volume(facts: SafeguardFacts) -> None:
    """Raise Conflict if a bind mount would hide a volume or separate a service from one. No option overrides this."""
    if facts.checkout.bind_mounts is None:
        return
    _require_no_copy(facts)
    node, conversion = facts.checkout.bind_mounts.node, facts.desired.conversion
    for service, manifest in conversion.manifests.items():
        is_bound = not conversion.prerequisites.bound_paths.keys().isdisjoint(
            list_values([manifest], "volumes", "hostPath")
        )
        volumes = select_volumes(manifest["metadata"]["name"], manifest["spec"], facts.volume_nodes) if is_bound else {}
        if name := next((name for name, stored_on in volumes.items() if stored_on != node), ""):
            raise Conflict(
                f"service {service} cannot use bind mounts on node {node}, because its volume {name} is on node "
                f"{volumes[name]}",
                hint=f"run `cloudless volume move {facts.observed.namespace}/{name} --to {node}` first",
            )


def find_abandoned_checkout(facts: SafeguardFacts) -> Iterator[Risk]:
    """Describe the data that would stay behind in a checkout from which the project has mounted its paths."""
    convert = facts.checkout.convert_with_bind_mounts
    if convert is None:
        return
    services, selected = facts.observed.services, facts.desired.conversion.manifests
    deployed = (read_annotation(workload.record.annotations) for name, workload in services.items() if name in selected)
    checkouts = dict.fromkeys(
        filter(None, (*deployed, *_find_removed_mounts(facts).values(), facts.volumes.record.bind_mounts))
    )
    for before in checkouts:
        if before != facts.checkout.bind_mounts and (risk := _find_abandoned_data(facts, before, convert(before))):
            yield risk
            return


def _find_removed_mounts(facts: SafeguardFacts) -> dict[str, BindMounts]:
    """Return the checkout that each selected service mounted before `down` removed the service."""
    absent = facts.desired.conversion.manifests.keys() - facts.observed.services.keys()
    return {name: checkout for name, checkout in facts.volumes.record.removed_bind_mounts.items() if name in absent}


def _find_abandoned_data(facts: SafeguardFacts, before: BindMounts, previous: Conversion) -> Risk | None:
    after = facts.checkout.bind_mounts
    mounted = {mount.host_path for w in facts.observed.services.values() for mount in w.record.spec.volumes}
    removed = _find_removed_mounts(facts)
    manifests = [manifest for service, manifest in previous.manifests.items() if removed.get(service) == before]
    mounted.update(list_values(manifests, "volumes", "hostPath"))
    kept = facts.desired.full_conversion.prerequisites.bound_paths if after and after.node == before.node else {}
    bound = previous.prerequisites.bound_paths
    switched = {path for path in bound if after is None and bound[path].volume and path not in mounted}
    paths = bound.keys() - kept.keys() - switched
    writes = [
        (service, mount["hostPath"])
        for service, manifest in previous.manifests.items()
        for mount in manifest["spec"].get("volumes", ())
        if mount.get("hostPath") in paths and not mount.get("readOnly")
    ]
    if not writes:
        return None
    listed = ", ".join(dict.fromkeys(path for _, path in writes))
    problem = f"the services would no longer see the data in {listed} on node {before.node}"
    if after is not None:
        remedy = f"to keep the data, copy it to {after} first, or pass --bind-mounts in {before}"
        return Risk(RiskKind.DETACHED_DATA, problem, remedy)
    if volumes := ", ".join(dict.fromkeys(bound[path].volume for _, path in writes if bound[path].volume)):
        return Risk(
            RiskKind.DETACHED_DATA,
            f"the services would use the older data in volume {volumes} instead of {listed} on node {before.node}",
            "to keep the newer data, delete that volume with `cloudless volume delete`, and run this command again",
        )
    if before != facts.checkout.local_checkout:
        return Risk(RiskKind.DETACHED_DATA, problem, f"to copy the data to the cluster, run this command in {before}")
    if running := list(_list_running(facts, {service for service, _ in writes})):
        return Risk(
            RiskKind.DETACHED_DATA,
            f"service {', '.join(running)} is still writing to {listed}, so the copy may be incomplete",
            "run `cloudless compose stop` first",
        )
    return None


def _require_no_copy(facts: SafeguardFacts) -> None:
    copies = [path for path in facts.desired.full_conversion.prerequisites.bound_paths.values() if path.volume]
    if copies:
        names = " ".join(dict.fromkeys(shlex.quote(f"{facts.observed.namespace}/{path.volume}") for path in copies))
        listed = ", ".join(f"{path.path} (volume {path.volume})" for path in copies)
        raise Conflict(
            f"bind mounts would hide the data that the services have written to their copies of {listed}",
            hint="to keep using the copies, pass --no-bind-mounts. To switch, copy the data out of the services (see "
            "`cloudless compose cp`), and then run `cloudless compose down` and "
            f"`cloudless volume delete {names}`",
        )


def _list_running(facts: SafeguardFacts, services: set[str]) -> Iterator[str]:
    for service, workload in facts.observed.services.items():
        if service in services and (workload.active or not (is_stopped(workload) or workload.has_exited)):
            yield service
