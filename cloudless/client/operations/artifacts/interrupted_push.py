"""Assemble an image from a Docker push that was stopped after its new layers.

The classic image store sends the configuration only after it has compressed every layer that it has never pushed or
pulled, even if the cluster has that layer. An equivalent configuration is therefore built from `docker inspect`. It
lacks the build history, so the image has another ID on the nodes.
"""

from __future__ import annotations

import gzip
import json
from collections.abc import Mapping
from contextlib import suppress
from typing import IO, Any, cast

from cloudless.client.operations.artifacts.artifact_index import hash_stream
from cloudless.client.operations.artifacts.image_export import ExportedImage, KnownLayers, save_blob
from cloudless.client.operations.artifacts.loopback_registry import LoopbackRegistry
from cloudless.core.artifacts.docker_save_archive import SavedImage

_CONFIG_FIELDS = ("Architecture", "Author", "Config", "Created", "Os", "Variant")


def assemble_image(details: Mapping[str, Any], known: KnownLayers, registry: LoopbackRegistry) -> ExportedImage | None:
    """Return the image that `details` describes, or None if one of its layers is neither known nor received."""
    received = {}
    for blob in list(registry.blobs.values()):
        with suppress(gzip.BadGzipFile), gzip.open(registry.paths[blob.sha256]) as file:
            received[hash_stream(cast("IO[bytes]", file), lambda chunk: None).sha256] = blob
    blobs, digests = {**received, **known.by_diff_id}, details["RootFS"]["Layers"]
    diff_ids = tuple(digest.removeprefix("sha256:") for digest in digests)
    if not blobs.keys() >= set(diff_ids):
        return None
    config = save_blob(build_config(details), registry.spool)
    image = SavedImage(config, tuple(blobs[diff_id] for diff_id in diff_ids), diff_ids, details["Architecture"])
    return ExportedImage(image, {**registry.paths, config.sha256: registry.spool / config.sha256})


def build_config(details: Mapping[str, Any]) -> bytes:
    document = {field.lower(): details[field] for field in _CONFIG_FIELDS if details.get(field)}
    document["rootfs"] = {"type": "layers", "diff_ids": details["RootFS"].get("Layers", [])}
    return json.dumps(document, sort_keys=True).encode()
