"""Complete a submitted manifest with the values that depend on the cluster state.

These values are defaults, redacted values of the stored workload, and the versions of secrets, configs, images and
folders.
"""

from __future__ import annotations

from dataclasses import replace
from typing import NamedTuple

from cloudless.core import keys
from cloudless.core.artifacts.references import pin_newest
from cloudless.core.manifest import (
    WorkloadManifest,
    redact_record,
    resolve_unquoted_env,
    restore_annotations,
    restore_redacted_values,
)
from cloudless.core.manifest.defaults import CompletedSpec, complete_spec, keeps_open_ports
from cloudless.core.manifest.redaction.spec_redaction import redact_spec, redact_values
from cloudless.core.manifest.schedule_zones import complete_time_zone
from cloudless.core.previews.confinement import confine_spec
from cloudless.core.registry_images.selection import ApplyOrigin, pin_manifest
from cloudless.core.secrets import resolve_secret_versions
from cloudless.core.state.cluster_view import View, Workload, feature_level_of
from cloudless.core.validation_errors import ValidationErrors
from cloudless.errors import Conflict, InvalidSpec

_ANY_LEVEL = "999.0"
"""A feature level that allows every field."""


class CompletedManifest(NamedTuple):
    """The stored workload with the same name, the completed manifest, and the feature level of its defaults."""

    existing: Workload | None
    manifest: WorkloadManifest
    defaults_level: str


def complete_manifest(
    view: View,
    manifest: WorkloadManifest,
    errors: ValidationErrors,
    *,
    keeps_defaults: bool = False,
    redacts: bool = False,
    origin: ApplyOrigin = ApplyOrigin.OTHER,
) -> CompletedManifest:
    """Fill in the fields that a manifest omits, using defaults or the values of the existing workload.

    A step that fails adds its error to `errors` and is skipped, so that later steps can find more problems. The result
    must then not be stored. Raises Conflict if the stored workload is unreadable.

    With `keeps_defaults`, the manifest only stops or starts the stored workload, whose ports and GPUs do not change.

    If `redacts` is true, passwords are removed from both the workload and the manifest. A plan then looks the same
    whether or not the caller guessed a password correctly.
    """
    _reject_quarantined(view, manifest)
    workload = f"{manifest.namespace}/{manifest.name}"
    existing = view.workloads.get((manifest.namespace, manifest.name))
    before, level = existing.record if existing else None, feature_level_of(view)
    spec, annotations = manifest.spec, manifest.annotations
    with errors.collect(workload):
        spec = restore_redacted_values(spec, before.spec if before else None)
    with errors.collect(workload):
        annotations = restore_annotations(annotations, before.annotations if before else {})
    with errors.collect(workload):
        spec = complete_time_zone(spec, before.spec if before else None)
    if redacts:
        # Discard the restored values: in a new context, such as a different command, redaction might miss them.
        existing = replace(existing, record=redact_record(existing.record)) if existing else None
        before = existing.record if existing else None
        spec = redact_spec(resolve_unquoted_env(replace(manifest.spec, schedule=spec.schedule)))
        annotations = redact_values(manifest.annotations)
    else:
        spec = resolve_unquoted_env(spec)
    try:
        completed = complete_spec(spec, manifest.left_open, before, level)
    except InvalidSpec as error:
        errors.add(error, workload)
        # The privilege check needs the defaults. Without them, it would report that the tasks run as root.
        completed = complete_spec(spec, manifest.left_open, before, _ANY_LEVEL)
    if before is not None and (keeps_defaults or keeps_open_ports(before, level)):
        only_counts_gpus = before.spec.requests.gpus > 0 and not before.spec.gives_gpus
        gives_gpus = completed.spec.gives_gpus and not only_counts_gpus
        completed = CompletedSpec(replace(completed.spec, gives_gpus=gives_gpus), before.defaults_level)
    spec = confine_spec(view, manifest.namespace, completed.spec)
    with errors.collect(workload, "spec"):
        spec = pin_newest(view, manifest.namespace, spec)
        spec = pin_manifest(view, replace(manifest, spec=spec), origin)
    with errors.collect(workload, "spec"):
        spec = resolve_secret_versions(view, manifest.namespace, spec, before)
    return CompletedManifest(existing, replace(manifest, spec=spec, annotations=annotations), completed.defaults_level)


def _reject_quarantined(view: View, manifest: WorkloadManifest) -> None:
    quarantined = view.quarantined.get(keys.workload(manifest.namespace, manifest.name))
    if quarantined is not None:
        raise Conflict(
            f"the stored record of workload {manifest.name} cannot be read: {quarantined.reason}",
            hint="the workload may have been saved by a newer version of cloudless; run `cloudless cluster "
            "status` for details",
        )
