"""Manage the cloudless nftables table. Each change is applied in a single transaction."""

from __future__ import annotations

import socket
from collections.abc import Iterable
from contextlib import closing, suppress

from cloudless.adapters.nftables.command_runner import run_program
from cloudless.adapters.nftables.netlink import connect, read_attributes, send_request, write_attribute
from cloudless.core.network.kernel.nftables_table import (
    NAME,
    RESET_TABLE,
    STAMP_CHAIN,
    Table,
    stamp_of,
    write_removal,
    write_transaction,
)

_GET_RULE, _GET_GENERATION = 0x0A07, 0x0A10
_INET, IPV4 = 1, 2
_RULE_TABLE, _RULE_CHAIN = 1, 2
_GENERATION_ID = 1


class KernelTable:
    """A cloudless nftables table in the kernel. Methods must not be called concurrently."""

    def __init__(self, name: str = NAME) -> None:
        self._name = name
        self._installed: Table | None = None
        self._stamp = ""
        self._commits = 0
        # Reuse one socket, because closing a netlink socket blocks until the kernel has cleaned up the last
        # transaction.
        self._socket: socket.socket | None = None

    def put(self, desired: Table) -> bool:
        """Install the desired nftables table. Return True if the previous contents of the table were unknown.

        Nothing is written if the kernel already has an identical table.
        """
        existing = self._installed if self.is_intact() else None
        stamp = stamp_of(desired)
        if not self._has_stamp(stamp):
            try:
                self._commit(write_transaction(existing, desired, self._name), stamp)
            except OSError:
                if existing is None:
                    raise
                existing = None  # another program modified part of the table
                self._commit(write_transaction(None, desired, self._name), stamp)
        self._installed, self._stamp = desired, stamp
        return existing is None

    def is_intact(self) -> bool:
        """Return whether the cloudless nftables table is unchanged since this object last installed it."""
        return self._installed is not None and self._has_stamp(self._stamp)

    def exists(self) -> bool:
        """Return whether a cloudless nftables table exists in the kernel. The table may have been installed by any
        agent.
        """
        return self._has_stamp("")

    def read_generation(self) -> int:
        """Return a number that changes with every transaction on any table, except for the transactions of `put`."""
        generation = read_attributes(self._request(_GET_GENERATION)[0])[_GENERATION_ID]
        return int.from_bytes(generation, "big") - self._commits

    def list_rules(self, family: int, table: str, chain: str) -> list[bytes]:
        """Return the encoded rules of a chain in any table. The list is empty if the chain does not exist."""
        names = write_attribute(_RULE_TABLE, f"{table}\0".encode()) + write_attribute(
            _RULE_CHAIN, f"{chain}\0".encode()
        )
        return self._request(_GET_RULE, names, family, dump=True)

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _commit(self, transaction: str, stamp: str) -> None:
        """Return as soon as a transaction is in effect. nft exits later, when the kernel has freed the old rules."""

        def is_committed() -> bool:
            with suppress(OSError):
                return self._has_stamp(stamp)
            return False

        run_program("nft", "-f", "-", stdin_text=transaction, is_done=is_committed)
        self._commits += 1

    def _has_stamp(self, stamp: str) -> bool:
        return any(stamp.encode() in rule for rule in self.list_rules(_INET, self._name, STAMP_CHAIN))

    def _request(self, kind: int, attributes: bytes = b"", family: int = _INET, *, dump: bool = False) -> list[bytes]:
        self._socket = self._socket or connect()
        try:
            return send_request(self._socket, kind, family, attributes, dump=dump)
        except OSError:
            self.close()
            raise


def has_table() -> bool:
    with suppress(OSError), closing(KernelTable()) as table:
        return table.exists()
    return False


def check_table(table: Table) -> None:
    """Validate an nftables table without installing it. Raises OSError if nft or the kernel would reject the table. The
    table is not installed.
    """
    run_program("nft", "--check", "-f", "-", stdin_text=write_transaction(None, table))


def flush_chains(names: Iterable[str]) -> None:
    """Remove all rules from the given nftables chains. The chain that stores the table's checksum is flushed too.
    Without the checksum, the next agent rewrites the whole table.
    """
    # `add` prevents an error if the installed table lacks the chain.
    commands = (f"{verb} chain inet {NAME} {name}\n" for name in (*names, STAMP_CHAIN) for verb in ("add", "flush"))
    run_program("nft", "-f", "-", stdin_text="".join(commands))


def remove_table() -> None:
    run_program("nft", "-f", "-", stdin_text=write_removal() + write_removal(RESET_TABLE))
