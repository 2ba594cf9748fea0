"""Build the shop's images in a private Docker engine and push them to a registry, as a team's pipeline does."""

from __future__ import annotations

import hashlib
import io
import json
import platform
import tarfile
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import requests

from tests import postgresql
from tests.docker_engine import DockerDaemon, find_busybox
from tests.faults.hosts.root_image import BUSYBOX_ARCHIVE, ROOT_IMAGE
from tests.waiting import DEADLINE_S

FOREIGN_ARCHITECTURE, _FOREIGN_ELF_MACHINE = ("amd64", 62) if platform.machine() == "aarch64" else ("arm64", 183)
_ELF_MACHINE_OFFSET = 18
_BASE_IMAGE = "shop-base"
_MANIFEST_TYPE = "application/vnd.docker.distribution.manifest.v2+json"


class ImagePublisher:
    def __init__(self, engine: DockerDaemon, registry: str) -> None:
        self.registry = registry
        self.busybox = f"{registry}/busybox:1"
        self.shop_base = f"{registry}/{_BASE_IMAGE}:1"
        self._engine, self._client = engine, engine.client()
        self._client.import_image_from_file(f"{ROOT_IMAGE}{BUSYBOX_ARCHIVE}", "busybox", "1")
        self._push("busybox:1", "busybox", "1")

    def prepare_shop(self) -> None:
        """Push the database's image, and build the base image that `publish` needs."""
        postgresql.load_image(self._engine, "1")
        self._push(f"{postgresql.IMAGE}:1", "postgres", "1")
        context = str(Path(__file__).with_name("app"))
        _require_success(self._client.build(context, tag=_BASE_IMAGE, rm=True, decode=True))
        self._push(_BASE_IMAGE, _BASE_IMAGE, "1")

    def publish(self, project: str, service: str, tag: str, version: str, behavior: str = "") -> None:
        """Push a version of a service. The script `app/web` defines the behaviors.

        Only the configuration differs from the base image, so the registry's API is much faster than `docker commit`.
        """
        base, target = (f"http://{self.registry}/v2/{name}" for name in (_BASE_IMAGE, f"{project}/{service}"))
        manifest = _call_registry("GET", f"{base}/manifests/1", headers={"Accept": _MANIFEST_TYPE}).json()
        config = _call_registry("GET", f"{base}/blobs/{manifest['config']['digest']}").json()
        config["config"]["Env"] += [f"VERSION={version}", f"BEHAVIOR={behavior}"]
        config["config"] |= {"Cmd": [service], "Labels": {"shop": project, "version": version}}
        manifest["config"] |= _upload_blob(target, json.dumps(config).encode())
        for layer in manifest["layers"]:
            _call_registry("POST", f"{target}/blobs/uploads/", params={"mount": layer["digest"], "from": _BASE_IMAGE})
        _call_registry("PUT", f"{target}/manifests/{tag}", json=manifest, headers={"Content-Type": _MANIFEST_TYPE})

    def publish_foreign(self, project: str, service: str, tag: str) -> None:
        """Push an image whose configuration and program both declare another architecture."""
        program = bytearray(Path(str(find_busybox())).read_bytes())
        program[_ELF_MACHINE_OFFSET] = _FOREIGN_ELF_MACHINE
        layer = _build_tar({service: bytes(program)})
        config = {
            "os": "linux",
            "architecture": FOREIGN_ARCHITECTURE,
            "config": {"Cmd": [f"/{service}"]},
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
        }
        manifest = [{"Config": "config", "Layers": ["layer"], "RepoTags": ["foreign:1"]}]
        files = {"layer": layer, "config": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
        _require_success(self._client.load_image(_build_tar(files)))
        self._push("foreign:1", f"{project}/{service}", tag)

    def _push(self, image: str, name: str, tag: str) -> None:
        repository = f"{self.registry}/{name}"
        self._client.tag(image, repository, tag)
        _require_success(self._client.push(repository, tag, stream=True, decode=True))


def _upload_blob(repository_url: str, content: bytes) -> dict[str, Any]:
    digest = f"sha256:{hashlib.sha256(content).hexdigest()}"
    location = _call_registry("POST", f"{repository_url}/blobs/uploads/").headers["Location"]
    _call_registry("PUT", location, params={"digest": digest}, data=content)
    return {"digest": digest, "size": len(content)}


def _call_registry(method: str, url: str, **options: Any) -> requests.Response:
    with requests.Session() as session:
        session.trust_env = False  # An HTTP proxy cannot reach the sandbox.
        response = session.request(method, url, timeout=DEADLINE_S, **options)
    response.raise_for_status()
    return response


def _require_success(progress: Iterable[dict[str, Any]]) -> None:
    for message in progress:
        assert "error" not in message, message["error"]


def _build_tar(files: dict[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o755
            archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()
