"""Keep our table in the kernel, one transaction for each change."""

from __future__ import annotations

import socket
from collections.abc import Iterable
from contextlib import closing, suppress

from cloudless.adapters.nftables.netlink import ask, connect, read_attributes, write_attribute
from cloudless.adapters.nftables.programs import run_program
from cloudless.core.network.kernel.table import NAME, REMOVAL, STAMP_CHAIN, Table, stamp_of, write_transaction

_GET_RULE, _GET_GENERATION = 0x0A07, 0x0A10
_INET = 1
_RULE_TABLE, _RULE_CHAIN = 1, 2
_GENERATION_ID = 1


class KernelTable:
    """The table in the kernel. Calls must not overlap."""

    def __init__(self) -> None:
        self._held: Table | None = None
        self._stamp = ""
        # One for good: closing such a socket waits until the kernel has tidied up after the last transaction.
        self._link: socket.socket | None = None

    def put(self, wanted: Table) -> bool:
        """Make it `wanted`; return whether what was there before is unknown. An equal one is left untouched."""
        held = self._held if self.is_intact() else None
        stamp = stamp_of(wanted)
        if not self._has_stamp(stamp):
            try:
                run_program("nft", "-f", "-", given=write_transaction(held, wanted))
            except OSError:
                if held is None:
                    raise
                held = None  # somebody has changed a part of it
                run_program("nft", "-f", "-", given=write_transaction(None, wanted))
        self._held, self._stamp = wanted, stamp
        return held is None

    def is_intact(self) -> bool:
        """Return whether the kernel still has the table that was put last."""
        return self._held is not None and self._has_stamp(self._stamp)

    def exists(self) -> bool:
        """Return whether the kernel has a table of ours, whichever agent has put it."""
        return self._has_stamp("")

    def read_generation(self) -> bytes:
        """Return what changes with every transaction, whoever makes it and in whichever table."""
        return read_attributes(self._ask(_GET_GENERATION)[0])[_GENERATION_ID]

    def close(self) -> None:
        if self._link is not None:
            self._link.close()
            self._link = None

    def _has_stamp(self, stamp: str) -> bool:
        table = write_attribute(_RULE_TABLE, f"{NAME}\0".encode())
        chain = write_attribute(_RULE_CHAIN, f"{STAMP_CHAIN}\0".encode())
        return any(stamp.encode() in rule for rule in self._ask(_GET_RULE, table + chain, dump=True))

    def _ask(self, kind: int, attributes: bytes = b"", *, dump: bool = False) -> list[bytes]:
        self._link = self._link or connect()
        try:
            return ask(self._link, kind, _INET, attributes, dump=dump)
        except OSError:
            self.close()
            raise


def has_table() -> bool:
    with suppress(OSError), closing(KernelTable()) as table:
        return table.exists()
    return False


def check_table(table: Table) -> None:
    """Raise OSError if nft or the kernel would refuse the table. Changes nothing."""
    run_program("nft", "--check", "-f", "-", given=write_transaction(None, table))


def empty_chains(names: Iterable[str]) -> None:
    """Take the rules out of these chains, and the stamp: the next agent then writes the whole table anew."""
    run_program("nft", "-f", "-", given="".join(f"flush chain inet {NAME} {name}\n" for name in (*names, STAMP_CHAIN)))


def remove_table() -> None:
    run_program("nft", "-f", "-", given=REMOVAL)
