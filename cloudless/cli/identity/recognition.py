"""Whose cluster is at an address: so that `-c ADDRESS` keeps the identity that one has there."""

from __future__ import annotations

import asyncio
import os
import ssl
import time

from cloudless.adapters.pki.fresh import find_fresh
from cloudless.cli.client.addresses import LOOK_S, find_addresses
from cloudless.cli.identity.contexts import Book, ContextFile
from cloudless.core.identity.names import ANY_COORDINATOR
from cloudless.errors import CloudlessError


def recognise(file: ContextFile, book: Book, seeds: tuple[str, ...]) -> str | None:
    """Return the context whose CA signed what the coordinators at `seeds` show, the current one first; None if none.

    This only chooses what to try: the connection that follows proves the cluster.
    """
    match _is_current(file, book, seeds) if book.current else False:
        case True:
            return book.current
        case None:
            return None
    return _compare_all(file, book, seeds)


def _is_current(file: ContextFile, book: Book, seeds: tuple[str, ...]) -> bool | None:
    """Return whether it surely is the current context's cluster, without `cryptography`; None if nobody answers."""
    try:
        held = find_fresh(file.identity_path(book.current), int(time.time() * 1000))
        return held is not None and asyncio.run(_first_is_of(held.roots_pem, find_addresses(seeds, os.environ)))
    except CloudlessError:
        return False


async def _first_is_of(roots_pem: bytes, addresses: tuple[str, ...]) -> bool | None:
    """Return whether the first to answer a handshake, if any, is a coordinator under these CAs. Nothing is sent."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=roots_pem.decode("ascii"))
    context.set_alpn_protocols(["h2"])

    async def ask(address: str) -> bool | None:
        host, _, port = address.rpartition(":")
        try:
            async with asyncio.timeout(LOOK_S):
                _, writer = await asyncio.open_connection(
                    host.strip("[]"), int(port), ssl=context, server_hostname=ANY_COORDINATOR
                )
        except (ssl.SSLError, ConnectionResetError):
            return False
        except (OSError, ValueError):
            return None  # nobody is there
        writer.transport.abort()
        return True

    for asked in asyncio.as_completed([ask(address) for address in dict.fromkeys(addresses)]):
        if (answer := await asked) is not None:
            return answer
    return None


def _compare_all(file: ContextFile, book: Book, seeds: tuple[str, ...]) -> str | None:
    from cloudless.adapters.pki.identity_dir import IdentityDir

    roots = {}
    for name in sorted(book.contexts, key=lambda name: (name != book.current, name)):
        try:
            held = IdentityDir(file.identity_path(name)).load()
        except CloudlessError:
            continue
        if held is not None:
            roots[name] = held.roots_pem
    if not roots:
        return None
    from cloudless.cli.client.silence import look_at

    try:
        seen = look_at(find_addresses(seeds, os.environ), first=True)
    except CloudlessError:
        return None  # said by whoever asks the cluster
    return next((name for name in roots if any(one.is_of(roots[name]) for one in seen.values())), None)
