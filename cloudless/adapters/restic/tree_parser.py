"""Parse the output of `restic cat tree` incrementally. It is one JSON document, with about 350 bytes for each file."""

from __future__ import annotations

import base64
import re
import stat
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from cloudless.adapters.restic.array_parser import ArrayParser

FILE, DIRECTORY, SYMLINK = "file", "dir", "symlink"
_GO_MODE_BITS = {1 << 23: stat.S_ISUID, 1 << 22: stat.S_ISGID, 1 << 20: stat.S_ISVTX}
_GO_ESCAPE = re.compile(rb"\\(x..|u....|U........|.)")


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry:
    """A directory entry in a snapshot."""

    name: bytes
    type: str
    size_bytes: int = 0
    modified_at_ms: int = 0
    link_target: bytes = b""
    uid: int = 0
    gid: int = 0
    mode: int = 0
    user: str = ""
    group: str = ""


class TreeParser:
    def __init__(self) -> None:
        self._nodes = ArrayParser('{"nodes":[', "]}")

    def feed(self, chunk: bytes) -> list[Entry]:
        """Return the entries that `chunk` completes."""
        return [_build_entry(node) for node in self._nodes.feed(chunk)]

    @property
    def is_complete(self) -> bool:
        return self._nodes.is_complete


def _build_entry(node: dict[str, Any]) -> Entry:
    return Entry(
        name=_GO_ESCAPE.sub(_unescape, node["name"].encode()),
        type=node["type"],
        size_bytes=node.get("size", 0),
        modified_at_ms=_parse_time_ms(node.get("mtime", "")),
        link_target=base64.b64decode(node.get("linktarget_raw", "")) or node.get("linktarget", "").encode(),
        uid=node.get("uid", 0),
        gid=node.get("gid", 0),
        mode=_to_unix_mode(node.get("mode", 0)),
        user=node.get("user", ""),
        group=node.get("group", ""),
    )


def _to_unix_mode(go_mode: int) -> int:
    return go_mode & 0o777 | sum(unix_bit for go_bit, unix_bit in _GO_MODE_BITS.items() if go_mode & go_bit)


def _unescape(match: re.Match[bytes]) -> bytes:
    """restic stores a name with the escape sequences of a Go string."""
    return match[0].decode("unicode_escape").encode("latin-1" if match[1].startswith(b"x") else "utf-8")


def _parse_time_ms(text: str) -> int:
    try:
        return int(datetime.fromisoformat(text).timestamp() * 1000)
    except ValueError:  # Python does not support the year 0.
        return 0
