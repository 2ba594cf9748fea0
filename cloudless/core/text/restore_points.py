"""The phrases that the plan of a release and its result share."""

from __future__ import annotations

from collections.abc import Iterable

from cloudless.core.text.folder_names import describe_volume_name

SKIP_SETTING = "`x-cloudless: {rollout: {requireSnapshot: false}}`"


def describe_volumes(names: Iterable[str]) -> str:
    described = [describe_volume_name(name) for name in names]
    return f"{'volume' if len(described) == 1 else 'volumes'} {', '.join(described)}"
