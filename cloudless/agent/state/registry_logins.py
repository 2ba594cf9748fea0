"""Cache the registry logins that this node's tasks need.

The logins come from a coordinator and are stored in an encrypted file, so that images can be pulled while no
coordinator is reachable.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

from google.protobuf.message import DecodeError
from loguru import logger

from cloudless.agent.state.bounded_writes import CacheWriter
from cloudless.agent.state.encrypted_files import EncryptedFiles
from cloudless.core.model import TaskDesired
from cloudless.core.tasks.image_name import registry_of
from cloudless.errors import BadCredentials
from cloudless.observability.secret_filter import register_secret
from cloudless.ports import ImageLogin
from cloudless.rpc.v1.agent_pb2 import RegistryCredentials

FILE = "logins"


class RegistryLogins:
    """Stores registry logins in memory and in an encrypted file. No other component may use `directory`."""

    def __init__(self, directory: Path) -> None:
        self._files = EncryptedFiles(directory)
        self._logins: dict[tuple[str, str], ImageLogin] = {}
        self._credentials = RegistryCredentials()
        self._writer = CacheWriter(self._write)

    def find(self, desired: TaskDesired) -> ImageLogin | None:
        """Return the login for the registry of the task's image, or None if there is no login."""
        return self.find_for_image(desired.namespace, desired.spec.image)

    def find_for_image(self, namespace: str, image: str) -> ImageLogin | None:
        return self._logins.get((namespace, registry_of(image)))

    async def load(self) -> None:
        """Load the stored logins. If they are unreadable, a coordinator sends them again."""
        stored = (await asyncio.to_thread(self._files.read)).get(FILE, b"")
        try:
            self._cache(RegistryCredentials.FromString(stored))
        except DecodeError:
            logger.warning("cannot read the saved registry credentials; waiting for a coordinator to resend them")

    async def replace_all(self, credentials: RegistryCredentials) -> None:
        """Replace all logins with the logins that a coordinator has sent."""
        self._cache(credentials)
        self._credentials = credentials
        await self._writer.flush()

    async def _write(self) -> None:
        try:
            if self._credentials.logins:
                await asyncio.to_thread(self._files.write, FILE, self._credentials.SerializeToString())
            else:
                await asyncio.to_thread(self._files.delete_others, ())
        except (OSError, BadCredentials) as error:
            logger.warning(
                "cannot save the registry credentials to disk: {}; the agent will fetch them again after a restart",
                error,
            )

    def _cache(self, credentials: RegistryCredentials) -> None:
        self._logins = {(login.namespace, login.registry): to_login(login) for login in credentials.logins}
        register_secret(*(login.password for login in credentials.logins))


def to_login(login: RegistryCredentials.Login) -> ImageLogin:
    scope = "" if login.shared else f" -n {login.namespace}"
    return ImageLogin(
        registry=login.registry,
        username=login.username,
        password=login.password,
        helper=login.helper,
        command=f"cloudless registry login {login.registry}{scope}",
    )
