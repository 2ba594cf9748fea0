"""Convert errors from the Docker engine into cloudless exceptions.

The engine reports most causes only as message text, so the tables in this module list the relevant phrases. An
unrecognized message is treated as a temporary error. A task is therefore retried, not abandoned, if a later Docker
version rewords a message.
"""

from __future__ import annotations

import re
from typing import Any

from cloudless.core.reason_codes import ReasonCode
from cloudless.core.tasks.docker_snap import SNAP_FIX, SNAP_PROBLEM
from cloudless.core.tasks.image_name import registry_of
from cloudless.errors import ExecutorError, ExecutorUnavailable, ImageMissing, PermanentError, PortTaken, TemporaryError
from cloudless.ports import ImageLogin

COMMAND_EXIT_CODES = (126, 127)
"""The exit codes that Docker sets if a container's command is not executable (126) or not found (127)."""


class EngineApiError(TemporaryError):
    """The Docker engine returned an error response. `status` is the HTTP status code."""

    code = "engine-refused"

    def __init__(self, status: int, message: str) -> None:
        self.status = status
        super().__init__(message)


class EngineUnavailableError(ExecutorUnavailable):
    """The Docker engine is down, hung or disconnected and did not respond. The request may still take effect."""

    code = "engine-unanswered"


# Maps phrases in the engine's message to error types.
_START_ERRORS: tuple[tuple[tuple[str, ...], type[ExecutorError]], ...] = (
    (("port is already allocated", "address already in use", "ports are not available"), PortTaken),
    (("no such image",), TemporaryError),  # the image was removed just before the start; the retry pulls it again
)
_NETWORK_REMOVED = re.compile(
    r"network\b.*\b[0-9a-f]{64}\b.*(not found|does not exist)|no such network|network cloudless_\S+ not found",
    re.IGNORECASE,
)
"""Matches errors about a network that another agent removed as unused. The retry recreates the network."""
_OWNER_STOPPED = re.compile(
    r"non running container|container \S+ is not running|no such container|/proc/\d+/ns/\w+: no such file",
    re.IGNORECASE,
)
"""Matches errors about a container that exited just before a sidecar could join its namespaces."""
_ACCESS_DENIED = (
    "pull access denied",
    "access to the resource is denied",
    ": denied",
    "unauthorized",
    "authentication required",
    "no basic auth credentials",
    "unauthenticated",
    "access forbidden",
    "403 forbidden",
    "http 403 response",
    "token has expired",
)
"""Phrases that indicate missing or wrong credentials. Some registries also use them for images that do not exist.

A bare "Forbidden" is not listed, because that is how the engine reports a refusal by an HTTP proxy.
"""
_ACCESS_DENIED_STATUSES = (401, 403)
_RATE_LIMITED = ("toomanyrequests", "too many requests", "rate limit")
_PULL_ERRORS: tuple[tuple[tuple[str, ...], type[ExecutorError]], ...] = (
    (_RATE_LIMITED, TemporaryError),
    (
        (
            "manifest unknown",
            "unknown blob",  # The engine has cached the manifest of a deleted image.
            ": not found",
            "not found: ",
            "does not exist",
            "no matching manifest",
            "invalid reference format",
            "invalid repository name",
        ),
        ImageMissing,
    ),
)


def classify_start_error(refused: EngineApiError, exit_code: int, command: str, *, snap: bool = False) -> ExecutorError:
    """Return the cloudless exception for a failure to create or start a container.

    `exit_code` is the exit code that the engine set for the container, or 0 if it set none. `snap` means that the
    engine is installed as a snap package.
    """
    if snap and "bind source path does not exist" in refused.message:
        return PermanentError(f"{SNAP_PROBLEM} ({refused.message})", hint=SNAP_FIX)
    if 'could not select device driver "nvidia"' in refused.message:
        # The engine searches for NVIDIA's hook only when it starts.
        return TemporaryError(refused.message, hint="install the NVIDIA Container Toolkit, then restart Docker")
    error_type = _find_error_type(_START_ERRORS, refused.message)
    if error_type is not None:
        return error_type(refused.message)
    if _NETWORK_REMOVED.search(refused.message) or _OWNER_STOPPED.search(refused.message):
        return ExecutorUnavailable(refused.message)
    if exit_code in COMMAND_EXIT_CODES:
        problem = "not executable" if exit_code == 126 else "command not found"
        return PermanentError(
            f"{problem}: {command or 'the default entrypoint or command of the image'}", hint=refused.message
        )
    # If the request itself is invalid, a retry cannot succeed.
    return PermanentError(refused.message) if 400 <= refused.status < 500 else TemporaryError(refused.message)


def classify_pull_error(image: str, message: str, login: ImageLogin | None = None, status: int = 0) -> ExecutorError:
    """Return the cloudless exception for a failed image pull.

    The error is ImageMissing if the image does not exist or access is denied, and TemporaryError if the registry is
    unavailable. `login` holds the credentials of the pull, or None if the cluster has no login for the registry.
    `status` is the HTTP status of the engine's response, or 0 if the pull failed after it had started. The status is
    needed because the containerd image store passes on the registry's own wording.
    """
    is_denied = status in _ACCESS_DENIED_STATUSES or _contains_any(_ACCESS_DENIED, message)
    error_type = _find_error_type(_PULL_ERRORS, message) or (ImageMissing if is_denied else TemporaryError)
    if error_type is ImageMissing:
        if not is_denied and "@" in image and not _contains_any(("no match", "invalid"), message):
            return ImageMissing(
                f"the registry does not have the digest of image {image}: {message}",
                hint="push that version again, or deploy another one, for example with `compose up --pull always`",
            ).with_reason(ReasonCode.DIGEST_MISSING)
        if not is_denied:
            return ImageMissing(f"cannot pull image {image}: {message}", hint="check the image name")
        # Put the fix first, because listings truncate long messages.
        if login is None:
            command = f"cloudless registry login {registry_of(image)}"
            return ImageMissing(
                f"image {image} does not exist or requires authentication (to log in, run `{command}`): {message}"
            )
        account = f"docker-credential-{login.helper}" if login.helper else f"user {login.username}"
        hint = "" if login.helper else f"; to update the credentials, run `{login.command}`"
        if "does not exist" in message.lower():  # Docker Hub reports a misspelled name this way
            return ImageMissing(
                f"image {image} does not exist, or {account} is not allowed to pull it{hint} (Docker error: {message})"
            )
        return ImageMissing(
            f"registry {login.registry} rejected the credentials of {account}{hint} (error while pulling image "
            f"{image}: {message})"
        )
    if login is None and _contains_any(_RATE_LIMITED, message):
        return TemporaryError(
            f"the registry limits anonymous pulls (to log in, run `cloudless registry login {registry_of(image)}`; "
            f"`docker login` does not apply to the servers), so image {image} cannot be pulled at the moment: {message}"
        )
    return error_type(f"cannot pull image {image} at the moment: {message}")


def _find_error_type(
    table: tuple[tuple[tuple[str, ...], type[ExecutorError]], ...], message: str
) -> type[ExecutorError] | None:
    return next((error for phrases, error in table if _contains_any(phrases, message)), None)


def _contains_any(phrases: tuple[str, ...], message: str) -> bool:
    return any(phrase in message.lower() for phrase in phrases)


def translate_error(error: BaseException, host: str) -> BaseException:
    """Convert a Docker or HTTP library exception into a cloudless error. Other exceptions are returned unchanged."""
    if isinstance(error, ImportError):
        return EngineUnavailableError(f"cannot load the Docker client library: {error}")
    import docker.errors
    import requests.exceptions
    import urllib3.exceptions

    chain: list[Any] = [error]
    while chain[-1].__cause__ is not None and len(chain) < 8:
        chain.append(chain[-1].__cause__)
    for cause in chain:
        if isinstance(cause, docker.errors.APIError):
            return EngineApiError(cause.status_code or 500, str(cause.explanation or cause))
    if any(isinstance(cause, requests.exceptions.Timeout | urllib3.exceptions.TimeoutError) for cause in chain):
        return EngineUnavailableError(f"the Docker engine at {host} is not responding")
    unreachable = (requests.exceptions.RequestException, urllib3.exceptions.HTTPError, OSError)
    if any(isinstance(cause, unreachable) for cause in chain):
        return EngineUnavailableError(
            f"the Docker engine at {host} cannot be reached: {_root_cause_message(chain[-1])}"
        )
    if isinstance(error, docker.errors.DockerException):
        return EngineApiError(500, str(error))
    return error


def _root_cause_message(error: BaseException) -> str:
    """Return the message of the innermost exception in an exception chain. This removes the wrappers that docker,
    requests and urllib3 add.
    """
    depth = 0
    while depth < 8 and (inner := error.__context__ or next((a for a in error.args if isinstance(a, Exception)), None)):
        error, depth = inner, depth + 1
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return str(error) or type(error).__name__
