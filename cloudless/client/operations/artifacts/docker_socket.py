"""Send requests to the local Docker engine through its Unix socket.

The `docker` command cannot push with a one-time password unless the password is written to a configuration file. The
Docker SDK takes longer to import than a small push takes. Frequent queries also use the socket, because each start of
`docker` takes about 50 ms.
"""

from __future__ import annotations

import base64
import json
import os
import socket
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from contextvars import ContextVar
from functools import lru_cache
from http.client import HTTPConnection, HTTPException, HTTPResponse
from pathlib import Path
from typing import Any
from urllib.parse import quote

from cloudless.client.environment import copy_environment
from cloudless.client.transport import cancellation
from cloudless.core.artifacts.names import normalize_image

REQUEST_TIMEOUT_S = 20.0
PUSH_IDLE_TIMEOUT_S = 300.0
_inspections: ContextVar[dict[str, dict[str, Any]]] = ContextVar("inspections")


class DockerRequestError(Exception):
    """The engine is unreachable or has rejected a request."""


class DockerSocket:
    """A Docker engine that listens on a Unix socket. All methods raise DockerRequestError."""

    def __init__(self, path: str) -> None:
        self._path = path

    @property
    def is_denied(self) -> bool:
        """Whether the socket exists, but the current user may not connect to it."""
        return os.path.exists(self._path) and not os.access(self._path, os.W_OK)

    def check_login(self, login: Mapping[str, str]) -> None:
        """Make the engine log in to a registry. The engine does not store the credentials."""
        with self._request("POST", "/auth", body=json.dumps(login), headers={"Content-Type": "application/json"}):
            pass

    def list_manifests(self, image_id: str) -> list[dict[str, Any]]:
        """Return the manifests of an image. Only the containerd image store of Docker 28 or later reports them."""
        with self._request("GET", f"/images/{image_id}/json?manifests=1") as response:
            return json.load(response).get("Manifests") or []

    def list_container_ids(self, labels: list[str]) -> list[str]:
        with self._request("GET", f"/containers/json?all=1&filters={quote(json.dumps({'label': labels}))}") as response:
            return [row["Id"] for row in json.load(response)]

    def list_volume_names(self) -> list[str]:
        with self._request("GET", "/volumes") as response:
            return [row["Name"] for row in json.load(response)["Volumes"] or ()]

    def inspect(self, image_id: str) -> dict[str, Any]:
        with self._request("GET", f"/images/{image_id}/json") as response:
            return dict(json.load(response))

    @contextmanager
    def tagged(self, image_id: str, repository: str) -> Iterator[None]:
        """Tag an image as `repository:latest` while the `with` block runs."""
        try:
            with self._request("POST", f"/images/{image_id}/tag?repo={repository}&tag=latest"):
                pass
            yield
        finally:
            # This runs in a new cancel scope, so that a canceled push also removes its tag.
            with (
                cancellation.CancelScope().activate(),
                suppress(DockerRequestError),
                self._request("DELETE", f"/images/{repository}:latest?noprune=1"),
            ):
                pass

    def push(self, repository: str, login: Mapping[str, str]) -> Iterator[dict[str, Any]]:
        """Push `repository:latest`, and yield the engine's progress messages. Closing the iterator aborts the push."""
        headers = {"X-Registry-Auth": base64.urlsafe_b64encode(json.dumps(login).encode()).decode()}
        path = f"/images/{repository}/push?tag=latest"
        with self._request("POST", path, headers=headers, timeout_s=PUSH_IDLE_TIMEOUT_S) as response:
            for line in response:
                message = json.loads(line)
                if error := (message.get("errorDetail") or {}).get("message") or message.get("error"):
                    raise DockerRequestError(error)
                yield message

    @contextmanager
    def _request(
        self, method: str, path: str, timeout_s: float = REQUEST_TIMEOUT_S, **options: Any
    ) -> Iterator[HTTPResponse]:
        def abort() -> None:
            with suppress(OSError):
                unix_socket.shutdown(socket.SHUT_RDWR)

        try:
            with socket.socket(socket.AF_UNIX) as unix_socket, closing(HTTPConnection("docker")) as connection:
                unix_socket.settimeout(timeout_s)
                unix_socket.connect(self._path)
                connection.sock = unix_socket
                with cancellation.on_cancel(abort):
                    connection.request(method, path, **options)
                    with connection.getresponse() as response:
                        if response.status >= 400:
                            raise DockerRequestError(json.load(response).get("message", response.reason))
                        yield response
        except (OSError, HTTPException, ValueError) as error:
            raise DockerRequestError(str(error)) from error
        finally:
            cancellation.raise_if_canceled()


@contextmanager
def reuse_inspections() -> Iterator[None]:
    """Inspect each image only once in the `with` block, under any of its names, until `forget_inspections`."""
    token = _inspections.set({})
    try:
        yield
    finally:
        _inspections.reset(token)


def forget_inspections() -> None:
    _inspections.get({}).clear()


def inspect_through_socket(image: str) -> dict[str, Any] | None:
    """Inspect an image without starting `docker`. If the result is None, that command must determine the reason."""
    inspections = _inspections.get({})
    details = inspections.get(normalize_image(image))
    with suppress(DockerRequestError):
        if details is None and (docker := find_docker_socket()) is not None:
            details = docker.inspect(quote(image, safe="/:@"))
            inspections.update(dict.fromkeys(details.get("RepoTags") or (), details))
    return details


def find_docker_socket() -> DockerSocket | None:
    """Return the engine of the current Docker context, or None if it does not use a Unix socket."""
    environment, config = copy_environment(), b""
    with suppress(OSError):
        config = Path(environment.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker"), "config.json").read_bytes()
    return _inspect_context(hash((config, *environment.items())))


@lru_cache(maxsize=1)
def _inspect_context(settings_hash: int) -> DockerSocket | None:
    """The result is cached until the environment or Docker's configuration, which select the context, changes."""
    command = ["docker", "context", "inspect", "--format", "{{.Endpoints.docker.Host}}"]
    with suppress(OSError, subprocess.SubprocessError):
        host = subprocess.check_output(
            command, text=True, stderr=subprocess.DEVNULL, timeout=REQUEST_TIMEOUT_S, env=copy_environment()
        ).strip()
        if host.startswith("unix://"):
            return DockerSocket(host.removeprefix("unix://"))
    return None
