"""Record which fields of a Compose service were edited in the console, and find the edits that an apply overwrites.

The edits are stored in an annotation of the service, as a JSON object. Its `fields` maps each user to a list of field
paths, and its `release` is the release before the first edit. The annotation contains no values, so viewers may read
it. `compose up` replaces all annotations and a project rollback restores them, so neither needs code for edits.

While the release before the first edit is retained, a plan omits the fields that have their original values again.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from cloudless.core.compose.page_sources import restore_page_sources
from cloudless.core.compose.releases.services import as_started, get_service_name
from cloudless.core.compose.resolve.interpolation import escape_values
from cloudless.core.compose_labels import EDITS_ANNOTATION
from cloudless.core.manifest import diff_fields, to_manifest
from cloudless.core.manifest.declarations import ANNOTATION_LENGTH_MAX, ANNOTATIONS_MAX, SPEC
from cloudless.core.model import WorkloadRecord
from cloudless.core.orchestration import SpecChange
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import find_project, find_release, is_compose_service
from cloudless.core.text.control_characters import escape_controls

Edits = Mapping[str, str]
"""The user who last edited each field. A field is a manifest path, such as `image` or `env.LOG_LEVEL`."""


def record_edits(view: View, updates: Sequence[SpecChange], actor: str) -> list[SpecChange]:
    """Add the fields that the updates change to the annotations of existing Compose services."""
    return [replace(update, record=_annotate(view, update.record, actor)) for update in updates]


def find_overwritten_edits(view: View, before: WorkloadRecord, after: WorkloadRecord) -> Edits:
    """Return the edited fields that `after` changes. A record that keeps the annotation is itself an edit."""
    if EDITS_ANNOTATION in after.annotations:
        return {}
    edits, release = _read_annotation(before)
    changed = _list_changed_fields(before, after)
    if (original := _find_released(view, before, release)) is not None:
        changed &= _list_changed_fields(original, before)  # The other fields have their original values again.
    changed |= set(map(_without_variable_name, sorted(changed)))
    return {field: escape_controls(user) for field, user in sorted(edits.items()) if field in changed}


def build_compose_fragment(before: WorkloadRecord, after: WorkloadRecord) -> dict[str, Any]:
    """Return the settings to put into a Compose file so that it keeps an edit. Removed variables are not included."""
    old, new = before.spec, after.spec
    has_new_routes = old.service.routes != new.service.routes
    routes = restore_page_sources(to_manifest(after)["spec"].get("ingress", []), after.annotations)
    settings = {
        "image": old.image != new.image and new.image,
        "deploy": old.replicas != new.replicas and {"replicas": new.replicas},
        "environment": {name: value for name, value in new.env.items() if old.env.get(name) != value},
        "expose": [str(port.container_port or port.host_port) for port in new.ports if port not in old.ports],
        "x-cloudless": has_new_routes and {"ingress": routes},
    }
    changed = {key: escape_values(value) for key, value in settings.items() if value}
    return {"services": {get_service_name(after): changed}} if changed else {}


def _annotate(view: View, record: WorkloadRecord, actor: str) -> WorkloadRecord:
    existing = view.workloads.get((record.namespace, record.name))
    if existing is None or not is_compose_service(record):
        return record
    earlier, release = _read_annotation(existing.record)
    if not earlier:
        release = _find_matching_release(view, existing.record)
    edits = {**earlier, **dict.fromkeys(_list_changed_fields(existing.record, record), actor)}
    text = _format_annotation(edits, release)
    if len(text) > ANNOTATION_LENGTH_MAX:
        text = _format_annotation({_without_variable_name(field): user for field, user in edits.items()}, release)
    annotations = {**record.annotations, EDITS_ANNOTATION: text}
    # The manifest must stay valid, also after `compose stop` and `compose up` have added one annotation each.
    fits = len(text) <= ANNOTATION_LENGTH_MAX and len(annotations) + 2 <= ANNOTATIONS_MAX
    return replace(record, annotations=annotations) if edits and fits else record


def _find_matching_release(view: View, record: WorkloadRecord) -> int:
    """Return the number of the newest release if the service still matches that release, and 0 otherwise."""
    project = find_project(view, record.namespace)
    number = project.releases[-1].number if project is not None else 0
    released = _find_released(view, record, number)
    return number if released is not None and not _list_changed_fields(released, record) else 0


def _find_released(view: View, record: WorkloadRecord, number: int) -> WorkloadRecord | None:
    release = find_release(view, record.namespace, number) if number > 0 else None
    return next((service for service in release.services if service.name == record.name), None) if release else None


def _list_changed_fields(before: WorkloadRecord, after: WorkloadRecord) -> set[str]:
    """Return the changed fields that a Compose file can set. Stopping or starting a service changes no field."""
    old, new = as_started(before).spec, as_started(after).spec
    fields = {field for field in diff_fields(old, new) if field in SPEC.by_path or field.startswith("ports[]")}
    variables = {f"env.{name}" for name in (*old.env, *new.env) if old.env.get(name) != new.env.get(name)}
    return (fields - {"env"}) | variables


def _without_variable_name(field: str) -> str:
    return "env" if field.startswith("env.") else field


def _format_annotation(edits: Edits, release: int) -> str:
    fields_by_user: dict[str, list[str]] = {}
    for field, user in sorted(edits.items()):
        fields_by_user.setdefault(user, []).append(field)
    return json.dumps({"release": release, "fields": fields_by_user})


def _read_annotation(record: WorkloadRecord) -> tuple[Edits, int]:
    """Return the edits and the release. Users can change the annotation, so an invalid value is ignored."""
    try:
        document = json.loads(record.annotations[EDITS_ANNOTATION])
        edits = {str(field): user for user, fields in document["fields"].items() for field in fields}
        return edits, int(document["release"])
    except (KeyError, ValueError, TypeError, AttributeError, OverflowError, RecursionError):
        return {}, 0
