"""Preserve environment variables as a manifest lists them, including unquoted values such as `022`, `1.10` and `NO`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from cloudless.core.model import WorkloadRecord, WorkloadSpec
from cloudless.core.text.unquoted_scalar import UnquotedScalar


def resolve_unquoted_env(spec: WorkloadSpec) -> WorkloadSpec:
    """Replace each unquoted YAML value in `spec.env` with a plain string of the text as written."""
    return replace(spec, env={name: str(value) for name, value in spec.env.items()})


def list_converted_variables(stored: WorkloadRecord, submitted: WorkloadSpec) -> list[str]:
    """Return the variables that are unquoted in `submitted`, and that `stored` has in another form.

    A workload that version 0.1 created may store such values as YAML converts them: `18`, `1.1` and `false`.
    """
    if stored.created_level:
        return []
    unquoted = ((name, value) for name, value in submitted.env.items() if isinstance(value, UnquotedScalar))
    return [
        name for name, value in unquoted if value != value.converted and stored.spec.env.get(name) == value.converted
    ]


def env_order(env: Mapping[str, str]) -> tuple[str, ...]:
    """Return the order in which a manifest lists its environment variables, or () if the order is alphabetical."""
    names = tuple(env)
    return names if names != tuple(sorted(names)) else ()
