"""List the names of objects, for shell completion and for suggestions after a misspelled name.

All reads are stale reads, so they also work without a quorum. The operations for each kind of object are imported on
first use, because completion runs on every press of the TAB key.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Literal

from cloudless.client.transport.sync_client import Client
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_STALE, ReadOptions

SEARCHED_NAMESPACES_MAX = 20
_STALE = ReadOptions(consistency=CONSISTENCY_STALE)


def list_object_names(client: Client, kind: str, namespace: str) -> list[str]:
    """Return the sorted names of all objects of one kind, such as `workload`.

    If `namespace` is empty, workloads and volumes outside `default` are listed as `namespace/name`.
    """
    return sorted(set(_LISTS[kind](client, namespace)))


def find_other_namespaces(client: Client, kind: str, selected: str, name: str) -> list[str]:
    """Return the readable namespaces that contain an object, or an empty list if namespace `selected` contains it."""
    from cloudless.client.identity.allowed_namespaces import list_bound_namespaces

    bound = list_bound_namespaces(client)
    others = sorted(set(bound or _list_namespaces(client, "")) - {selected})
    searched = [selected] if not bound or selected in bound else []
    searched += others[:SEARCHED_NAMESPACES_MAX]
    matches = [namespace for namespace in searched if name in _LISTS[kind](client, namespace)]
    return [] if selected in matches else matches


def _qualify(namespace: str, name: str, selected: str) -> str:
    return name if namespace == (selected or "default") else f"{namespace}/{name}"


def _list_workloads(client: Client, namespace: str) -> Iterable[str]:
    from cloudless.client.operations.workloads.queries import list_workloads

    records = (workload.record for workload in list_workloads(client, namespace, read=_STALE))
    return (_qualify(record.namespace, record.name, namespace) for record in records)


def _list_tokens(client: Client, namespace: str) -> Iterable[str]:
    from cloudless.client.transport.rpc_catalog import LIST_TOKENS
    from cloudless.rpc.v1.identity_pb2 import ListTokensRequest

    return (token.id for token in client.call(LIST_TOKENS, ListTokensRequest(read=_STALE)).tokens)


def _list_tasks(client: Client, namespace: str) -> Iterable[str]:
    from cloudless.client.operations.tasks.queries import list_tasks

    return (task.desired.id for task in list_tasks(client, namespace, read=_STALE))


def _list_nodes(client: Client, namespace: str) -> Iterable[str]:
    from cloudless.client.operations.nodes import list_nodes

    return (node.id for node in list_nodes(client, read=_STALE))


def _list_coordinators(client: Client, namespace: str) -> Iterable[str]:
    from cloudless.client.operations.cluster.members import list_members

    return (member.name for member in list_members(client).members if member.name)


def _list_namespaces(client: Client, namespace: str) -> Iterable[str]:
    from cloudless.client.operations.namespaces import list_namespaces

    return (listed.settings.name for listed in list_namespaces(client, read=_STALE))


def _list_volumes(client: Client, namespace: str) -> Iterable[str]:
    from cloudless.client.operations.volumes.volume_lookup import list_volumes

    for volume in list_volumes(client, namespace, read=_STALE):
        yield _qualify(volume.namespace, volume.name, namespace)
        if volume.path:
            yield _qualify(volume.namespace, volume.path, namespace)


def _list_backups(client: Client, namespace: str) -> Iterable[str]:
    # The operations in `backups.state` load the cryptography library, which is too slow for completion.
    from cloudless.client.transport.rpc_catalog import LIST_BACKUPS
    from cloudless.rpc.v1.backup_pb2 import ListBackupsRequest

    return (backup.name for backup in client.call(LIST_BACKUPS, ListBackupsRequest()).backups)


def _list_secrets(client: Client, namespace: str) -> Iterable[str]:
    from cloudless.client.operations.secrets import list_secrets

    return (secret.name for secret in list_secrets(client, namespace or "default", read=_STALE))


def _list_destinations(client: Client, namespace: str) -> Iterable[str]:
    from cloudless.client.operations.monitoring.notifications import list_destinations

    return (destination.name for destination in list_destinations(client, read=_STALE))


def _list_configs(client: Client, namespace: str) -> Iterable[str]:
    from cloudless.client.operations.secrets import list_configs

    return (config.name for config in list_configs(client, namespace or "default", read=_STALE))


def _list_artifacts(kind: Literal["image", "folder"], client: Client, namespace: str) -> Iterable[str]:
    from cloudless.client.operations.artifacts.stored_artifacts import list_artifacts

    return (artifact.name for artifact in list_artifacts(client, kind, namespace or "default", read=_STALE))


def _list_certificates(client: Client, namespace: str) -> Iterable[str]:
    from cloudless.client.operations.network.certificates import list_certificates

    return (certificate.name for certificate in list_certificates(client, namespace or "default", read=_STALE))


def _list_registries(client: Client, namespace: str) -> Iterable[str]:
    from cloudless.client.operations.registries import list_registry_logins

    return (login.registry for login in list_registry_logins(client, namespace, read=_STALE))


_LISTS: dict[str, Callable[[Client, str], Iterable[str]]] = {
    "workload": _list_workloads,
    "node": _list_nodes,
    "task": _list_tasks,
    "coordinator": _list_coordinators,
    "namespace": _list_namespaces,
    "volume": _list_volumes,
    "token": _list_tokens,
    "backup": _list_backups,
    "secret": _list_secrets,
    "destination": _list_destinations,
    "config": _list_configs,
    "image": partial(_list_artifacts, "image"),
    "folder": partial(_list_artifacts, "folder"),
    "certificate": _list_certificates,
    "registry": _list_registries,
}
