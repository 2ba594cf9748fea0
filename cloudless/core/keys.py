"""Build and parse etcd keys from the declarations in `record_kinds`.

The constants and functions are typed shorthands. A kind needs none, because its declaration can build its keys.
"""

from __future__ import annotations

import functools
from typing import NamedTuple

from cloudless.core.record_declaration import PREFIX as PREFIX
from cloudless.core.record_kinds import Kind as Kind


class Key(NamedTuple):
    """A parsed key, which consists of the record kind and the variable components in order."""

    kind: Kind
    parts: tuple[str, ...]


@functools.lru_cache(maxsize=4_096)  # every subscriber to a change parses the same key
def parse(key: str) -> Key | None:
    """Return None for an unknown key, which was written either by a newer version or manually."""
    for kind in Kind:
        if key.startswith(kind.declaration.prefix) and (parts := kind.declaration.parse_key(key)) is not None:
            return Key(kind, parts)
    return None


# The keys of the records that exist only once.
CLUSTER = Kind.CLUSTER.declaration.build_key()
AUTOPILOT = Kind.AUTOPILOT.declaration.build_key()
AUTOPILOT_STATUS = Kind.AUTOPILOT_STATUS.declaration.build_key()
SILENCES = Kind.SILENCES.declaration.build_key()
SCHEDULER = Kind.SCHEDULER.declaration.build_key()
CLAIMS = Kind.CLAIMS.declaration.build_key()
NETWORK = Kind.NETWORK.declaration.build_key()
PUBLISHED_CONSOLE = Kind.PUBLISHED_CONSOLE.declaration.build_key()
RECOVERY_KEY = Kind.RECOVERY_KEY.declaration.build_key()
KEY_ROTATION = Kind.KEY_ROTATION.declaration.build_key()
OIDC_PROVIDER = Kind.OIDC_PROVIDER.declaration.build_key()

# Key prefixes.
COORDINATORS = Kind.COORDINATOR.declaration.prefix
ELECTION = Kind.ELECTION.declaration.prefix
SUSPICIONS = Kind.SUSPICION.declaration.prefix
NODES = Kind.NODE_SPEC.declaration.prefix
WORKLOADS = Kind.WORKLOAD.declaration.prefix
VOLUMES = Kind.VOLUME.declaration.prefix
VOLUME_STANDBYS = Kind.VOLUME_STANDBY.declaration.prefix
ARTIFACTS = Kind.ARTIFACT.declaration.prefix
EVENTS = Kind.EVENT.declaration.prefix
AUTHORITIES = Kind.AUTHORITY.declaration.prefix
CONSOLE_SESSIONS = Kind.CONSOLE_SESSION.declaration.prefix
REQUESTS = Kind.REQUEST.declaration.prefix


def coordinator(coordinator_id: str) -> str:
    return Kind.COORDINATOR.declaration.build_key(coordinator_id)


def election(lease_id: int) -> str:
    """Return the etcd key of a candidate in the leader election.

    The key is named after the lease that created it, because a coordinator never campaigns again with a lost lease.
    """
    return Kind.ELECTION.declaration.build_key(f"{lease_id:016x}")


def suspicion(term: int, coordinator_id: str) -> str:
    return Kind.SUSPICION.declaration.build_key(term, coordinator_id)


def node_spec(node_id: str) -> str:
    return Kind.NODE_SPEC.declaration.build_key(node_id)


def node_info(node_id: str) -> str:
    return Kind.NODE_INFO.declaration.build_key(node_id)


def node_status(node_id: str) -> str:
    return Kind.NODE_STATUS.declaration.build_key(node_id)


def namespace(name: str) -> str:
    return Kind.NAMESPACE.declaration.build_key(name)


def slowdowns(namespace: str, workload: str) -> str:
    return Kind.SLOWDOWNS.declaration.build_key(namespace, workload)


def maintenance(namespace: str) -> str:
    return Kind.MAINTENANCE.declaration.build_key(namespace)


def dns_zone(name: str) -> str:
    return Kind.DNS_ZONE.declaration.build_key(name)


def dns_zone_status(name: str) -> str:
    return Kind.DNS_ZONE_STATUS.declaration.build_key(name)


def notification_destination(name: str) -> str:
    return Kind.NOTIFICATION_DESTINATION.declaration.build_key(name)


def notification_status(name: str) -> str:
    return Kind.NOTIFICATION_STATUS.declaration.build_key(name)


def workload(namespace: str, name: str) -> str:
    return Kind.WORKLOAD.declaration.build_key(namespace, name)


def revision(namespace: str, name: str, generation: int) -> str:
    return Kind.REVISION.declaration.build_key(namespace, name, generation)


def rollout(namespace: str, name: str) -> str:
    return Kind.ROLLOUT.declaration.build_key(namespace, name)


def runs(namespace: str, name: str) -> str:
    return Kind.RUNS.declaration.build_key(namespace, name)


def project(namespace: str) -> str:
    return Kind.PROJECT.declaration.build_key(namespace)


def preview(namespace: str) -> str:
    return Kind.PREVIEW.declaration.build_key(namespace)


def preview_settings(project: str) -> str:
    return Kind.PREVIEW_SETTINGS.declaration.build_key(project)


def release(namespace: str, number: int) -> str:
    return Kind.RELEASE.declaration.build_key(namespace, number)


def volume(namespace: str, name: str) -> str:
    return Kind.VOLUME.declaration.build_key(namespace, name)


def volume_standby(namespace: str, name: str) -> str:
    return Kind.VOLUME_STANDBY.declaration.build_key(namespace, name)


def backup_target(name: str) -> str:
    return Kind.BACKUP_TARGET.declaration.build_key(name)


def backup_policy(namespace: str, volume_name: str) -> str:
    return Kind.BACKUP_POLICY.declaration.build_key(namespace, volume_name)


def backup_repository(namespace: str, repository_id: str) -> str:
    return Kind.BACKUP_REPOSITORY.declaration.build_key(namespace, repository_id)


def artifact(namespace: str, kind: str, name: str) -> str:
    """Return the etcd key of an artifact (a pushed image or folder).

    `kind` is `image` or `folder`. An image name can contain `/` but never `+`, so `/` is stored as `+`.
    """
    return Kind.ARTIFACT.declaration.build_key(namespace, kind, name.replace("/", "+"))


def service_address(namespace: str, name: str) -> str:
    return Kind.SERVICE_ADDRESS.declaration.build_key(namespace, name)


def task_desired(task_id: str) -> str:
    return Kind.TASK_DESIRED.declaration.build_key(task_id)


def task_observed(task_id: str) -> str:
    return Kind.TASK_OBSERVED.declaration.build_key(task_id)


def secret(namespace: str, name: str) -> str:
    return Kind.SECRET.declaration.build_key(namespace, name)


def config(namespace: str, name: str) -> str:
    return Kind.CONFIG.declaration.build_key(namespace, name)


def registry_login(namespace: str, registry: str) -> str:
    """Return the etcd key of the credentials for a container registry. An empty `namespace` selects the login that
    applies to all namespaces.
    """
    return Kind.REGISTRY_LOGIN.declaration.build_key(namespace, registry)


def issued_certificate(host: str) -> str:
    return Kind.ISSUED_CERTIFICATE.declaration.build_key(host)


def own_certificate(namespace: str, name: str) -> str:
    return Kind.OWN_CERTIFICATE.declaration.build_key(namespace, name)


def certificate_issuer(issuer_id: str) -> str:
    return Kind.CERTIFICATE_ISSUER.declaration.build_key(issuer_id)


def event(event_id: str) -> str:
    return Kind.EVENT.declaration.build_key(event_id)


def authority(authority_id: str) -> str:
    return Kind.AUTHORITY.declaration.build_key(authority_id)


def identity(kind: str, name: str) -> str:
    """Return the key of an identity record.

    `kind` is `coordinator`, `agent` or `person`. The same name can be used for all three kinds.
    """
    return Kind.IDENTITY.declaration.build_key(kind, name)


def token(token_id: str) -> str:
    return Kind.TOKEN.declaration.build_key(token_id)


def console_session(session_id: str) -> str:
    return Kind.CONSOLE_SESSION.declaration.build_key(session_id)


def oidc_account(account_id: str) -> str:
    return Kind.OIDC_ACCOUNT.declaration.build_key(account_id)


def join(coordinator_id: str) -> str:
    return Kind.JOIN.declaration.build_key(coordinator_id)


def replacement(coordinator_id: str) -> str:
    return Kind.REPLACEMENT.declaration.build_key(coordinator_id)


def request(request_id: str) -> str:
    return Kind.REQUEST.declaration.build_key(request_id)


def backup_settings() -> str:
    return Kind.BACKUP_SETTINGS.declaration.build_key()


def state_backup(target: str) -> str:
    return Kind.STATE_BACKUP.declaration.build_key(target)


def backup_status() -> str:
    return Kind.BACKUP_STATUS.declaration.build_key()
