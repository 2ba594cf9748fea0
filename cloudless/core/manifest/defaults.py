"""Apply the defaults that depend on a workload's feature level.

::

    omitted field                 default at level 0.1           default from level 0.2
    placement.spreadTopology      none                           node
    init                          false                          true
    killMode                      CONTROL_GROUP                  MIXED

PER_NODE workloads are never spread. `core.orchestration.reconcile_policy` describes how the level affects a node that
reconnects.

A workload uses the defaults of the feature level that the cluster had when the workload was created, until a user
applies it with new defaults. Neither an upgrade nor reapplying the same manifest therefore changes the workload.

The user of a process is preserved even longer. A process that version 0.1 stored without a user keeps running as the
agent's user until its manifest specifies otherwise. Every other process gets its own unprivileged user. Containers run
as the user of their image.

From level 0.3, tasks get access to the GPUs that they request. A workload whose GPUs were only counted keeps that
behavior until it is applied with new defaults, because its node may be unable to provide GPU access.

Workloads with the defaults of level 0.3 have private ports and use the cluster's DNS names. No manifest field controls
this (`core.network.external_access.change_warnings`).
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Any

from cloudless.core import feature_gates
from cloudless.core.manifest.declarations import SPEC
from cloudless.core.manifest.fields.reader import replace_attributes
from cloudless.core.manifest.version_gates import find_gated_fields
from cloudless.core.model import (
    ExecutorKind,
    WorkloadRecord,
    WorkloadSpec,
)
from cloudless.core.text.field_reader import to_snake
from cloudless.core.versions import has_reached
from cloudless.errors import FieldViolation, InvalidSpec

_CHANGED_DEFAULTS = {
    path: (str(field.attribute), field.newer_default) for path, field in SPEC.by_path.items() if field.newer_default
}
"""The attribute and the default of level 0.2 for each manifest path. The model defines the defaults of level 0.1."""


@dataclass(frozen=True, slots=True)
class CompletedSpec:
    """A specification with all defaults applied, and the feature level of those defaults.

    An empty `defaults_level` means 0.1.
    """

    spec: WorkloadSpec
    defaults_level: str


def find_omitted_defaults(raw_spec: object) -> tuple[str, ...]:
    """Return the paths of the fields that a manifest omits and whose default values depend on the feature level."""
    return tuple(path for path in _CHANGED_DEFAULTS if not _is_set(raw_spec, path.split(".")))


def fill_defaults(spec: WorkloadSpec, level: str, omitted: Iterable[str] = tuple(_CHANGED_DEFAULTS)) -> WorkloadSpec:
    """Return a copy of a workload spec with default values for the omitted fields. The feature level `level` determines
    the defaults.
    """
    return replace_attributes(spec, _list_defaults(spec, level, omitted))


def _list_defaults(spec: WorkloadSpec, level: str, omitted: Iterable[str]) -> dict[str, Any]:
    paths = omitted if has_reached(level, feature_gates.MANIFEST_DEFAULTS) else ()
    return {attribute: choose(spec) for attribute, choose in map(_CHANGED_DEFAULTS.__getitem__, paths)}


def complete_spec(
    spec: WorkloadSpec, omitted: tuple[str, ...], existing: WorkloadRecord | None, level: str, *, renew: bool = False
) -> CompletedSpec:
    """Fill in the defaults that depend on the feature level before a workload spec is stored.

    `existing` is the stored workload, if any, and `level` is the cluster's feature level. With `renew`, the workload
    switches to the current defaults. Raises InvalidSpec if a field requires a higher feature level.
    """
    if not has_reached(level, feature_gates.SAFE_DEFAULTS):
        spec = _omit_wildcard_addresses(spec)
    _check_feature_level(spec, level)
    if not has_reached(level, feature_gates.MANIFEST_DEFAULTS):
        return CompletedSpec(spec, "")
    defaults_level = level if existing is None or renew else existing.defaults_level
    defaults = _list_defaults(spec, defaults_level, omitted)
    if _has_no_user(spec) and (existing is None or renew or not _has_no_user(existing.spec)):
        defaults["security_context.run_as_non_root"] = True
    defaults["gives_gpus"] = _gives_gpus(spec, existing, level, renew=renew)
    return CompletedSpec(replace_attributes(spec, defaults), defaults_level)


def has_older_defaults(record: WorkloadRecord, level: str) -> bool:
    """Return whether feature level `level` has newer default settings than those stored for the workload."""
    older = any(
        has_reached(level, changed_at) and not has_reached(record.defaults_level, changed_at)
        for changed_at in (feature_gates.MANIFEST_DEFAULTS, feature_gates.SERVICE_NETWORK)
    )
    return older or record.spec.gives_gpus != _gives_gpus(record.spec, None, level, renew=True)


def recorded_level(level: str) -> str:
    """Return the feature level to store in a new workload's record.

    The result is "" at level 0.1, which does not support the field.
    """
    return level if has_reached(level, feature_gates.MANIFEST_DEFAULTS) else ""


def _omit_wildcard_addresses(spec: WorkloadSpec) -> WorkloadSpec:
    """An older coordinator would treat `0.0.0.0` as an address that no node has, and close the port."""
    used = (port for port in spec.service.ports if port.port or port.published)
    ports = tuple(replace(port, published_address=port.bound_address) for port in used)
    return replace(spec, service=replace(spec.service, ports=ports))


def _check_feature_level(spec: WorkloadSpec, level: str) -> None:
    """Raise InvalidSpec if `spec` uses fields that require a higher feature level than `level`."""
    problems = [
        FieldViolation(
            f"spec.{path}",
            f"this field requires feature level {needed}; run `cloudless cluster upgrade --finish` to finish the "
            "upgrade",
        )
        for path, needed in find_gated_fields(spec, level)
    ]
    if problems:
        raise InvalidSpec(problems)


def _gives_gpus(spec: WorkloadSpec, existing: WorkloadRecord | None, level: str, *, renew: bool) -> bool:
    counted = existing is not None and existing.spec.requests.gpus > 0 and not existing.spec.gives_gpus
    return spec.requests.gpus > 0 and has_reached(level, feature_gates.TASK_GPUS) and (renew or not counted)


def _has_no_user(spec: WorkloadSpec) -> bool:
    security = spec.security_context
    return spec.executor is ExecutorKind.PROCESS and not security.names_user and security.run_as_non_root is None


def _is_set(raw_spec: object, names: list[str]) -> bool:
    for name in names:
        if not isinstance(raw_spec, dict):
            return False
        raw_spec = raw_spec.get(name, raw_spec.get(to_snake(name)))
    return raw_spec is not None
