"""Reject misspellings of `x-cloudless`, which are valid extension keys and would otherwise be ignored."""

from __future__ import annotations

import re
from collections.abc import Iterator
from difflib import SequenceMatcher

from cloudless.core.compose.project import KeyPath
from cloudless.core.compose.resolve.diagnostics import Diagnostics
from cloudless.core.compose.resolve.document_tree import Node

_INTENDED_KEY = re.compile(r"x-cloudless([-_.].+)?")
"""The key itself, and names that are derived from it, such as `x-cloudless-defaults`."""
_SIMILARITY_MIN = 0.84


def reject_misspelled_extensions(document: Node, findings: Diagnostics) -> None:
    for path, section in _list_sections(document):
        for key in filter(_is_misspelled, section.entries):
            message = "this key is unknown; did you mean `x-cloudless`? If it belongs to another tool, rename it"
            findings.add_error(section[key].place, (*path, key), message)


def _list_sections(document: Node) -> Iterator[tuple[KeyPath, Node]]:
    """Yield the mappings in which `x-cloudless` is valid."""
    yield (), document
    for name, service in document["services"].entries.items():
        yield ("services", name), service
        for index, mount in enumerate(service["volumes"].items):
            yield ("services", name, "volumes", index), mount
    for name, volume in document["volumes"].entries.items():
        yield ("volumes", name), volume


def _is_misspelled(key: str) -> bool:
    """The conversion rejects an unknown key that does not start with `x-`, so it is not checked here."""
    if not key.startswith("x-") or _INTENDED_KEY.fullmatch(key):
        return False
    letters = re.sub(r"[\W_]", "", key.lower())
    return SequenceMatcher(None, letters, "xcloudless").ratio() >= _SIMILARITY_MIN
