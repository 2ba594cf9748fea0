"""Record which fields of a Compose service were edited in the console, and find the edits that an apply overwrites.

The edits are stored in an annotation of the service, as a JSON object that maps each user to a list of field paths. The
annotation contains no values, so viewers may read it. `compose up` replaces all annotations and a project rollback
restores them, so neither needs code for edits, even in an older client.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace

from cloudless.core.compose.releases.services import as_started
from cloudless.core.compose_labels import EDITS_ANNOTATION
from cloudless.core.manifest import diff_fields
from cloudless.core.manifest.declarations import ANNOTATION_LENGTH_MAX, ANNOTATIONS_MAX, SPEC
from cloudless.core.model import WorkloadRecord
from cloudless.core.orchestration import SpecChange
from cloudless.core.state.cluster_view import View, feature_level_of
from cloudless.core.state.releases import is_compose_service
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.versions import has_reached

LEVEL = "0.11"

Edits = Mapping[str, str]
"""The user who last edited each field. A field is a manifest path, such as `image` or `env.LOG_LEVEL`."""


def record_edits(view: View, updates: Sequence[SpecChange], actor: str) -> list[SpecChange]:
    """Add the fields that the updates change to the annotations of existing Compose services."""
    if not has_reached(feature_level_of(view), LEVEL):
        return list(updates)
    return [replace(update, record=_annotate(view, update.record, actor)) for update in updates]


def find_overwritten_edits(before: WorkloadRecord, after: WorkloadRecord) -> Edits:
    """Return the edited fields that `after` changes. A record that keeps the annotation is itself an edit."""
    if EDITS_ANNOTATION in after.annotations:
        return {}
    changed = _list_changed_fields(before, after)
    changed |= set(map(_without_variable_name, sorted(changed)))
    return {field: escape_controls(user) for field, user in sorted(_read_edits(before).items()) if field in changed}


def _annotate(view: View, record: WorkloadRecord, actor: str) -> WorkloadRecord:
    existing = view.workloads.get((record.namespace, record.name))
    if existing is None or not is_compose_service(record):
        return record
    edits = {**_read_edits(existing.record), **dict.fromkeys(_list_changed_fields(existing.record, record), actor)}
    text = _format_edits(edits)
    if len(text) > ANNOTATION_LENGTH_MAX:
        text = _format_edits({_without_variable_name(field): user for field, user in edits.items()})
    annotations = {**record.annotations, EDITS_ANNOTATION: text}
    # The manifest must stay valid, also after `compose stop` and `compose up` have added one annotation each.
    fits = len(text) <= ANNOTATION_LENGTH_MAX and len(annotations) + 2 <= ANNOTATIONS_MAX
    return replace(record, annotations=annotations) if edits and fits else record


def _list_changed_fields(before: WorkloadRecord, after: WorkloadRecord) -> set[str]:
    """Return the changed fields that a Compose file can set. Stopping or starting a service changes no field."""
    old, new = as_started(before).spec, as_started(after).spec
    fields = {field for field in diff_fields(old, new) if field in SPEC.by_path or field.startswith("ports[]")}
    variables = {f"env.{name}" for name in (*old.env, *new.env) if old.env.get(name) != new.env.get(name)}
    return (fields - {"env"}) | variables


def _without_variable_name(field: str) -> str:
    return "env" if field.startswith("env.") else field


def _format_edits(edits: Edits) -> str:
    fields_by_user: dict[str, list[str]] = {}
    for field, user in sorted(edits.items()):
        fields_by_user.setdefault(user, []).append(field)
    return json.dumps(fields_by_user)


def _read_edits(record: WorkloadRecord) -> Edits:
    """Parse the annotation. Users can change it in a manifest, so an invalid value is ignored."""
    try:
        fields_by_user = json.loads(record.annotations.get(EDITS_ANNOTATION, "{}"))
        return {str(field): user for user, fields in fields_by_user.items() for field in fields}
    except (ValueError, TypeError, AttributeError, RecursionError):
        return {}
