"""Whether an image of this machine's Docker came from the registry that its name says, or only this machine has it."""

from __future__ import annotations

import json
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import suppress

from cloudless.cli.compose import docker
from cloudless.core.artifacts.encoding import CHUNK_BYTES
from cloudless.core.artifacts.names import normalise_image

_SOURCE = "containerd.io/distribution.source."


def is_only_local(image: str) -> bool:
    """One that was pulled and then tagged anew is known to the registry by its first name only."""
    found = None if "@" in image or image.startswith("sha256:") else docker.find_image(image)
    if found is None:
        return False
    sources = found.get("RepoDigests") or ()
    # The containerd image store makes up a digest for every tag, which is the image's id.
    if any(one.endswith(f"@{found.get('Id')}") for one in sources):
        if not found.get("Identity"):
            saved = _read_sources(found["Id"])
            return saved is not None and _without_port(_repository(image)) not in map(_without_port, saved)
        sources = [one.get("Repository", "") for one in found["Identity"].get("Pull") or ()]
    return _repository(image) not in map(_repository, sources)


def _read_sources(image_id: str) -> list[str] | None:
    """Return the repositories that an archive of it names: before Docker 29 nothing else does.

    None if it cannot be saved, as happens to one of which only some platforms were pulled.
    """
    command, nothing = ["docker", "image", "save", image_id], subprocess.DEVNULL
    with (
        suppress(OSError, ValueError, tarfile.TarError),
        subprocess.Popen(command, stdin=nothing, stdout=subprocess.PIPE, stderr=nothing) as saving,
    ):
        try:
            with tarfile.open(fileobj=saving.stdout, mode="r|", bufsize=CHUNK_BYTES // 16) as members:
                for member in members:
                    if member.name == "index.json" and (file := members.extractfile(member)) is not None:
                        return list(_list_sources(file.read()))
        finally:
            saving.kill()
    return None


def _list_sources(index: bytes) -> Iterator[str]:
    for manifest in json.loads(index).get("manifests") or ():
        for key, paths in (manifest.get("annotations") or {}).items():
            if key.startswith(_SOURCE):
                yield from (_repository(f"{key.removeprefix(_SOURCE)}/{path}") for path in paths.split(","))


def _repository(image: str) -> str:
    return normalise_image(image.partition("@")[0]).rpartition(":")[0]


def _without_port(repository: str) -> str:
    host, slash, path = repository.partition("/")
    return host.partition(":")[0] + slash + path
