"""Convert the paths or dictionaries that a program passes to `Workloads.apply` into manifest text."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping, Sequence

from cloudless.client.operations.manifests.files import Manifests, read_manifests
from cloudless.errors import FieldViolation, InvalidSpec


def load_manifests(sources: Sequence[str | os.PathLike[str] | Mapping[str, object]]) -> Manifests:
    paths = [os.fspath(source) for source in sources if isinstance(source, str | os.PathLike)]
    if any("\n" in path for path in paths):
        problem = FieldViolation(
            "manifests", "a string must be the path of a file or directory, not the text of a manifest"
        )
        raise InvalidSpec([problem], hint="parse the text with `yaml.safe_load`, and pass the dictionary")
    if len(paths) == len(sources):
        return read_manifests(paths)
    if paths or not all(isinstance(source, Mapping) for source in sources):
        problem = FieldViolation("manifests", "must be either all paths or all dictionaries")
        raise InvalidSpec([problem], hint="to pass the items of a list, write `apply(*manifests)`")
    try:
        return Manifests("\n".join(json.dumps(source, default=_to_plain, ensure_ascii=False) for source in sources))
    except (TypeError, ValueError) as error:
        raise InvalidSpec([FieldViolation("manifests", str(error))]) from error


def _to_plain(value: object) -> object:
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    raise TypeError(f"a manifest cannot contain a value of type {type(value).__name__}")
