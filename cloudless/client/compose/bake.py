"""Combine independent builds into one call of `docker buildx bake`, which runs them concurrently.

Bake needs about a quarter of the CPU time of separate calls. It gets only the builds whose options mean the same in all
of its versions. A build that may use the image of another build keeps its order, or it would get the previous image.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cloudless.core.compose.convert.inputs_and_outputs import Build

_SCALAR_KEYS = {"--file": "dockerfile", "--target": "target"}
_LIST_KEYS = {"--tag": "tags", "--platform": "platforms"}
_MAPPING_KEYS = {"--build-arg": "args", "--label": "labels"}
_FLAG_KEYS = {"--no-cache": "no-cache", "--pull": "pull"}
_TARGET_NAME = re.compile(r"[A-Za-z0-9_-]+")
_IMAGE_REFERENCE = re.compile(r"""(?:^\W*FROM\s+(?:--\S+\s+)*|\bfrom=|\bsyntax\s*=\s*)["']?([^\s,"']+)""", re.I | re.M)
_TAG_OR_DIGEST = re.compile(r":[^/]*$|@.*")


@dataclass(frozen=True, slots=True)
class _Target:
    """`produced` and `used` have the last part of each image's repository, such as `shop-web`."""

    settings: dict[str, Any]
    produced: frozenset[str]
    used: frozenset[str]

    def is_independent_of(self, other: _Target) -> bool:
        shares_tag = not set(self.settings["tags"]).isdisjoint(other.settings["tags"])
        return not (shares_tag or self.used & other.produced or self.produced & other.used)


def split_into_batches(builds: Iterable[Build]) -> list[list[Build]]:
    """Group consecutive builds that can run at the same time."""
    batches: list[list[Build]] = []
    targets: list[_Target] = []
    for build in builds:
        target = _read_target(build)
        if target is not None and targets and all(map(target.is_independent_of, targets)):
            batches[-1].append(build)
            targets.append(target)
        else:
            batches.append([build])
            targets = [] if target is None else [target]
    return batches


def build_definition(batch: Sequence[Build]) -> str:
    """Return a Bake file with a target for each service of a batch."""
    text = json.dumps({"target": {build.service: _convert_arguments(build.arguments) for build in batch}})
    return text.replace("${", "$${").replace("%{", "%%{")  # Bake evaluates every string as a template.


def _read_target(build: Build) -> _Target | None:
    """Return None if the build needs its own call, or if the images that it uses are unknown."""
    settings = _convert_arguments(build.arguments)
    if settings is None or not _TARGET_NAME.fullmatch(build.service):
        return None
    try:
        dockerfile = Path(settings["dockerfile"]).read_text(encoding="utf-8", errors="replace")
    except OSError:
        return None
    repositories = [_TAG_OR_DIGEST.sub("", reference) for reference in _IMAGE_REFERENCE.findall(dockerfile)]
    if any(re.search(r"[$\\`]", repository) for repository in repositories):
        return None
    produced = (_TAG_OR_DIGEST.sub("", tag) for tag in settings["tags"])
    return _Target(settings, frozenset(map(_shorten, produced)), frozenset(map(_shorten, repositories)))


def _convert_arguments(arguments: Sequence[str]) -> dict[str, Any] | None:
    """Translate the arguments of `docker build`. Return None for any other option, or for files that are not local."""
    *options, _, context = arguments
    settings: dict[str, Any] = {"context": context}
    remaining = iter(options)
    for argument in remaining:
        option, _, value = argument.partition("=")
        if argument in ("--tag", "--file"):
            value = next(remaining)
        if option in _SCALAR_KEYS:
            settings[_SCALAR_KEYS[option]] = value
        elif option in _LIST_KEYS:
            settings.setdefault(_LIST_KEYS[option], []).append(value)
        elif option in _MAPPING_KEYS and "=" in value:
            name, _, content = value.partition("=")
            settings.setdefault(_MAPPING_KEYS[option], {})[name] = content
        elif option in _FLAG_KEYS:
            settings[_FLAG_KEYS[option]] = True
        else:
            return None
    is_local = context.startswith("/") and settings.get("dockerfile", "").startswith("/")
    return settings if is_local else None


def _shorten(repository: str) -> str:
    return repository.rpartition("/")[2].lower()
