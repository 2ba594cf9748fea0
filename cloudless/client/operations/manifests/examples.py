"""Locate the example manifests that are bundled with cloudless.

For example, `-f example:batch` reads the bundled `batch.yaml`, regardless of where cloudless is installed.
"""

from __future__ import annotations

import re
from itertools import takewhile
from pathlib import Path

import cloudless
from cloudless.errors import FieldViolation, InvalidSpec

PREFIX = "example:"
EXAMPLES_DIRECTORY = Path(cloudless.__path__[0]) / "examples"


def list_examples() -> dict[str, str]:
    """Return the description of each bundled example manifest, keyed by name. The description is the first sentence of
    the header comment.
    """
    return {
        file.stem: _read_summary(file.read_text(encoding="utf-8")) for file in sorted(EXAMPLES_DIRECTORY.glob("*.yaml"))
    }


def find_example(name: str) -> str:
    """Return the path of the manifest for `example:NAME`.

    Raises InvalidSpec with a list of the available examples if the name is unknown.
    """
    stem = name.removeprefix(PREFIX).removesuffix(".yaml")
    names = list_examples()
    if stem not in names:
        available = ", ".join(names) or "none in this installation"
        raise InvalidSpec([FieldViolation(name, f"no such example; available examples: {available}")])
    return str(EXAMPLES_DIRECTORY / f"{stem}.yaml")


def suggest_example(name: str) -> str:
    """Suggest a bundled example whose name matches a missing file. Return "" if no example matches."""
    path = Path(name)
    is_example = path.parent.name == EXAMPLES_DIRECTORY.name and (EXAMPLES_DIRECTORY / path.name).is_file()
    return f"; use `-f {PREFIX}{path.stem}` for the example that is bundled with cloudless" if is_example else ""


def _read_summary(text: str) -> str:
    comment = takewhile(lambda line: line.startswith("#"), text.splitlines())
    summary = " ".join(line.lstrip("# ") for line in comment)
    return re.split(r"[.;](?=\s|$)", summary)[0]
