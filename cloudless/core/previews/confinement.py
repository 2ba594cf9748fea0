"""The limits that the coordinator adds to a preview's workloads, and the settings that it rejects for every caller.

Previews have the lowest CPU weight, and the kernel kills them first. A named network, and an external one that only
leads to Traefik, become private to the preview. If the secret with the login is missing, a new preview admits nobody.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from cloudless.core.backups.drill_isolation import isolate_task
from cloudless.core.compose_labels import STOPPED_ANNOTATION
from cloudless.core.identity.privileges import find_privileges
from cloudless.core.model import ExecutorKind, PreviewRecord, Resources, WorkloadMode, WorkloadRecord, WorkloadSpec
from cloudless.core.model.preview import LOGIN_SECRET, SEPARATOR
from cloudless.core.network.private_routes import parse_auth_address
from cloudless.core.state.cluster_view import View
from cloudless.core.state.preview_catalog import find_domain_owner, find_preview, get_settings
from cloudless.errors import FieldViolation, InvalidSpec

PIDS_MAX = 2048
STOP_GRACE_MAX_S = 10.0


def confine_spec(view: View, namespace: str, spec: WorkloadSpec) -> WorkloadSpec:
    """Apply the admin's settings to a spec in a preview. Any other spec is returned unchanged."""
    if (preview := find_preview(view, namespace)) is None or spec.executor is not ExecutorKind.DOCKER:
        return spec
    settings, routes = get_settings(view, preview.project), spec.service.routes
    if settings.allow_from:
        routes = tuple(replace(route, allow_from=settings.allow_from) for route in routes)
    else:
        routes = tuple(replace(route, basic_auth=LOGIN_SECRET, allow_http=False) for route in routes)
    memory_mb = min(spec.limits.memory_mb or settings.memory_mb, settings.memory_mb)
    spec = limit_spec(replace(spec, service=replace(spec.service, routes=routes)), memory_mb, settings.disk_mb)
    return spec if settings.allow_outbound else isolate_task(spec)


def limit_spec(spec: WorkloadSpec, memory_mb: int, disk_mb: int) -> WorkloadSpec:
    """Return a spec whose tasks reserve nothing, and yield to all other tasks."""
    limits = spec.limits
    if not spec.container.sidecar_of.exec:
        limits = replace(limits, memory_mb=memory_mb, pids=min(limits.pids or PIDS_MAX, PIDS_MAX))
    return replace(
        spec,
        requests=Resources(gpus=spec.requests.gpus),
        limits=limits,
        priority=0,
        log_size_mb=0,
        stop_grace_s=min(spec.stop_grace_s, STOP_GRACE_MAX_S),
        container=replace(spec.container, preview_disk_mb=disk_mb),
    )


def require_confined(view: View, before: WorkloadRecord | None, after: WorkloadRecord) -> None:
    """Raise InvalidSpec if a change would take a workload outside the rules of its preview."""
    spec = after.spec
    if (preview := find_preview(view, after.namespace)) is None:
        return _require_no_preview_setting(view, before, after)
    problems = list(list_violations(preview, spec))
    if after.annotations.get(STOPPED_ANNOTATION, "0") not in ("0", "0" if spec.schedule else "1"):
        problems.append(
            FieldViolation("metadata.annotations", "a preview cannot start a schedule or more than one replica")
        )
    is_only_scaled = before is not None and spec == replace(before.spec, replicas=spec.replicas)
    if not is_only_scaled and spec != confine_spec(view, after.namespace, spec):
        fix = f"deploy it with `cloudless up --preview {preview.name}`"
        problems.append(FieldViolation("spec", f"does not match the project's current preview settings; {fix}"))
    if problems:
        raise InvalidSpec(problems)


def _require_no_preview_setting(view: View, before: WorkloadRecord | None, after: WorkloadRecord) -> None:
    """A preview that does not exist yet can be planned. `write_guard` rejects the write."""
    spec, project = after.spec, after.namespace.rpartition(SEPARATOR)[0]
    if spec.container.preview_disk_mb:
        raise InvalidSpec([FieldViolation("spec.previewDiskLimit", "is allowed only in a preview")])
    existing = {host for route in before.spec.service.routes for host in route.hosts} if before else set()
    for index, route in enumerate(spec.service.routes):
        for host in route.hosts:
            if host not in existing and find_domain_owner(view, host) not in ("", project):
                raise InvalidSpec(
                    [FieldViolation(f"spec.ingress[{index}]", f"{host} is reserved for previews; choose another name")]
                )


def list_violations(preview: PreviewRecord, spec: WorkloadSpec) -> Iterator[FieldViolation]:
    for field, is_set, feature in _list_rules(preview, spec):
        if is_set:
            yield FieldViolation(f"spec.{field}", f"a preview cannot use {feature}")
    for privilege in find_privileges(replace(spec, volumes=())):
        yield FieldViolation(
            privilege.partition(": ")[0], "a preview cannot use this setting, because it is a privilege"
        )


def _list_rules(preview: PreviewRecord, spec: WorkloadSpec) -> Iterator[tuple[str, object, str]]:
    service = spec.service
    yield "executor", spec.executor is not ExecutorKind.DOCKER, "processes outside containers"
    yield "replicas", spec.replicas > 1 or spec.mode is WorkloadMode.PER_NODE, "more than one replica"
    yield "schedule", spec.schedule and spec.replicas, "schedules"
    yield "resources.requests.gpu", spec.requests.gpus, "GPUs"
    yield "ports", any(p.host_port for p in spec.ports) or any(p.published for p in service.ports), "published ports"
    for index, network in enumerate(service.shared_networks):
        yield f"sharedNetworks[{index}]", True, f"the shared network {network}"
    for network in sorted(service.static_addresses):
        yield f"staticAddresses.{network}", True, "static addresses"
    for index, volume in enumerate(spec.volumes):
        yield f"volumes[{index}]", volume.host_path or volume.on_drive, "external volumes, network drives or host paths"
        yield f"volumes[{index}].protect", volume.protect, "standbys"
    for index, route in enumerate(service.routes):
        for host in route.hosts:
            yield f"ingress[{index}]", not preview.owns_host(host), f"the host name {host}; its name is {preview.host}"
        if route.forward_auth is not None:
            is_foreign = parse_auth_address(route.forward_auth, preview.namespace).namespace != preview.namespace
            yield f"ingress[{index}].forwardAuth", is_foreign, "an authentication service in another project"
