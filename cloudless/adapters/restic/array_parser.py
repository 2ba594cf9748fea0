"""Parse a JSON array of objects incrementally, so that its text is never in memory as a whole."""

from __future__ import annotations

import codecs
import json
import re
from contextlib import suppress
from typing import Any


class ArrayParser:
    """The array has no whitespace between its objects, and is enclosed in the texts `opening` and `closing`."""

    def __init__(self, opening: str, closing: str) -> None:
        self._object_start = re.compile(f"{re.escape(opening)}|,")
        self._endings = (closing, opening + closing)
        self._utf8 = codecs.getincrementaldecoder("utf-8")("replace")
        self._json = json.JSONDecoder()
        self._pending = ""

    def feed(self, chunk: bytes) -> list[dict[str, Any]]:
        """Return the objects that `chunk` completes."""
        self._pending += self._utf8.decode(chunk)
        if b"}" not in chunk:  # A large object spans many chunks.
            return []
        documents, position = [], 0
        with suppress(json.JSONDecodeError):
            while start := self._object_start.match(self._pending, position):
                document, position = self._json.raw_decode(self._pending, start.end())
                documents.append(document)
        self._pending = self._pending[position:]
        return documents

    @property
    def is_complete(self) -> bool:
        return self._pending.rstrip() in self._endings
