"""Rebuild the applications' images from packages, and cache them as the storage directory of a registry.

The images have the official images' users, paths, ports and signals, but support only the variables that the examples
use. Building needs package mirrors, so it happens before the sandbox is entered. The engine keeps its build cache.
"""

from __future__ import annotations

import hashlib
import json
import shutil
import socket
import ssl
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.architecture.tree import ROOT
from tests.docker_engine import DockerDaemon
from tests.faults.hosts.directory_lock import lock_directory
from tests.faults.hosts.root_image import CACHE, bootstrap_debian

STAGES = {
    "rabbitmq:3": "rabbitmq",
    "eclipse-mosquitto:2": "mosquitto",
    "mongo:7": "mongo",
    "mariadb:10.11": "mariadb",
    "wordpress:6": "wordpress",
    "gitea/gitea:1.25": "gitea",
    "nodered/node-red:4.1": "node-red",
    "postgres:15": "postgres",
    "postgres:18": "postgres18",
    "matrixdotorg/synapse:latest": "synapse",
    "redis:7": "redis",
    "python:3.15-slim": "python",
}
"""The Dockerfile in `images/` that replaces each official image."""
_DIRECTORY = CACHE / "apps"
REGISTRY_STORAGE = _DIRECTORY / "registry"
_SOURCES = (*sorted(Path(__file__).with_name("images").iterdir()), ROOT / "examples/django/requirements.txt")
_SHARED_STAGES = ("base", "interpreter", "downloads")
_CONCURRENT_BUILDS = 6
_BASE_IMAGE = "packages"
_BASE_OPTIONS = (
    "--include=ca-certificates,gosu",
    "--skip=cleanup/apt/lists",
    '--aptopt=Acquire::GzipIndexes "true"',
    "--dpkgopt=force-unsafe-io",
    *(f"--dpkgopt=path-exclude=/usr/share/{files}" for files in ("doc/*", "locale/*", "man/*/*.gz")),
)


def build() -> None:
    """Build the images, unless their sources are unchanged."""
    _DIRECTORY.mkdir(parents=True, exist_ok=True)
    digest = hashlib.sha256(repr(STAGES).encode() + b"".join(path.read_bytes() for path in _SOURCES)).hexdigest()
    stamp = _DIRECTORY / "sources.sha256"
    with lock_directory(_DIRECTORY):
        if not stamp.exists() or stamp.read_text() != digest:
            stamp.unlink(missing_ok=True)
            print("Building the images from packages. The first build takes several minutes.", flush=True)
            _build_images()
            stamp.write_text(digest)


def _build_images() -> None:
    with _run_registry() as registry, _run_engine() as client, tempfile.TemporaryDirectory() as context:
        if not client.images(_BASE_IMAGE):
            _import_base_image(client)
        for path in (*_SOURCES, shutil.which("micromamba")):
            shutil.copy(path, context)
        shutil.copy(ssl.get_default_verify_paths().cafile, f"{context}/ca-certificates.crt")
        for stage in _SHARED_STAGES:
            _build_stage(client, context, stage)
        with ThreadPoolExecutor(_CONCURRENT_BUILDS) as pool:
            builds = [pool.submit(_publish_image, client, context, registry, image) for image in STAGES]
        if errors := [error for future in builds if (error := future.exception())]:
            raise ExceptionGroup("some images could not be built", errors)


def _publish_image(client: Any, context: str, registry: str, image: str) -> None:
    _build_stage(client, context, STAGES[image])
    client.tag(f"stage-{STAGES[image]}", f"{registry}/{image}")
    _require_success(client.push(f"{registry}/{image}", stream=True, decode=True))
    print(f"Built {image}.", flush=True)


def _build_stage(client: Any, context: str, stage: str) -> None:
    options = {"dockerfile": f"{stage}.Dockerfile", "network_mode": "host", "rm": True, "decode": True}
    _require_success(client.build(context, f"stage-{stage}", **options))


def _import_base_image(client: Any) -> None:
    with tempfile.NamedTemporaryFile(suffix=".tar") as archive:
        bootstrap_debian(Path(archive.name), *_BASE_OPTIONS)
        client.import_image_from_file(archive.name, _BASE_IMAGE)


def _require_success(progress: Iterable[dict[str, Any]]) -> None:
    output = ""
    for message in progress:
        output += message.get("stream", "")
        assert "error" not in message, output[-2000:] + message["error"]


@contextmanager
def _run_engine() -> Iterator[Any]:
    engine = DockerDaemon(Path(tempfile.mkdtemp(prefix="cldocker-")))
    engine.more_flags = (f"--data-root={_DIRECTORY}/engine",)
    try:
        engine.start()
        yield engine.client()
    finally:
        engine.discard()


@contextmanager
def _run_registry() -> Iterator[str]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
    config = _DIRECTORY / "registry.yaml"
    storage = {"filesystem": {"rootdirectory": str(REGISTRY_STORAGE)}}
    config.write_text(json.dumps({"version": "0.1", "storage": storage, "http": {"addr": address}}))
    with (_DIRECTORY / "registry.log").open("wb") as log:
        process = subprocess.Popen(["docker-registry", "serve", config], stdout=log, stderr=log)
    try:
        yield address
    finally:
        process.kill()
        process.wait()
