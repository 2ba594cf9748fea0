"""Look up the registry logins that nodes use to pull images.

A login is stored once and used by every node that runs a task with an image from that registry. It applies either to
one namespace or to all namespaces, and a namespace's own login takes precedence. If neither exists, a node uses its
local `docker login` credentials.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from cloudless.core.keys import Kind
from cloudless.core.model import ExecutorKind, RegistryLogin
from cloudless.core.model.storage.standby_download import StandbyDownload
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.state.preview_catalog import get_project
from cloudless.core.tasks.image_name import find_registry, registry_of
from cloudless.core.text.field_reader import quote
from cloudless.errors import FieldViolation, InvalidSpec

LOGINS_MAX = 1_000
PASSWORD_BYTES_MAX = 16 * 1024


@dataclass(frozen=True, slots=True)
class StoredLogin:
    """A registry login together with the store revision of its record."""

    record: RegistryLogin
    mod_revision: int


def parse_registry(text: str) -> str:
    """Validate a registry name that a user entered, and return its canonical form. Raises InvalidSpec if `text` is not
    a registry.
    """
    if registry := find_registry(text):
        return registry
    requirement = "must be a registry host as used in image names, such as ghcr.io, docker.io or registry.local:5000"
    raise InvalidSpec([FieldViolation("registry", f"{requirement}, not {quote(text)}" if text else requirement)])


def find_login(view: View, namespace: str, registry: str) -> StoredLogin | None:
    """Return the registry login that is stored in the given namespace, ignoring inherited logins.

    An empty `namespace` selects the login that applies to all namespaces.
    """
    stored = view.entries_of(RegistryLogin).get((namespace, registry))
    return StoredLogin(stored.record, stored.mod_revision) if stored is not None else None


def find_effective_login(view: View, namespace: str, image: str) -> StoredLogin | None:
    """Return the login that nodes use to pull `image` for a workload in `namespace`."""
    if not view.entries_of(RegistryLogin):
        return None
    registry = registry_of(image)
    logins = (find_login(view, scope, registry) for scope in (namespace, get_project(view, namespace), ""))
    return next(filter(None, logins), None)


def has_new_login(view: View, task: Task) -> bool:
    """Return whether a task's registry credentials were updated after the task was created.

    The result is False if the task has ever started.
    """
    if task.observed is None or task.observed.started_at_ms or not view.entries_of(RegistryLogin):
        return False
    login = find_effective_login(view, task.desired.namespace, task.desired.spec.image)
    return login is not None and login.mod_revision > task.desired_create_revision


def list_logins(view: View, namespace: str = "") -> Iterator[StoredLogin]:
    """Yield the registry logins that apply to a namespace, sorted by registry and namespace.

    If `namespace` is empty, yield all logins.
    """
    for login_namespace, registry in sorted(view.entries_of(RegistryLogin), key=lambda ref: (ref[1], ref[0])):
        if (not namespace or login_namespace in ("", namespace)) and (
            login := find_login(view, login_namespace, registry)
        ):
            yield login


def find_logins_of_node(
    view: View, node_id: str, downloads: Iterable[StandbyDownload] = ()
) -> dict[tuple[str, str], StoredLogin]:
    """Return the registry logins that a node's tasks and standbys need, keyed by namespace and registry."""
    logins: dict[tuple[str, str], StoredLogin] = {}
    if not view.entries_of(RegistryLogin):
        return logins
    for task_id in sorted(view.tasks_on(node_id)):
        task = view.tasks[task_id]
        namespace, spec = task.desired.namespace, task.desired.spec
        own_image = spec.image if spec.executor is ExecutorKind.DOCKER else ""
        for image in (own_image, task.desired.prefetch.image if task.desired.prefetch else ""):
            if image and not task.ended and (login := find_effective_login(view, namespace, image)):
                logins[namespace, registry_of(image)] = login
    for download in downloads:
        if download.image and (login := find_effective_login(view, download.namespace, download.image)):
            logins[download.namespace, registry_of(download.image)] = login
    return logins


def with_reencrypted_password(login: RegistryLogin, sealed: bytes, sealed_with: str) -> RegistryLogin:
    """Return a copy of `login` that contains the re-encrypted password."""
    return replace(login, password=replace(login.password, sealed=sealed, sealed_with=sealed_with))


def encryption_label(login: RegistryLogin) -> str:
    """Return the string that binds an encrypted password to one registry login, so that the ciphertext is not valid for
    another login.
    """
    return Kind.REGISTRY_LOGIN.declaration.build_label(login.namespace, login.registry, number=login.password.number)
