"""The decrypted recovery keys of a cluster."""

from __future__ import annotations

import hmac
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class KeyRing:
    """`earlier` has each replaced key with the last generation of repositories that it has opened, oldest first."""

    current: str = field(repr=False)
    earlier: tuple[tuple[str, int], ...] = field(default=(), repr=False)

    def get_first(self, generation: int) -> str:
        """Return the oldest key of a generation, which all later states contain."""
        return (self.current, *self.list_earlier(generation))[-1]

    def list_earlier(self, generation: int) -> list[str]:
        """Return the replaced keys that may open a repository, newest first.

        A leaked key is never tried on a later generation, where it could only open an intruder's repository.
        """
        return [key for key, last_generation in reversed(self.earlier) if last_generation >= generation]

    def is_current(self, key: str) -> bool:
        return hmac.compare_digest(key.encode(), self.current.encode())

    def is_replaced(self, key: str) -> bool:
        return any(hmac.compare_digest(key.encode(), other.encode()) for other, _ in self.earlier)
