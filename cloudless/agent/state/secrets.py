"""Fetch and cache the secrets and configuration files of this node's tasks.

The cache lets tasks restart while no coordinator is reachable. Each value is stored in an encrypted file, which is
deleted when no task references it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from loguru import logger

from cloudless.agent.state.bounded_writes import CacheWriter
from cloudless.agent.state.encrypted_files import EncryptedFiles
from cloudless.core.model import Desired, TaskDesired
from cloudless.errors import BadCredentials, ExecutorUnavailable
from cloudless.observability.secret_filter import register_secret


class SecretRef(NamedTuple):
    """A reference to one version of a secret or configuration file.

    A version number can be reused, but a `version_id` is unique.
    """

    namespace: str
    name: str
    version: int
    version_id: str = ""
    config: bool = False

    def __str__(self) -> str:
        parts = (self.namespace, self.name, str(self.version), self.version_id)
        return "@".join((*parts, "config") if self.config else parts)

    @property
    def label(self) -> str:
        return f"{'config' if self.config else 'secret'} {self.name}"


def parse_ref(text: str) -> SecretRef | None:
    """Parse the string form of a secret reference, or return None if `text` is invalid."""
    match text.split("@"):
        case [namespace, name, version, version_id, *kind] if version.isdecimal() and kind in ([], ["config"]):
            return SecretRef(namespace, name, int(version), version_id, bool(kind))
    return None


class SecretStore:
    """Caches secrets and configuration files in memory and on disk.

    `on_wanted` is called when values need to be requested from a coordinator; `list_missing` returns them. `off_loop`
    runs blocking disk I/O, in a thread except in simulations with virtual time.
    """

    def __init__(
        self,
        directory: Path,
        on_wanted: Callable[[], None] = lambda: None,
        off_loop: Callable[..., Awaitable[Any]] = asyncio.to_thread,
    ) -> None:
        self._off_loop = off_loop
        self._files = EncryptedFiles(directory)
        self._on_wanted = on_wanted
        self._values: dict[SecretRef, bytes] = {}
        self._refs_by_task: dict[str, frozenset[SecretRef]] = {}
        self._missing: set[SecretRef] = set()
        self._faults: dict[SecretRef, str] = {}
        self._response_received = asyncio.Event()
        self._writing = asyncio.Lock()
        self._unsaved: list[SecretRef] = []
        self._writer = CacheWriter(self._write_unsaved)

    # --- task references ---

    def register(self, desired: TaskDesired) -> None:
        """Register the secrets and configs that a task references, and request any missing values."""
        if refs := refs_of(desired):
            self._refs_by_task[desired.id] = refs
            if desired.desired is Desired.RUNNING:
                self._request(refs)

    async def forget(self, task_id: str) -> None:
        """Unregister a task and delete the values that no other task references."""
        if self._refs_by_task.pop(task_id, None) is not None:
            await self.sweep()

    async def sweep(self) -> None:
        """Delete the cached secrets and configs that no task uses."""
        async with self._writing:
            referenced = self._list_referenced()
            self._missing &= referenced
            for ref in self._values.keys() - referenced:
                del self._values[ref]
            await self._off_loop(self._files.delete_others, {str(ref) for ref in referenced})

    def _list_referenced(self) -> set[SecretRef]:
        return {ref for refs in self._refs_by_task.values() for ref in refs}

    def _request(self, refs: Iterable[SecretRef]) -> None:
        missing = set(refs) - self._values.keys()
        for ref in missing:
            self._faults.pop(ref, None)
        if not missing <= self._missing:
            self._missing |= missing
            self._on_wanted()

    # --- exchange with coordinators ---

    def list_missing(self) -> tuple[SecretRef, ...]:
        """List the secrets and configs that the agent still has to request from a coordinator."""
        return tuple(sorted(self._missing))

    async def receive(self, ref: SecretRef, value: bytes, fault: str = "") -> None:
        """Store a coordinator's response to a request for a secret or config. The response is a value or an error.

        A rejected reference is requested again the next time that a task needs it to start.
        """
        self._missing.discard(ref)
        if fault:
            self._faults[ref] = fault
        elif ref in self._list_referenced():
            self._cache(ref, value)
            self._unsaved.append(ref)
            await self._writer.flush()
        self._response_received.set()
        self._response_received = asyncio.Event()

    async def _write_unsaved(self) -> None:
        async with self._writing:
            unsaved, self._unsaved = [ref for ref in self._unsaved if ref in self._values], []
            for ref in unsaved:
                try:
                    await self._off_loop(self._files.write, str(ref), self._values[ref])
                except (OSError, BadCredentials) as error:
                    logger.warning(
                        "cannot write {} to the disk cache: {}; the agent will fetch it again after a restart",
                        ref.label,
                        error,
                    )

    # --- values for tasks ---

    async def obtain(self, desired: TaskDesired, timeout_s: float) -> None:
        """Wait until all secrets and configs of the task are available. Raises ExecutorUnavailable on timeout or
        rejection.
        """
        refs = refs_of(desired)
        self._request(refs)
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not refs <= self._values.keys() and refs.isdisjoint(self._faults):
                    await self._response_received.wait()
        if missing := sorted(refs - self._values.keys()):
            ref = next((ref for ref in missing if ref in self._faults), missing[0])
            reason = self._faults.get(ref) or "the agent has not received a response from a coordinator yet"
            raise ExecutorUnavailable(
                f"waiting to receive {ref.label} (version {ref.version}) from a coordinator: {reason}"
            )

    def values_of(self, desired: TaskDesired, *, configs: bool = False) -> Mapping[str, bytes]:
        """Return the available values of the task's secrets by name. If `configs` is true, return the task's
        configuration files instead.
        """
        refs = (ref for ref in refs_of(desired) if ref.config is configs)
        return {ref.name: self._values[ref] for ref in refs if ref in self._values}

    # --- storage ---

    async def load(self) -> None:
        """Load the cached secrets and configs from disk. Unreadable values are requested again."""
        for name, value in (await self._off_loop(self._files.read)).items():
            if ref := parse_ref(name):
                self._cache(ref, value)

    def _cache(self, ref: SecretRef, value: bytes) -> None:
        self._values[ref] = value
        if not ref.config:
            register_secret(value.decode(errors="replace").strip())


def refs_of(desired: TaskDesired) -> frozenset[SecretRef]:
    """Return references to the secrets and configuration files that a task uses."""
    spec, namespace = desired.spec, desired.namespace
    secrets = (SecretRef(namespace, use.name, use.version, use.version_id) for use in spec.secrets)
    configs = (
        SecretRef(namespace, file.config, file.version, file.version_id, True) for file in spec.files if file.config
    )
    return frozenset((*secrets, *configs))
