"""Change the variables, image, replicas or routes of a stored workload, and keep the rest of its spec exactly as it is.

Applying the workload's manifest again would also select the newest pushed images, folders, secrets and configs. An edit
therefore uses the manifest only to validate the new values.
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.artifacts.references import pin_newest
from cloudless.core.compose.edited_settings import WorkloadEdit
from cloudless.core.compose.names import STOPPED_ANNOTATION
from cloudless.core.compose_labels import PENDING_START_ANNOTATION
from cloudless.core.manifest import env_order, parse_manifests, to_manifest
from cloudless.core.manifest.defaults import complete_spec
from cloudless.core.manifest.schedule_zones import follow_time_zone
from cloudless.core.model import WorkloadRecord, WorkloadSpec
from cloudless.core.network.external_access.route_edits import (
    RouteAction,
    build_missing_port,
    edit_ingress,
    follow_routed_ports,
)
from cloudless.core.orchestration import SpecChange, change_spec
from cloudless.core.registry_images.selection import pin_tags
from cloudless.core.state.cluster_view import View, feature_level_of
from cloudless.errors import Conflict


def plan_edit(view: View, existing: WorkloadRecord, edit: WorkloadEdit, now_ms: int) -> SpecChange | None:
    """Return the update that an edit makes, or None if it changes nothing. Raises InvalidSpec."""
    spec, annotations = _build_spec(view, existing, edit), dict(existing.annotations)
    if edit.replicas is not None:  # A pending start would overwrite the requested number of replicas.
        annotations.pop(PENDING_START_ANNOTATION, None)
    if edit.replicas:
        annotations.pop(STOPPED_ANNOTATION, None)
    if spec == existing.spec and annotations == existing.annotations:
        return None
    update = change_spec(view, existing, spec, now_ms)
    record = replace(update.record, annotations=annotations, env_names=env_order(spec.env))
    return replace(update, record=record)


def _build_spec(view: View, existing: WorkloadRecord, edit: WorkloadEdit) -> WorkloadSpec:
    parsed = _parse_edited_manifest(existing, edit)
    spec = replace(existing.spec, env=parsed.env, image=parsed.image, replicas=parsed.replicas)
    spec = follow_time_zone(spec, existing.spec)
    if edit.route is not None:
        service = replace(spec.service, routes=parsed.service.routes)
        probe = follow_routed_ports(spec, service.routes)
        spec = replace(spec, ports=parsed.ports, service=service, readiness_probe=probe)
    complete_spec(spec, (), existing, feature_level_of(view))  # Reject values that need a higher feature level.
    if edit.image is not None:
        spec = replace(spec, image_digest=pin_newest(view, existing.namespace, spec).image_digest)
        edited = replace(existing, spec=replace(spec, registry_digest=edit.registry_digest))
        spec = pin_tags(view, edited, uses_pulls=False)
    return spec


def _parse_edited_manifest(existing: WorkloadRecord, edit: WorkloadEdit) -> WorkloadSpec:
    manifest = to_manifest(existing)
    spec = manifest["spec"]
    kept = {name: value for name, value in spec["env"].items() if name not in edit.remove_env}
    spec["env"] = kept | dict(sorted(edit.set_env.items()))
    if edit.image is not None:
        spec["image"] = edit.image
    if edit.replicas is not None:
        spec["replicas"] = edit.replicas
    if route := edit.route:
        if route.action is RouteAction.ADD and any(map(route.matches, existing.spec.service.routes)):
            raise Conflict(f"workload {existing.name} already has a route for {route}", hint="change its port instead")
        spec["ingress"] = edit_ingress(spec.get("ingress", ()), existing.spec, route)
        if port := build_missing_port(existing.spec, route):
            spec["ports"] = [*spec["ports"], port]
    return parse_manifests([manifest])[0].spec
