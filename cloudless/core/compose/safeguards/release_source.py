"""Build the source that a release records, for the safeguards of the next deployment."""

from __future__ import annotations

from collections.abc import Collection

from cloudless.core.compose.project import ProjectInputs
from cloudless.core.model import ReleaseSource

LIST_BYTES_MAX = 4096
"""The limit of each list. All of a project's releases share one record, and an omitted name counts as unknown."""


def build_source(inputs: ProjectInputs, services: Collection[str], last: ReleaseSource) -> ReleaseSource:
    """Return the source without its commit. The empty inputs of unselected services keep their state from `last`."""
    all_empty = (*inputs.empty_variables, *inputs.empty_env_files)
    emptied = {empty.name for empty in all_empty if not empty.service or empty.service in services}
    untouched = {empty.name for empty in all_empty} - emptied
    return ReleaseSource(
        files=_limit(inputs.compose_files),
        set_variables=_limit(untouched.intersection(last.set_variables).union(inputs.set_variables) - emptied),
        empty_inputs=_limit(emptied | untouched.intersection(last.empty_inputs)),
    )


def _limit(names: Collection[str]) -> tuple[str, ...]:
    kept = []
    size_bytes = 0
    for name in sorted(filter(str.isprintable, names)):
        size_bytes += len(name.encode())
        if size_bytes <= LIST_BYTES_MAX:
            kept.append(name)
    return tuple(kept)
