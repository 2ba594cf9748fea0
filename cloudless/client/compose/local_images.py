"""Detect whether a local Docker image came from a registry or exists only on this machine.

The classic image store records a digest only for a pull or a push. The containerd image store has a digest for every
image, and also labels a local image as pulled when a build uses it in `FROM`. With that store, a missing label proves
that an image is local, but only the registry can prove the opposite.
"""

from __future__ import annotations

import json
import subprocess
import tarfile
from collections.abc import Iterator, Mapping
from contextlib import suppress
from enum import Enum
from typing import Any

from cloudless.client.compose import docker_cli
from cloudless.client.environment import copy_environment
from cloudless.client.progress import report_step
from cloudless.core.artifacts.index_encoding import CHUNK_BYTES
from cloudless.core.artifacts.names import normalize_image
from cloudless.core.compose.plan.inventory import Inventory
from cloudless.errors import Unavailable

REGISTRY_TIMEOUT_S = 10.0
_SOURCE = "containerd.io/distribution.source."


class ImageOrigin(Enum):
    """Where an image came from. A retagged image is LOCAL, because no registry has it under its new name."""

    LOCAL = "local"
    REGISTRY = "registry"
    UNKNOWN = "unknown"


def detect_origin(image: str, inventory: Inventory) -> ImageOrigin:
    """Return the origin of an image. An image that this machine does not have counts as a registry image.

    The origin is UNKNOWN if the services use the registry's image, and the local image may be a copy of it. An expired
    login or a registry outage must not replace their image with that copy, which can be outdated.
    """
    details = None if "@" in image or image.startswith("sha256:") else docker_cli.find_image(image)
    if details is None:
        return ImageOrigin.REGISTRY
    repository, digests = _repository(image), details.get("RepoDigests") or ()
    if not any(digest.endswith(f"@{details.get('Id')}") for digest in digests):  # This is the classic image store.
        return ImageOrigin.REGISTRY if repository in map(_repository, digests) else ImageOrigin.LOCAL
    if inventory.is_pushed_version(image, details["Id"]):
        return ImageOrigin.LOCAL
    if details.get("Identity") and not _has_pull_label(repository, details):
        return ImageOrigin.LOCAL
    reference = f"{repository}@{details['Id']}"
    if docker_cli.check_cached(f"registry {reference}", lambda: _is_in_registry(reference)):
        return ImageOrigin.REGISTRY
    is_partial = _lacks_platforms(details["Id"])
    is_likely_pulled = is_partial or inventory.is_deployed_from_registry(image)
    if is_likely_pulled and docker_cli.check_cached(f"label {reference}", lambda: _has_pull_label(repository, details)):
        return ImageOrigin.REGISTRY if is_partial else ImageOrigin.UNKNOWN
    return ImageOrigin.LOCAL


def _is_in_registry(reference: str) -> bool:
    # `docker manifest` also downloads the manifest of every platform, which counts toward rate limits.
    has_buildx = docker_cli.detect_builder() is docker_cli.Builder.BUILDX
    command = ("buildx", "imagetools", "inspect", "--raw") if has_buildx else ("manifest", "inspect")
    with suppress(Unavailable):
        return bool(docker_cli.run(*command, "--", reference, timeout_s=REGISTRY_TIMEOUT_S))
    return False


def _lacks_platforms(image_id: str) -> bool:
    """Return whether the engine has only some platforms of an image, which is never the result of a build."""
    from cloudless.client.operations.artifacts.docker_socket import DockerRequestError, find_docker_socket

    with suppress(DockerRequestError):
        if (docker := find_docker_socket()) is not None:
            return any(item["Kind"] == "image" and not item["Available"] for item in docker.list_manifests(image_id))
    return False


def _has_pull_label(repository: str, details: Mapping[str, Any]) -> bool:
    sources: list[str] | None
    if identity := details.get("Identity"):
        sources = [_repository(pull.get("Repository", "")) for pull in identity.get("Pull") or ()]
    else:
        with report_step(f"check the origin of image {repository}"):
            sources = _read_sources(details["Id"])
    return sources is None or _without_port(repository) in map(_without_port, sources)


def _read_sources(image_id: str) -> list[str] | None:
    """Return the repositories in the pull labels of a local image. This reads the whole output of `docker save`.

    Before Docker 29, the archive is the only place that has this information. Return None if the image cannot be saved,
    which happens if only some of its platforms were pulled.
    """
    command, devnull = ["docker", "image", "save", image_id], subprocess.DEVNULL
    with (
        suppress(OSError, ValueError, tarfile.TarError),
        subprocess.Popen(
            command, stdin=devnull, stdout=subprocess.PIPE, stderr=devnull, env=copy_environment()
        ) as process,
    ):
        try:
            with tarfile.open(fileobj=process.stdout, mode="r|", bufsize=CHUNK_BYTES // 16) as members:
                for member in members:
                    if member.name == "index.json" and (file := members.extractfile(member)) is not None:
                        return list(_list_sources(file.read()))
        finally:
            process.kill()
    return None


def _list_sources(index: bytes) -> Iterator[str]:
    for manifest in json.loads(index).get("manifests") or ():
        for key, paths in (manifest.get("annotations") or {}).items():
            if key.startswith(_SOURCE):
                yield from (_repository(f"{key.removeprefix(_SOURCE)}/{path}") for path in paths.split(","))


def _repository(image: str) -> str:
    return normalize_image(image.partition("@")[0]).rpartition(":")[0]


def _without_port(repository: str) -> str:
    host, slash, path = repository.partition("/")
    return host.partition(":")[0] + slash + path
