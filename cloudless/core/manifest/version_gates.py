"""Find the fields of a spec that older versions of cloudless do not support, based on each field's `since`.

These fields are stored only at or above the feature level that introduced them. An older agent would ignore them when
it starts a task, so tasks that set them are not assigned to older agents. The only exceptions are the defaults of every
new workload. Older agents ignore those defaults, and `cluster doctor` reports this
(`core.monitoring.doctor.agent_rules`).

The scheduler requires the node feature `fields-of-RELEASE`. Agents report these features from a list of releases, and
never load the declarations.
"""

from __future__ import annotations

from cloudless.core.manifest.declarations import SPEC
from cloudless.core.manifest.fields.declaration import LocatedField, Since, locate_fields
from cloudless.core.model import TaskSpec, WorkloadSpec
from cloudless.core.tasks.node_features import field_feature_of
from cloudless.core.versions import has_reached, parse_level

_GATES = sorted(
    ((located, gate) for located in locate_fields(SPEC, in_key_order=True) for gate in located.field.gates),
    key=lambda pair: parse_level(pair[1].release) or (0, 0),
)


def _group_agent_gates() -> list[list[tuple[LocatedField, Since]]]:
    """Group the gates that concern agents by the list or mapping that contains their fields."""
    groups: dict[str, list[tuple[LocatedField, Since]]] = {}
    for located, gate in _GATES:
        if gate.feature != "":
            groups.setdefault(located.container.path if located.container else "", []).append((located, gate))
    return list(groups.values())


_AGENT_GATES = _group_agent_gates()


def find_gated_fields(spec: WorkloadSpec, level: str) -> tuple[tuple[str, str], ...]:
    """Return the path and the required feature level of each field that the feature level `level` does not allow.

    The paths are relative to `spec`.
    """
    if has_reached(level, _GATES[-1][1].release):
        return ()
    gated = (
        (path, gate.release)
        for located, gate in _GATES
        if not has_reached(level, gate.release)
        for path in _find_uses(located, gate, spec)
    )
    return tuple(dict.fromkeys(gated))


def find_field_features(spec: TaskSpec | WorkloadSpec) -> tuple[str, ...]:
    """Return the sorted node features that an agent needs in order to support the fields that a task sets."""
    features = {
        gate.feature or field_feature_of(gate.release)
        for group in _AGENT_GATES
        for _, owner in group[0][0].find_owners(spec)
        for located, gate in group
        if _applies(located, gate, owner, spec)
    }
    return tuple(sorted(features))


def _applies(located: LocatedField, gate: Since, owner: object, spec: TaskSpec | WorkloadSpec) -> object:
    if gate.for_keys:
        return any(map(gate.for_keys, located.field.get(owner)))
    return gate.when(owner, spec) if gate.when else located.is_set(owner)


def _find_uses(located: LocatedField, gate: Since, spec: TaskSpec | WorkloadSpec) -> list[str]:
    paths: list[str] = []
    for path, owner in located.find_owners(spec):
        if gate.for_keys:
            paths += [f"{path}.{key}" for key in located.field.get(owner) if gate.for_keys(key)]
        elif _applies(located, gate, owner, spec):
            paths.append(located.field.reported_as or path)
    return paths
