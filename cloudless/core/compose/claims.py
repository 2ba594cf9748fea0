"""Choose the claim for each named volume of a project.

Docker Compose identifies a volume by its name, which defaults to PROJECT_KEY. The first matching rule applies:

1. A name that the project has deployed before keeps its claim.
2. An existing claim that is named after the key and belongs to no other name is adopted. Releases before 0.4 named
   every claim after the key, and `volume import` is used that way.
3. The claim is named after the name, without the `PROJECT_` prefix. It gets a digest if another name has that claim.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from cloudless.core.compose.names import name_object, name_path
from cloudless.core.compose.project import Project


def assign_claims(project: Project, existing: Collection[str], recorded: Mapping[str, str]) -> dict[str, str]:
    """Map the Docker name of each declared volume to its claim.

    `existing` lists the volumes of the namespace. `recorded` is the mapping of earlier deployments.
    """
    names = list_volume_names(project)
    claims = dict(recorded)
    for key, name in names.items():
        if name not in claims and name_object(key) in existing and name_object(key) not in claims.values():
            claims[name] = name_object(key)
    taken = set(claims.values())
    for key, name in names.items():
        if name == f"{project.name}_{key}" and name_object(key) not in taken:
            claims.setdefault(name, name_object(key))
    for name in names.values():
        preferred = name_object(name.removeprefix(f"{project.name}_"))
        claims.setdefault(name, name_path(name) if preferred in claims.values() else preferred)
    return {name: claims[name] for name in names.values()}


def list_volume_names(project: Project) -> dict[str, str]:
    """Map the key of each volume that is stored in a claim to its Docker name."""
    return {
        key: volume.get("name") or key
        for key, volume in project.document.get("volumes", {}).items()
        if not volume.get("external") and not volume.get("driver_opts") and volume.get("driver", "local") == "local"
    }


def list_custom_names(project: Project) -> dict[str, str]:
    """Return the part of `list_volume_names` whose names differ from the default name."""
    return {key: name for key, name in list_volume_names(project).items() if name != f"{project.name}_{key}"}
