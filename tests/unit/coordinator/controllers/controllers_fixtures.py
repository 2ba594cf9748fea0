"""The setup that `test_controllers` shares with other test modules."""

from __future__ import annotations


class Numbered:
    """The `IdGenerator` port, counting."""

    def __init__(self) -> None:
        self.count = 0

    def new(self) -> str:
        self.count += 1
        return f"{self.count:016x}"
