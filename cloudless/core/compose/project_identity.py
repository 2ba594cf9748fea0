"""Detect when two different Compose projects use the same name. The project in the local directory is compared with the
deployed project.

Project names default to the directory name, so unrelated projects often share a name such as `deploy`. Git remotes are
the best evidence. Without them, a checkout counts as the same project unless its services indicate otherwise.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from cloudless.core.compose.project import Origin, Project

_URL = re.compile(r"(?!file:)[a-z][a-z0-9+.-]*://(?:.*@)?(?P<host>\[[^]]+]|[^/:]+)(?::\d*)?/(?P<path>[^?#]+).*", re.I)
_SCP = re.compile(r"(?:[^/]*@)?(?P<host>[^/:@]+):(?!//|:)(?P<path>[^@]+)")


def normalize_remote(url: str) -> str:
    """Normalize a Git remote URL to HOST/PATH, or return "" if the remote is a local path.

    The scheme, credentials, port and `.git` suffix are removed.
    """
    match = _URL.fullmatch(url) or _SCP.fullmatch(url)
    if match is None:
        return ""
    return f"{match['host']}/{match['path'].strip('/').removesuffix('.git')}".lower()


def list_images(project: Project) -> dict[str, str]:
    """Map each service to its image name without the registry and tag.

    Services that are built locally or disabled map to "".
    """
    images = dict.fromkeys(project.disabled, "")
    for name, service in project.document.get("services", {}).items():
        images[name] = "" if "build" in service else shorten_image(service.get("image", ""))
    return images


def shorten_image(image: str) -> str:
    """Return the name of an image without registry and tag."""
    return image.partition("@")[0].rpartition("/")[2].partition(":")[0]


def is_known_origin(origin: Origin, known: Sequence[Origin]) -> bool:
    """Return whether the project has been deployed from this repository or directory before. Return True if no origin
    is recorded.
    """
    # Remotes take precedence, because CI runners check out every repository into the same directory.
    if repositories := [other for other in known if other.remotes and origin.remotes]:
        return any(other.path == origin.path and {*other.remotes} & {*origin.remotes} for other in repositories)
    return not known or any(_is_same_directory(origin, other) for other in known)


def find_mismatch(
    origin: Origin, images: Mapping[str, str], known: Sequence[Origin], deployed_images: Mapping[str, str]
) -> str:
    """Return the reason why the local project appears to differ from the deployed project. Return "" if the projects
    are the same.

    `known` lists the origins of earlier deployments. Both mappings come from `list_images`.
    """
    repositories = [other for other in known if other.remotes and origin.remotes]
    if is_known_origin(origin, known):
        return ""
    if repositories and not any(_may_be_copy(origin, other) for other in repositories):
        return f"this directory belongs to {origin}"
    if missing := sorted(deployed_images.keys() - images.keys()):
        return f"the local Compose project is missing the deployed {_format_services(missing)}"
    comparable = sorted(name for name, image in deployed_images.items() if image and images[name])
    if comparable and all(images[name] != deployed_images[name] for name in comparable):
        return (
            "the Compose project in this directory and the deployed project use different images for "
            f"{_format_services(comparable)}"
        )
    return ""


def find_unrecorded_mismatch(images: Mapping[str, str], deployed_images: Mapping[str, str]) -> str:
    """Compare the services and images of the local Compose project with the deployed project, to detect
    an unrelated project with the same name. This check is used if the stored metadata has no origin.

    The return value is the same as for `find_mismatch`. The checkout may be the one that the user always deploys from,
    so adding, removing or renaming services does not count as a mismatch on its own.
    """
    missing = {name: image for name, image in deployed_images.items() if name not in images}
    added = {name: image for name, image in images.items() if name not in deployed_images}
    is_comparable = bool(missing and added) and all((*missing.values(), *added.values()))
    if is_comparable and set(missing.values()).isdisjoint(added.values()):
        return (
            f"the services differ: only the local Compose project has {_format_services(sorted(added))}, and only "
            f"the deployed project has {_format_services(sorted(missing))}"
        )
    return ""


def _format_services(names: Sequence[str]) -> str:
    return f"{'service' if len(names) == 1 else 'services'} {', '.join(f'`{name}`' for name in names)}"


def _may_be_copy(origin: Origin, other: Origin) -> bool:
    """Return whether two Git working directories may contain the same project, for example because one was cloned from
    a fork or mirror. The origins must share a repository name and path, which also covers SSH host aliases.
    """
    names, other_names = ({remote.rpartition("/")[2] for remote in checkout.remotes} for checkout in (origin, other))
    return origin.path == other.path and bool(names & other_names)


def _is_same_directory(origin: Origin, other: Origin) -> bool:
    """Return whether two deployments came from the same directory. The paths must be equal, and either the host or the
    user must also match.

    Matching the user is enough because CI runners often get a new host name for each job.
    """
    return origin.directory == other.directory and (origin.host == other.host or origin.user == other.user)
