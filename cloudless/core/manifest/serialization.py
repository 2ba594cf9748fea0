"""Serialize workloads as manifests, and list the fields in which two specifications differ.

Commonly used fields are always written. The other fields are written only if they differ from the default.
"""

from __future__ import annotations

import functools
import json
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from cloudless.core.manifest.declarations import METADATA, SPEC
from cloudless.core.manifest.declarations.network import SERVICE_PORT_FIELDS
from cloudless.core.manifest.defaults import fill_defaults
from cloudless.core.manifest.fields.declaration import Field
from cloudless.core.manifest.fields.writer import write_fields, write_record, write_value
from cloudless.core.manifest.spec import DEFAULT_SPEC
from cloudless.core.model import (
    ExecutorKind,
    SecurityContext,
    ServiceSpec,
    WorkloadMode,
    WorkloadRecord,
    WorkloadSpec,
)

_Write = Callable[[WorkloadSpec], object]
_Table = tuple[tuple[str, _Write], ...]


def _write_task_ports(spec: WorkloadSpec) -> object:
    return write_value(SPEC.by_path["ports"], replace(spec, service=ServiceSpec()) if spec.service.ports else spec)


def _write_service_ports(field: Field, spec: WorkloadSpec) -> dict[str, object]:
    return {port.name: field.get(port) for port in spec.service.ports if field.get(port)}


_WRITTEN: dict[Field, _Write] = {
    field: _write_task_ports if path == "ports" else functools.partial(write_value, field)
    for path, field in SPEC.by_path.items()
}
_SERVICE_PORT_FIELDS: _Table = tuple(
    (f"ports[].{field.path}", functools.partial(_write_service_ports, field)) for field in SERVICE_PORT_FIELDS
)
"""Service fields that are written inside `ports` but compared separately, because changing them replaces no tasks."""
_NOT_WRITTEN: _Table = (
    ("secrets[].version", lambda spec: {use.name: use.version for use in spec.secrets}),
    ("files[].version", lambda spec: {file.config: file.version for file in spec.files if file.config}),
    ("image (pushed)", lambda spec: spec.image_digest),
    ("preDeploy[].image (pushed)", lambda spec: [step.image_digest for step in spec.pre_deploy if step.image_digest]),
    (
        "volumes[].folder (pushed)",
        lambda spec: {volume.name: volume.folder_digest for volume in spec.volumes if volume.folder_digest},
    ),
    ("resources.requests.gpu (only counted)", lambda spec: (spec.requests.gpus > 0) != spec.gives_gpus),
)
"""Values that do not appear in a manifest, but replace the tasks when they change."""


_COMPLETE = replace(DEFAULT_SPEC, security_context=SecurityContext(run_as_non_root=True))
"""The specification of an empty manifest after `defaults` has applied the non-root default."""


def diff_fields(before: WorkloadSpec, after: WorkloadSpec) -> tuple[str, ...]:
    """Compare two workload specs and return the manifest paths of the changed fields. An example of a path is
    `resources.requests.cpu`.
    """
    if before == after:
        return ()
    table = _select_changed(before, after) + _SERVICE_PORT_FIELDS + _select_not_written(before, after)
    return tuple(path for path, write in table if write(before) != write(after))


def diff_values(before: WorkloadSpec | None, after: WorkloadSpec) -> tuple[tuple[str, str, str], ...]:
    """Compare two workload specs and return the path, old value and new value of each changed field. All three are
    strings.

    If `before` is None, `after` is compared with the defaults.
    """
    baseline = before or _default_of(after)
    table = (
        _select_changed(baseline, after) + _SERVICE_PORT_FIELDS + (_select_not_written(before, after) if before else ())
    )
    differing = ((path, write(baseline), write(after)) for path, write in table)
    return tuple((path, _as_text(old) if before else "", _as_text(new)) for path, old, new in differing if old != new)


def _select_changed(before: WorkloadSpec, after: WorkloadSpec) -> _Table:
    """Select the fields whose attributes differ, so that the other fields do not have to be serialized."""
    return tuple((field.path, write) for field, write in _WRITTEN.items() if field.get(before) != field.get(after))


def _select_not_written(before: WorkloadSpec, after: WorkloadSpec) -> _Table:
    """A different digest is a change of its own only if the image name is the same."""
    table = _NOT_WRITTEN
    if before.image == after.image:
        table += (("image (digest)", lambda spec: spec.registry_digest),)
    if [step.image for step in before.pre_deploy] == [step.image for step in after.pre_deploy]:
        table += (("preDeploy[].image (digest)", lambda spec: [step.registry_digest for step in spec.pre_deploy]),)
    return table


def _as_text(value: object) -> str:
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)


def to_manifest(record: WorkloadRecord) -> dict[str, Any]:
    """Convert a workload record to a manifest dictionary with camelCase keys."""
    metadata = write_record(METADATA, record)
    spec = write_spec(record.spec)
    if record.env_names:
        env = record.spec.env
        spec["env"] = {name: env[name] for name in dict.fromkeys((*record.env_names, *spec["env"])) if name in env}
    return {"apiVersion": "cloudless.io/v1", "kind": "Workload", "metadata": metadata, "spec": spec}


def write_spec(spec: WorkloadSpec, only: tuple[str, ...] = ("",)) -> dict[str, Any]:
    """Convert a workload spec to the `spec` section of a manifest.

    The result contains the commonly used fields and all fields that differ from their defaults. Only paths that
    start with a prefix in `only` are included.
    """
    return write_fields(_select_fields(only), spec, _default_of(spec))


@functools.cache
def _select_fields(only: tuple[str, ...]) -> tuple[Field, ...]:
    return tuple(field for path, field in SPEC.by_path.items() if path.startswith(only))


def default_values() -> dict[str, object]:
    """Return the default value of each manifest field, keyed by path."""
    newest = fill_defaults(DEFAULT_SPEC)
    return {field.path: write(newest) for field, write in _WRITTEN.items()}


def _default_of(spec: WorkloadSpec) -> WorkloadSpec:
    """Return the baseline spec with which `spec` is compared to find the fields that have their default values. Fields
    that equal their default are omitted from the manifest.

    For a process with its own unprivileged user, the default includes `runAsNonRoot`, so that the field is not written.
    """
    security = spec.security_context
    has_own_user = spec.executor is ExecutorKind.PROCESS and not security.names_user and security.run_as_non_root
    return _build_default(bool(has_own_user), spec.mode)


@functools.cache
def _build_default(own_user: bool, mode: WorkloadMode) -> WorkloadSpec:
    default = replace(_COMPLETE if own_user else DEFAULT_SPEC, mode=mode)
    return replace(fill_defaults(default), mode=DEFAULT_SPEC.mode)
