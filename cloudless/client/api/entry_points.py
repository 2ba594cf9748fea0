"""`connect` and `connect_async`, which read the same environment variables as the CLI."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence

from cloudless.client.api.async_bridge import deliver_in_loop
from cloudless.client.api.async_classes import AsyncCluster
from cloudless.client.api.cluster import Cluster
from cloudless.client.api.session import Session
from cloudless.client.connection import DEFAULT_TIMEOUT_S, ConnectionSettings
from cloudless.client.environment import CREDENTIAL_VARIABLE
from cloudless.client.progress import ProgressEvent
from cloudless.core.cluster.seeds.seeds import parse_seeds
from cloudless.errors import FieldViolation, InvalidSpec


def connect(
    *,
    context: str | None = None,
    credential: str | None = None,
    coordinators: str | Sequence[str] | None = None,
    namespace: str | None = None,
    timeout: float = DEFAULT_TIMEOUT_S,
    on_progress: Callable[[ProgressEvent], None] | None = None,
) -> Cluster:
    """Connect to a cluster. Without arguments, this selects the same cluster and identity as the `cloudless` command.

    With a context, the function loads your credentials, but does not check that the cluster is reachable. With a CI
    credential, the function requests a certificate from the cluster.

    Args:
        context: The name of a saved context. Default: `CLOUDLESS_CONTEXT`, or the current context.
        credential: The value of a CI credential, to use instead of a context. Default: `CLOUDLESS_CREDENTIAL`, unless
            you pass `context`.
        coordinators: The coordinator addresses, as `HOST:PORT`. Default: `CLOUDLESS_COORDINATORS`, or the addresses in
            the context.
        namespace: The default namespace. Default: `CLOUDLESS_NAMESPACE`, or the namespace of the context.
        timeout: The time limit for each request in seconds, including its retries.
        on_progress: A function that receives warnings and progress events. Default: the events are discarded.

    Raises:
        NotFound: The context does not exist.
        BadCredentials: The stored credentials or the CI credential cannot be used.
        Unauthenticated: The CI credential was revoked or has expired.
        Unavailable: No coordinator responded to the request for a certificate.
        InvalidSpec: An address or the timeout is invalid.
    """
    settings = _build_settings(context, credential, coordinators, namespace, timeout)
    return Cluster(Session(settings, lambda: on_progress)).__enter__()


def connect_async(
    *,
    context: str | None = None,
    credential: str | None = None,
    coordinators: str | Sequence[str] | None = None,
    namespace: str | None = None,
    timeout: float = DEFAULT_TIMEOUT_S,
    on_progress: Callable[[ProgressEvent], None] | None = None,
) -> AsyncCluster:
    """Connect to a cluster from asyncio code. The arguments are the same as for `connect`.

    The credentials are loaded when you enter the `async with` block or await the first call. `on_progress` is called in
    the event loop.
    """
    settings = _build_settings(context, credential, coordinators, namespace, timeout)
    return AsyncCluster(Cluster(Session(settings, lambda: deliver_in_loop(on_progress) if on_progress else None)))


def _build_settings(
    context: str | None,
    credential: str | None,
    coordinators: str | Sequence[str] | None,
    namespace: str | None,
    timeout_s: float,
) -> ConnectionSettings:
    if not timeout_s > 0:
        raise InvalidSpec([FieldViolation("timeout", f"must be a positive number of seconds, not {timeout_s}")])
    if context and credential is not None:
        raise InvalidSpec([FieldViolation("credential", "cannot be combined with the argument `context`")])
    is_argument = credential is not None
    if not context and credential is None:
        context, credential = os.environ.get("CLOUDLESS_CONTEXT"), os.environ.get(CREDENTIAL_VARIABLE)
    settings = ConnectionSettings(
        context=context or "",
        ci_credential=credential,
        ci_credential_is_argument=is_argument,
        namespace=namespace or os.environ.get("CLOUDLESS_NAMESPACE", ""),
        timeout_s=timeout_s,
    )
    source = "coordinators" if coordinators else "CLOUDLESS_COORDINATORS"
    addresses = coordinators or ",".join(os.environ.get(source, "").split())
    try:
        seeds = parse_seeds(addresses if isinstance(addresses, str) else ",".join(addresses)) if addresses else ()
    except ValueError as error:
        raise InvalidSpec([FieldViolation(source, str(error))]) from error
    if seeds:
        settings.coordinators, settings.coordinators_given = tuple(str(seed) for seed in seeds), True
    return settings
