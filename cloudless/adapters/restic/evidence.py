"""Recognize positive evidence of damage in the messages of `restic check`, versions 0.18 and 0.19.

restic ends with the same verdict for a failed download as for corrupted data, and reports every pack as missing if it
cannot list the packs. The patterns are therefore an allowlist: any other message makes a check inconclusive.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field

SHORT_ID_LENGTH = 8
NOT_FOUND = r"(no such file or directory|file does not exist|key does not exist\.?|> does not exist|Key not found)"
"""The responses of a directory, an SFTP server, an S3 server and a node to a request for a file that does not exist."""
TOO_SHORT = r"(too.short|range.* not satisfiable|range not satisfiable|out of bounds|response \(416\))"
_UNAVAILABLE = rf"({NOT_FOUND}$|{TOO_SHORT})"

_FAILED_REQUEST = re.compile(r"(Load|List|Stat)\((?!<lock).*?\) failed: ")
_UNAVAILABLE_PACK = re.compile(rf"Load\(<data/(?P<pack>\w{{8}}).*?\) failed: .*{_UNAVAILABLE}", re.IGNORECASE)
_MISSING_PACK = re.compile(r"pack (\w{64}): does not exist$")
_WRONG_SIZE = re.compile(r"pack (\w{64}): unexpected file size: got (\d+),")
_WRONG_HASH = re.compile(r"pack (\w{64}) contains \d+ errors: .*unexpected pack id (\w{64})\]$")
"""restic computes this hash only after it has received as many bytes as the index specifies."""
_WRONG_BLOB = re.compile(r"(?:decrypting|decompressing|read) blob \S+ from (?:pack )?(\w{8})\w*( failed|: wrong data)")
_INVALID_FILE = re.compile(r"error: .*LoadRaw\(<(index|snapshot)/(\w+)>\): invalid data returned$")
_UNINDEXED_BLOB = re.compile(r"(tree \w+: file .* blob \w+ not found in index|id \w+ not found in repository)$")
_NEUTRAL = re.compile(
    r"error for tree \w+:$|repository contains errors$|The repository (index is|is|contains) damaged"
    r"|restic repair packs |Damaged pack files can be caused |subprocess ssh: "
    r"|repo already locked|unable to create lock in backend: repository is already locked"
    r"|\w+\(.*?\) (returned error, retrying|operation successful)"
    # These repeat the error of a failed request, which has a message of its own.
    rf"|(download error|ReadFull\(|pack \w+ contains .*partial download error).*{_UNAVAILABLE}",
    re.IGNORECASE,
)


def is_failed_read(message: str) -> bool:
    """Return whether restic has given up on a read. Several commands continue as if the file had been lost."""
    return bool(_FAILED_REQUEST.match(message))


def find_unavailable_pack(message: str) -> str:
    """Return the short ID of the pack that the target has reported as missing or too short in response to a read."""
    match = _UNAVAILABLE_PACK.match(message)
    return match["pack"] if match else ""


@dataclass(slots=True)
class Evidence:
    """The findings of one check. Two checks that have observed the same damage are equal."""

    missing_packs: set[str] = field(default_factory=set)
    wrong_sizes: dict[str, int] = field(default_factory=dict)
    wrong_hashes: dict[str, str] = field(default_factory=dict)
    invalid_indexes: set[str] = field(default_factory=set)
    invalid_snapshots: set[str] = field(default_factory=set)
    has_unindexed_blobs: bool = False
    unreadable_packs: set[str] = field(default_factory=set)

    def add(self, message: str) -> bool:
        """Record a message, and return whether the allowlist contains it."""
        if match := _MISSING_PACK.match(message):
            self.missing_packs.add(match[1])
        elif match := _WRONG_SIZE.match(message):
            self.wrong_sizes[match[1]] = int(match[2])
        elif match := _WRONG_HASH.match(message):
            self.wrong_hashes[match[1]] = match[2]
        elif match := _INVALID_FILE.match(message):
            (self.invalid_indexes if match[1] == "index" else self.invalid_snapshots).add(match[2])
        elif match := _WRONG_BLOB.match(message):
            self.unreadable_packs.add(match[1])
        elif pack := find_unavailable_pack(message):
            self.unreadable_packs.add(pack)
        elif _UNINDEXED_BLOB.match(message):
            self.has_unindexed_blobs = True
        else:
            return bool(_NEUTRAL.match(message))
        return True

    @property
    def damaged_packs(self) -> set[str]:
        return {*self.missing_packs, *self.wrong_sizes, *self.wrong_hashes}

    @property
    def needs_repair(self) -> bool:
        return bool(self.damaged_packs or self.invalid_indexes or self.has_unindexed_blobs)

    def is_consistent(self) -> bool:
        """Return whether the listing of the packs agrees with the results of reading all of them."""
        damaged = {pack[:SHORT_ID_LENGTH] for pack in self.damaged_packs}
        return {pack[:SHORT_ID_LENGTH] for pack in self.missing_packs} <= self.unreadable_packs <= damaged
