"""Detect the secrets and configs that a Compose deployment would overwrite. This runs before anything is stored."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.project_resources import Values, list_stored
from cloudless.client.progress import report, warn
from cloudless.client.transport.rpc_catalog import COMPARE_SECRET, GET_CONFIG
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.safeguards.facts import ReplacedSecret
from cloudless.core.keys import Kind
from cloudless.errors import Conflict, Denied
from cloudless.rpc.v1.secret_pb2 import CompareSecretRequest, GetConfigRequest


@dataclass(frozen=True, slots=True, kw_only=True)
class Replacement:
    """A stored value that differs from the project's value, or that cannot be compared with it.

    `foreign_users` lists the workloads that use the value and do not belong to the project.
    """

    kind: Kind
    name: str
    version: int
    updated_by: str
    foreign_users: tuple[str, ...]
    is_certain: bool


def check_values(client: Client, prepared: PreparedProject, values: Values) -> tuple[Values, list[ReplacedSecret]]:
    """Return the secrets and configs that `up` would store, and the secrets that it would replace.

    A checkout often contains development values. Raises Conflict if a workload outside the project uses a value that
    would be replaced.
    """
    values = _drop_kept_secrets(client, prepared, values)
    replacements = list(_find_replacements(client, prepared.cluster, values))
    secrets = [
        ReplacedSecret(entry.name, entry.version, entry.updated_by)
        for entry in replacements
        if entry.kind is Kind.SECRET and entry.is_certain
    ]
    return _drop_foreign(prepared.namespace, values, replacements), secrets


def _drop_kept_secrets(client: Client, prepared: PreparedProject, values: Values) -> Values:
    if prepared.options.update_secrets is not False:
        return values
    kept = [
        (entry.kind, entry.name)
        for entry in _find_replacements(client, prepared.cluster, values)
        if entry.kind is Kind.SECRET
    ]
    if kept:
        report(f"note: keeping the cluster's value of secret {', '.join(name for _, name in kept)}")
    return {key: value for key, value in values.items() if key not in kept}


def _drop_foreign(namespace: str, values: Values, replacements: list[Replacement]) -> Values:
    storable = dict(values)
    for replacement in (replacement for replacement in replacements if replacement.foreign_users):
        subject, users = f"{replacement.kind.value} {replacement.name}", ", ".join(replacement.foreign_users)
        remedy = (
            f"to change the value for all services, run `cloudless {replacement.kind.value} set {replacement.name} "
            f"-n {namespace} -f FILE`"
        )
        if replacement.is_certain:
            raise Conflict(
                f"{subject} cannot be replaced because services outside this project use it: {users}",
                hint=f"rename the {replacement.kind.value} in the Compose file, or set `external: true` to use "
                f"the existing value in the cluster; {remedy}",
            )
        warn(
            f"skipped updating {subject}: services outside this project use it ({users}), and cloudless "
            f"cannot check whether the value has changed; {remedy}"
        )
        del storable[replacement.kind, replacement.name]
    return storable


def _find_replacements(client: Client, cluster: ClusterFacts, values: Values) -> Iterator[Replacement]:
    foreign = {workload.record.name for workload in cluster.deployed.foreign}
    for kind in dict.fromkeys(kind for kind, _ in values):
        for stored in list_stored(client, cluster.namespace, kind):
            users = tuple(user.workload for user in stored.used_by if user.workload in foreign)
            if (kind, stored.name) not in values or not (users or kind is Kind.SECRET):
                continue
            is_equal = compare_value(client, cluster.namespace, kind, stored.name, values[kind, stored.name])
            if not is_equal:
                yield Replacement(
                    kind=kind,
                    name=stored.name,
                    version=stored.version,
                    updated_by=stored.updated_by,
                    foreign_users=users,
                    is_certain=is_equal is not None,
                )


def compare_value(client: Client, namespace: str, kind: Kind, name: str, value: bytes) -> bool | None:
    """Return whether a secret or config in the cluster has the given value.

    Return None if the user is not allowed to compare secrets.
    """
    if kind is Kind.CONFIG:
        return client.call(GET_CONFIG, GetConfigRequest(namespace=namespace, name=name)).value == value
    try:
        return client.call(COMPARE_SECRET, CompareSecretRequest(namespace=namespace, name=name, value=value)).equal
    except Denied:
        return None
