"""Build the registry credentials for an image pull. The credentials come from a registry login that is stored in the
cluster, or from the node's Docker configuration.
"""

from __future__ import annotations

import asyncio
from typing import Any, NamedTuple

from loguru import logger

from cloudless.adapters.docker.images.credential_helper import run_credential_helper
from cloudless.core.tasks.image_name import DOCKER_HUB, registry_of
from cloudless.errors import TemporaryError
from cloudless.ports import ImageLogin

TOKEN_USER = "<token>"
"""The user name that a credential helper returns if the secret is an identity token."""
_DOCKER_HUB_ADDRESS = "https://index.docker.io/v1/"


class AuthConfig(NamedTuple):
    """The credentials that the Docker engine sends to a registry.

    `helper_error` is set if the credential helper failed. The credentials are then cached and may have expired.
    """

    fields: dict[str, str]
    helper_error: TemporaryError | None = None


class RegistryAuth:
    """Convert the cluster's registry logins into Docker credentials.

    Credential helpers have their own concurrency limit, `helpers_max`, so a hung helper does not delay pulls from other
    registries. While a helper fails, its last result is reused. Such credentials are often valid for hours, and the
    cloud provider may be temporarily unavailable.
    """

    def __init__(self, helpers_max: int) -> None:
        self._helper_slots = asyncio.Semaphore(helpers_max)
        self._cached: dict[ImageLogin, tuple[str, str]] = {}

    async def build_config(self, login: ImageLogin) -> AuthConfig:
        """Build Docker's authentication settings for a registry, using either a configured password or a credential
        helper. Raises ImageMissing or TemporaryError.
        """
        address = _DOCKER_HUB_ADDRESS if login.registry == DOCKER_HUB else login.registry
        helper_error = None
        if not login.helper:
            user, password = login.username, login.password
        else:
            try:
                async with self._helper_slots:
                    user, password = self._cached[login] = await run_credential_helper(login, address)
            except TemporaryError as error:
                if login not in self._cached:
                    raise
                logger.warning("using the cached credentials for registry {}: {}", login.registry, error)
                user, password = self._cached[login]
                helper_error = error
        if user == TOKEN_USER:
            return AuthConfig({"serveraddress": address, "identitytoken": password}, helper_error)
        return AuthConfig({"serveraddress": address, "username": user, "password": password}, helper_error)


def build_header(client: Any, repository: str, config: dict[str, str] | None) -> Any:
    """Return the `X-Registry-Auth` header for an image pull.

    If `config` is None, use the node's Docker configuration, and return None if it has no credentials for the registry.
    """
    from docker import auth

    if config is not None:
        return auth.encode_header(config)
    registry, _ = auth.resolve_repository_name(repository)
    client.reload_config()  # the password may have been renewed; some registries issue short-lived passwords
    return auth.get_config_header(client, registry)


def read_node_credentials(image: str) -> dict[str, str]:
    """Return the node's `docker login` for an image, in the format of `AuthConfig.fields`. This may run a helper."""
    from docker import auth

    config = auth.load_config().resolve_authconfig(registry_of(image)) or {}
    return {name.lower(): value for name, value in config.items() if value}
