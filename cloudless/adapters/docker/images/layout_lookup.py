"""Read the configuration of an image from its registry. The Docker engine would also download all layers."""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from typing import Any

from requests import HTTPError, Response

from cloudless.adapters.docker.images.registry_endpoints import (
    Endpoint,
    EngineInfo,
    PlaintextLoginError,
    list_endpoints,
    open_session,
)
from cloudless.adapters.docker.images.tag_lookup import THREADS, Credentials, send_request, split_reference
from cloudless.core.artifacts.cpu_architectures import MACHINES
from cloudless.core.artifacts.image_layout import ImageLayout, parse_image_layout
from cloudless.core.tasks.image_name import registry_of
from cloudless.core.tasks.registry_digests import DIGEST
from cloudless.errors import TemporaryError

DOCUMENT_BYTES_MAX = 4 << 20
_CHUNK_BYTES = 64 << 10


async def look_up_layout(info: EngineInfo, image: str, credentials: Credentials) -> ImageLayout:
    """Raises TemporaryError."""
    return await asyncio.get_running_loop().run_in_executor(THREADS, _try_endpoints, info, image, credentials)


def _try_endpoints(info: EngineInfo, image: str, credentials: Credentials) -> ImageLayout:
    registry = registry_of(image)
    for endpoint in list_endpoints(info, registry):
        with suppress(OSError, ValueError, LookupError, TypeError, AttributeError):  # The documents are not validated.
            try:
                return _read_layout(info, endpoint, image, {} if endpoint.is_mirror else credentials)
            except (PlaintextLoginError, HTTPError):
                if not endpoint.is_mirror:  # The next endpoint would receive the login without TLS.
                    break
    raise TemporaryError(f"registry {registry} has not returned the configuration of image {image}")


def _read_layout(info: EngineInfo, endpoint: Endpoint, image: str, credentials: Credentials) -> ImageLayout:
    repository, reference = split_reference(image)
    with open_session(info, endpoint) as session:

        def fetch(path: str) -> Any:
            return _read_document(send_request(session, "GET", f"{endpoint.url}/v2/{repository}/{path}", credentials))

        manifest = fetch(f"manifests/{reference}")
        if "manifests" in manifest:
            entry = _select_platform(manifest["manifests"], info.get("Architecture", ""))
            manifest = fetch(f"manifests/{_get_digest(entry)}")
        document = fetch(f"blobs/{_get_digest(manifest['config'])}")
    return parse_image_layout(document.get("config"))


def _read_document(response: Response) -> Any:
    content = bytearray()
    with response:
        response.raise_for_status()
        for chunk in response.iter_content(_CHUNK_BYTES):
            content += chunk
            if len(content) > DOCUMENT_BYTES_MAX:
                raise ValueError("the document is too large")
    return json.loads(content)


def _select_platform(entries: list[Any], machine: str) -> Any:
    """Prefer the node's architecture. An index also lists attestations, whose operating system is `unknown`."""
    images = [entry for entry in entries if entry.get("platform", {}).get("os") == "linux"]
    return max(images, key=lambda entry: machine in MACHINES.get(entry["platform"].get("architecture"), ()))


def _get_digest(descriptor: Any) -> str:
    digest: str = descriptor["digest"]
    if not DIGEST.fullmatch(digest):
        raise ValueError("the digest is invalid")
    return digest
