"""Parse and validate container image names and registry names.

::

    [registry[:port]/]path/of/the/repository[:tag][@algorithm:digest]

The grammar comes from the distribution project, which Docker and all registries follow. Invalid names are rejected
here, so that they do not cause endless pull retries.
"""

from __future__ import annotations

import functools
import re

_PART = r"[a-z0-9]+(?:(?:\.|__?|-+)[a-z0-9]+)*"
_REGISTRY = re.compile(r"(?:[A-Za-z0-9](?:[A-Za-z0-9.-]*[A-Za-z0-9])?|\[[0-9a-fA-F:]+\])(?::[0-9]+)?")
_PATH = re.compile(rf"{_PART}(?:/{_PART})*")
_TAG = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}")
_DIGEST = re.compile(r"[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,}")

DOCKER_HUB = "docker.io"
"""The default registry for image names that do not specify a registry."""
REGISTRY_LENGTH_MAX = 255
_DOCKER_HUB_ALIASES = (
    "docker.com",
    "hub.docker.com",
    "index.docker.io",
    "registry-1.docker.io",
    "registry.hub.docker.com",
)


def find_image_name_error(image: str) -> str:
    """Check the syntax of a container image reference, such as `registry.example.com/team/web:1.2`. Return an error
    message with a suggested fix, or "" if the name is valid.
    """
    if "://" in image:
        return f"must not start with {image.partition('://')[0]}://; use a name like registry.example.com/team/web:1.2"
    name, at, digest = image.partition("@")
    if at and not _DIGEST.fullmatch(digest):
        return "must have a valid digest after '@', such as sha256:…"
    head, slash, last = name.rpartition("/")
    last, colon, tag = last.partition(":")
    if colon and not _TAG.fullmatch(tag):
        return "must have a tag after the colon that consists of at most 128 letters, digits, '_', '.' and '-'"
    registry, path = _split_registry(head + slash + last)
    if registry and not _REGISTRY.fullmatch(registry):
        return "must start with a registry like registry.example.com:5000, or with the repository name"
    if _PATH.fullmatch(path):
        return ""
    if _PATH.fullmatch(path.lower()):
        return f"must be lowercase; did you mean {path.lower()}?"
    return "must be a name like web, team/web or registry.example.com/team/web, using only a-z, 0-9, '.', '_' and '-'"


def normalize_image(image: str) -> str:
    """Return the canonical form of a Docker image name.

    For example, both `web` and `docker.io/library/web` become `web:latest`.
    """
    name = image.removeprefix("docker.io/")
    if name.count("/") == 1:
        name = name.removeprefix("library/")
    return name if ":" in name.rpartition("/")[2] else f"{name}:latest"


def _split_registry(name: str) -> tuple[str, str]:
    first, slash, rest = name.partition("/")
    is_registry = bool(slash) and (first == "localhost" or any(sign in first for sign in ".:["))
    return (first, rest) if is_registry else ("", name)


@functools.lru_cache(maxsize=4_096)  # called for every task of a node
def registry_of(image: str) -> str:
    """Return the registry of an image. All Docker Hub aliases are normalized to `docker.io`."""
    return _normalize_registry(_split_registry(image)[0])


def find_registry(text: str) -> str:
    """Normalize a registry name that a user entered, or return "" if the name is invalid.

    Any URL scheme and path are ignored.
    """
    name = re.sub(r"^[A-Za-z]+://", "", text.strip()).partition("/")[0]
    registry = _split_registry(f"{name}/web")[0]
    return (
        _normalize_registry(registry) if len(registry) <= REGISTRY_LENGTH_MAX and _REGISTRY.fullmatch(registry) else ""
    )


def _normalize_registry(registry: str) -> str:
    name = registry.lower()
    return DOCKER_HUB if name in ("", *_DOCKER_HUB_ALIASES) else name
