"""Write the markers, pages and ACME responses that Caddy reads for each request, without blocking the agent."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from loguru import logger

from cloudless.adapters.caddy.hold_markers import add_markers
from cloudless.adapters.caddy.proxy_directory import ProxyDirectory
from cloudless.agent.state.bounded_writes import CacheWriter
from cloudless.core.network.proxy.caddy_config_snippets import HOLDING, PAGES

Files = dict[str, dict[str, str]]
"""The contents of files, by directory and name."""


class ProxyFiles:
    """`written` contains the directories that are up to date. `error` describes the last failure, or is empty.

    Pages have a built-in fallback, so they count as written after a failure. `lacks_pages` is then true, and every
    flush retries them.
    """

    def __init__(
        self, home: ProxyDirectory, list_wanted: Callable[[], Files], find_hold_end_ms: Callable[[], int]
    ) -> None:
        self.written: Files = {}
        self.error = ""
        self.lacks_pages = False
        self._home = home
        self._list_wanted = list_wanted
        self._find_hold_end_ms = find_hold_end_ms
        self._writer = CacheWriter(self._sync)
        self._thread = ThreadPoolExecutor(1, "proxy-files")

    def is_writing(self) -> bool:
        return self._writer.is_writing()

    def request(self) -> None:
        self._writer.request()

    async def flush(self) -> None:
        if self.lacks_pages or self._list_wanted() != self.written:
            await self._writer.flush()

    async def _sync(self) -> None:
        self.written = {}
        self.written, self.error = await asyncio.get_running_loop().run_in_executor(
            self._thread, self._write, self._list_wanted(), self._find_hold_end_ms()
        )

    def _write(self, wanted: Files, hold_end_ms: int) -> tuple[Files, str]:
        """Each directory is written separately, because a full disk accepts markers but no other files.

        The markers of holds are created first and removed last. See `require_task`.
        """
        written, message = {}, ""
        if wanted.get(HOLDING):
            with suppress(OSError):  # The loop reports the error.
                add_markers(self._home, wanted[HOLDING], hold_end_ms)
        for directory in sorted(wanted, key=lambda name: name == HOLDING):
            try:
                self._home.prepare()
                if directory == PAGES:
                    self._write_pages(wanted[directory])
                else:
                    self._home.sync_files(directory, wanted[directory])
                written[directory] = wanted[directory]
            except OSError as error:
                message = (
                    f"the proxy cannot respond to ACME challenges until directory {self._home.path} is writable: "
                    f"{error.strerror}"
                )
        return written, message

    def _write_pages(self, pages: dict[str, str]) -> None:
        try:
            self._home.sync_pages(pages)
        except OSError as error:
            if not self.lacks_pages:
                path = self._home.path / PAGES
                logger.warning("the proxy uses built-in error pages until {} is writable: {}", path, error.strerror)
            self.lacks_pages = True
        else:
            self.lacks_pages = False
