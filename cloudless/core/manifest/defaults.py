"""Complete a specification where what is left open depends on the workload, not on the manifest.

::

    a manifest says nothing of    workloads that follow 0.1      those that follow 0.2
    placement.spreadTopology      none                           node
    init                          false                          true
    killMode                      CONTROL_GROUP                  MIXED

PER_NODE is never spread. What the level means for a node that returns is in `core.orchestration.reconcile`.

A workload follows the feature level that the cluster had when it was created, until somebody applies it with new
defaults. So neither an upgrade nor the same manifest applied again changes it.

As whom a process runs is kept even longer: one that 0.1 stored without a user goes on as the agent's until its manifest
says otherwise, any other gets an unprivileged user of its own. Containers run as their image says.

GPUs are handed over from 0.3 on. A workload that only counted them goes on so until it takes new defaults: its node may
not be able to hand one over.

Workloads that follow 0.3 have closed ports and the cluster's names; no field says so (`core.exposure.changes`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from typing import Any

from cloudless.core.model import (
    ExecutorKind,
    KillMode,
    PortProtocol,
    SpreadTopology,
    WorkloadMode,
    WorkloadRecord,
    WorkloadSpec,
)
from cloudless.core.tasks.newer_fields import find_newer_fields, find_task_fields_of_0_3, find_task_fields_of_0_4
from cloudless.core.text.fields import to_snake
from cloudless.core.versions import has_reached
from cloudless.errors import InvalidSpec, Problem

LEVEL = "0.2"


def _spread(spec: WorkloadSpec) -> dict[str, Any]:
    if spec.mode is WorkloadMode.PER_NODE:
        return {}
    return {"placement": replace(spec.placement, spread_topology=SpreadTopology.NODE)}


_CHANGED: dict[str, Callable[[WorkloadSpec], dict[str, Any]]] = {
    "placement.spreadTopology": _spread,
    "init": lambda spec: {"init": True},
    "killMode": lambda spec: {"kill_mode": KillMode.MIXED},
}
"""The fields that the default of 0.2 sets, by manifest path. That of 0.1 is the model's."""


@dataclass(frozen=True, slots=True)
class Completed:
    """What is to be stored: the specification, and the level whose defaults it follows ("": 0.1)."""

    spec: WorkloadSpec
    defaults_level: str


def find_open(written: object) -> tuple[str, ...]:
    """Return which of the changed defaults the mapping `spec` of a manifest leaves to the workload."""
    return tuple(path for path in _CHANGED if not _says(written, path.split(".")))


def fill_defaults(spec: WorkloadSpec, level: str, left_open: Iterable[str] = tuple(_CHANGED)) -> WorkloadSpec:
    """Return a specification with the defaults of a level where it was left open."""
    return replace(spec, **_list_defaults(spec, level, left_open))


def _list_defaults(spec: WorkloadSpec, level: str, left_open: Iterable[str]) -> dict[str, Any]:
    paths = left_open if has_reached(level, LEVEL) else ()
    return {name: value for path in paths for name, value in _CHANGED[path](spec).items()}


def complete_spec(
    spec: WorkloadSpec, left_open: tuple[str, ...], held: WorkloadRecord | None, level: str, *, renew: bool = False
) -> Completed:
    """Return what is to be stored for a manifest's `spec`; `held` is what there is, `level` the cluster's.

    With `renew` the workload follows today's defaults from now on. Raises InvalidSpec for what the feature level does
    not permit yet.
    """
    _refuse_early(spec, level)
    if not has_reached(level, LEVEL):
        return Completed(spec, "")
    follows = level if held is None or renew else held.defaults_level
    filled = _list_defaults(spec, follows, left_open)
    if _names_no_user(spec) and (held is None or renew or not _names_no_user(held.spec)):
        filled["security_context"] = replace(spec.security_context, run_as_non_root=True)
    return Completed(replace(spec, **filled, gives_gpus=_gives_gpus(spec, held, level, renew=renew)), follows)


def has_older_defaults(record: WorkloadRecord, level: str) -> bool:
    """Return whether a workload follows defaults that new ones of a cluster at `level` no longer get."""
    older = any(has_reached(level, one) and not has_reached(record.defaults_level, one) for one in (LEVEL, "0.3"))
    return older or record.spec.gives_gpus != _gives_gpus(record.spec, None, level, renew=True)


def recorded_level(level: str) -> str:
    """Return what a new workload's record says of the cluster's feature level; 0.1 does not know the field."""
    return level if has_reached(level, LEVEL) else ""


def _refuse_early(spec: WorkloadSpec, level: str) -> None:
    """Raise InvalidSpec for fields that the coordinators of the level may not know."""
    problems = [
        Problem(path, f"needs the feature level {needed}: finish the upgrade by `cloudless cluster upgrade --finish`")
        for needed, find in ((LEVEL, _find_fields_of_0_2), ("0.3", _find_fields_of_0_3), ("0.4", _find_fields_of_0_4))
        if not has_reached(level, needed)
        for path in find(spec)
    ]
    if problems:
        raise InvalidSpec(problems)


def _find_fields_of_0_2(spec: WorkloadSpec) -> list[str]:
    asked = {
        "spec.securityContext.runAsNonRoot": spec.security_context.run_as_non_root is not None,
        "spec.init": spec.init,
        "spec.killMode": spec.kill_mode is not KillMode.CONTROL_GROUP,
        "spec.secrets": bool(spec.secrets),
        "spec.files": bool(spec.files),
        **{f"spec.{path}": True for path in find_newer_fields(spec)},
    }
    asked |= {f"spec.volumes[{index}].persistent": one.persistent for index, one in enumerate(spec.volumes)}
    return [path for path, is_asked in asked.items() if is_asked]


def _find_fields_of_0_3(spec: WorkloadSpec) -> list[str]:
    asked = {f"spec.secrets[{index}].driverOption": bool(one.driver_option) for index, one in enumerate(spec.secrets)}
    for index, volume in enumerate(spec.volumes):
        path = f"spec.volumes[{index}]"
        asked |= {f"{path}.networkDrive": bool(volume.network_drive), f"{path}.driver": bool(volume.driver)}
        asked[f"{path}.volumeName"] = bool(volume.volume_name)
    asked |= {f"spec.files[{index}].config": bool(one.config) for index, one in enumerate(spec.files)}
    asked["spec.after"] = bool(spec.after)
    asked |= {"spec.aliases": bool(spec.service.aliases), "spec.ingress": bool(spec.service.routes)}
    asked |= {"spec.ports[].publish" if one.published else "spec.ports[].port": True for one in spec.service.ports}
    asked["spec.ports[].publishAddress"] = any(one.published_address for one in spec.service.ports)
    asked["spec.networks"] = bool(spec.service.networks)
    asked |= {f"spec.env.{name}": "." in name or "-" in name for name in spec.env}
    asked |= {f"spec.{path}": True for path in find_task_fields_of_0_3(spec)}
    for index, port in enumerate(spec.ports if spec.executor is ExecutorKind.PROCESS else ()):
        asked[f"spec.ports[{index}].protocol"] = port.protocol is PortProtocol.UDP
    return [path for path, is_asked in asked.items() if is_asked]


def _find_fields_of_0_4(spec: WorkloadSpec) -> list[str]:
    return [f"spec.{path}" for path in find_task_fields_of_0_4(spec)]


def _gives_gpus(spec: WorkloadSpec, held: WorkloadRecord | None, level: str, *, renew: bool) -> bool:
    counted = held is not None and held.spec.requests.gpus > 0 and not held.spec.gives_gpus
    return spec.requests.gpus > 0 and has_reached(level, "0.3") and (renew or not counted)


def _names_no_user(spec: WorkloadSpec) -> bool:
    security = spec.security_context
    return spec.executor is ExecutorKind.PROCESS and not security.names_user and security.run_as_non_root is None


def _says(written: object, names: list[str]) -> bool:
    for name in names:
        if not isinstance(written, dict):
            return False
        written = written.get(name, written.get(to_snake(name)))
    return written is not None
