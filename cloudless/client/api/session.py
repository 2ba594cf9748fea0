"""The state that all collections of one `Cluster` share: the client, the default namespace and the progress handler."""

from __future__ import annotations

import os
import threading
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TypeVar

from cloudless.client.api.connection_refresh import create_refreshing_client
from cloudless.client.api.stream import Stream
from cloudless.client.connection import ConnectionSettings
from cloudless.client.identity.namespace_source import NamespaceSource
from cloudless.client.operations.volumes.volume_paths import resolve_path
from cloudless.client.progress import ProgressHandler, reporting_to, select_public_events
from cloudless.client.transport.cancellation import Canceled, CancelScope, on_cancel
from cloudless.client.transport.grpc_startup import initialize_grpc
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.folder_names import split_path_argument
from cloudless.errors import FieldViolation, InvalidSpec, UserError

T = TypeVar("T")


class Session:
    """Runs operations for the public classes. All methods are thread-safe. The client is created on first use."""

    def __init__(self, settings: ConnectionSettings, create_handler: Callable[[], ProgressHandler | None]) -> None:
        """`create_handler` is called at the start of each operation, and returns the operation's progress handler."""
        self._settings = settings
        self._namespace_source = _detect_namespace_source(settings.namespace)
        self._create_handler = create_handler
        self._client: Client | None = None
        self._scopes: weakref.WeakSet[CancelScope] = weakref.WeakSet()
        self._closed = False
        self._lock = threading.RLock()  # reentrant, because a signal handler may call `close`
        self._connecting = threading.Lock()

    @contextmanager
    def operation(self) -> Iterator[Client]:
        """Run the `with` block as one cancelable operation whose progress goes to the session's handler."""
        with self._run_in(CancelScope()) as client:
            yield client

    def stream(self, open_items: Callable[[Client], Iterator[T]]) -> Stream[T]:
        """Call `open_items` immediately, and return a stream over the iterator that it returns."""
        scope = CancelScope()
        with self._run_in(scope) as client:
            return Stream(open_items(client), scope)

    def select_namespace(self, namespace: str | None) -> str:
        """Return `namespace` or else the session's namespace, which may be "". Call this inside an operation."""
        return self._settings.namespace if namespace is None else namespace

    def select_object_namespace(self, namespace: str | None) -> str:
        """Return the namespace for a single object. An empty `namespace` selects the session's namespace."""
        return namespace or self._settings.namespace or "default"

    def find_namespace_source(self, namespace: str | None) -> NamespaceSource:
        """Return where the result of `select_namespace` comes from."""
        return self._namespace_source if namespace is None else NamespaceSource.OPTION

    def split_name(self, name: str, namespace: str | None) -> tuple[str, str]:
        """Split `name` or `namespace/name` into a namespace and a name. Call this inside an operation."""
        prefix, slash, short_name = name.rpartition("/")
        if not slash:
            return self.select_object_namespace(namespace), name
        if namespace and namespace != prefix:
            problem = FieldViolation(
                name, f"the name is in namespace {prefix}, but the namespace argument is {namespace}"
            )
            raise InvalidSpec([problem], hint=f"omit the namespace argument, or use the name {short_name}")
        return prefix, short_name

    def resolve_volume(self, client: Client, name: str, namespace: str | None) -> tuple[str, str]:
        """Like `split_name`, but also accept the path of a relative bind mount, such as `./db` or `wiki/./db`."""
        if (argument := split_path_argument(name)) is None:
            return self.split_name(name, namespace)
        prefix, path = argument
        selected, _ = self.split_name(f"{prefix}/PATH" if prefix else "PATH", namespace)
        return selected, resolve_path(client, selected, path)

    def close(self) -> None:
        with self._lock:
            self._closed = True
            scopes, client = list(self._scopes), self._client
        for scope in scopes:
            scope.cancel()
        if client is not None:
            client.close()

    @contextmanager
    def _run_in(self, scope: CancelScope) -> Iterator[Client]:
        with self._lock:
            if self._closed:
                raise UserError("the cluster connection is closed", hint="call `cloudless.connect()` again")
            self._scopes.add(scope)
        try:
            handler = select_public_events(self._create_handler())
            with on_cancel(scope.cancel), scope.activate(), reporting_to(handler):
                yield self._connect()
        except (Canceled, ValueError) as error:  # gRPC raises ValueError if a call starts on a closed channel
            if not self._closed:
                raise
            raise UserError(
                "the cluster connection was closed during the operation",
                hint="changes that were already sent may have taken effect",
            ) from error

    def _connect(self) -> Client:
        with self._connecting:
            if self._client is None:
                initialize_grpc()
                self._client = create_refreshing_client(self._settings)
            return self._client


def _detect_namespace_source(namespace: str) -> NamespaceSource:
    """Return the source of a session's namespace. If none is selected yet, the context provides it later."""
    if not namespace:
        return NamespaceSource.CONTEXT
    from_variable = namespace == os.environ.get(NamespaceSource.VARIABLE.value)
    return NamespaceSource.VARIABLE if from_variable else NamespaceSource.OPTION


class SessionBound:
    """The base class of public classes that call the cluster. Each subclass gets a generated asyncio variant."""

    def __init__(self, session: Session) -> None:
        self._session = session
