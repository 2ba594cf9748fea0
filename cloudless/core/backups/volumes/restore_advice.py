"""Point to `backup restore` in messages about a volume whose data is unavailable."""

from __future__ import annotations

from cloudless.core.backups.volumes.catalog import list_repositories, list_restorable
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified


def suggest_restore(view: View, namespace: str, name: str) -> str:
    """Return a clause that explains how to restore a volume, or "" if the volume has no usable backup."""
    if not any(list_restorable(view, repository) for repository in list_repositories(view, namespace, name)):
        return ""
    return f"run `cloudless backup restore {qualified(namespace, name)}` to restore the volume from its backup"
