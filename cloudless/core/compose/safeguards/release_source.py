"""Build the source that a release records, for the safeguards of the next deployment."""

from __future__ import annotations

from collections.abc import Collection

from cloudless.core.compose.project import EmptyInput, ProjectInputs
from cloudless.core.model import ReleaseSource
from cloudless.core.redaction import is_secret_name

LIST_BYTES_MAX = 4096
"""The limit of each list. All of a project's releases share one record, and an omitted name counts as unknown."""


def build_source(inputs: ProjectInputs, services: Collection[str], last: ReleaseSource) -> ReleaseSource:
    """Return the source without its commit. The empty inputs of unselected services keep their state from `last`."""
    all_empty = (*inputs.empty_variables, *inputs.empty_env_files)
    emptied = {empty.name for empty in all_empty if not empty.service or empty.service in services}
    untouched = {empty.name for empty in all_empty} - emptied
    confidential = {empty.name for empty in inputs.empty_variables if _is_in_secret(empty)}
    return ReleaseSource(
        files=_limit(inputs.compose_files),
        set_variables=_limit(untouched.intersection(last.set_variables).union(inputs.set_variables) - emptied),
        empty_inputs=_limit((emptied - confidential) | untouched.intersection(last.empty_inputs)),
    )


def _is_in_secret(empty: EmptyInput) -> bool:
    """Viewers can read a release, and the "variable" in an unescaped `pa$SWORD` is a part of the password."""
    match empty.path[2:]:
        case ("environment", str(name)):
            return name != empty.name and (empty.may_be_literal or is_secret_name(name))
    return empty.may_be_literal


def _limit(names: Collection[str]) -> tuple[str, ...]:
    kept = []
    size_bytes = 0
    for name in sorted(filter(str.isprintable, names)):
        size_bytes += len(name.encode())
        if size_bytes <= LIST_BYTES_MAX:
            kept.append(name)
    return tuple(kept)
