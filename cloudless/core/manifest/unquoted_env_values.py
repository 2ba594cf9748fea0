"""Preserve unquoted environment values such as `022`, `1.10` and `NO` exactly as they were written.

Version 0.1 parsed these values as numbers and booleans, and converted them back to `18`, `1.1` and `false`. A workload
that was created by 0.1 keeps its converted values until its manifest specifies a different value. Below feature level
0.2, all values are converted in the old way, because coordinators of both versions can handle requests.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from cloudless.core import feature_gates
from cloudless.core.model import WorkloadRecord, WorkloadSpec
from cloudless.core.text.unquoted_scalar import UnquotedScalar
from cloudless.core.versions import has_reached


def resolve_unquoted_env(spec: WorkloadSpec, existing: WorkloadRecord | None, level: str) -> WorkloadSpec:
    """Replace each unquoted YAML value in `spec.env` with either the text as written or the string that YAML conversion
    produces.

    `existing` is the stored workload, if any, and `level` is the cluster's feature level.
    """
    if not any(isinstance(value, UnquotedScalar) for value in spec.env.values()):
        return spec
    keeps_converted = existing is not None and not has_reached(
        existing.created_level, feature_gates.ENV_VALUES_AS_TYPED
    )
    stored = existing.spec.env if existing is not None and keeps_converted else {}
    always_convert = not has_reached(level, feature_gates.ENV_VALUES_AS_TYPED)

    def choose(name: str, value: str) -> str:
        if (
            isinstance(value, UnquotedScalar)
            and value.converted
            and (always_convert or stored.get(name) == value.converted)
        ):
            return value.converted
        return str(value)

    return replace(spec, env={name: choose(name, value) for name, value in spec.env.items()})


def env_order(env: Mapping[str, str], level: str) -> tuple[str, ...]:
    """Return the order in which a manifest lists its environment variables. The order is stored in the workload record.

    The result is empty if the order is alphabetical, or at level 0.1, which does not support the field.
    """
    names = tuple(env)
    return names if has_reached(level, feature_gates.ENV_VALUES_AS_TYPED) and names != tuple(sorted(names)) else ()
