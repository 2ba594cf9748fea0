"""Build and parse the etcd keys of the cluster.

All keys are stored under one prefix, which contains the major version of the storage format. Names are validated
against `NAME_PATTERN` before they are passed to this module, so a key component never contains `/`.
"""

from __future__ import annotations

import functools
import re
from enum import Enum
from typing import NamedTuple

PREFIX = "/cloudless/v1/"

NAME_PATTERN = re.compile(r"[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?")
"""Valid names of nodes, coordinators, namespaces and workloads.

A name is a DNS label that may also contain dots. It is at most 63 characters long.
"""

PLAIN_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
"""Valid names of claims, folders and networks."""
PLAIN_NAME_DESCRIPTION = (
    "a name of 1 to 63 lowercase letters, digits or '-' that starts and ends with a letter or digit"
)

SECRET_PATTERN = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,62}")
"""Valid names of secrets. The names are used as file names, and many look like environment variables."""

REQUEST_ID_PATTERN = re.compile(r"[A-Za-z0-9._-]{1,128}")


class Kind(Enum):
    """The type of record that is stored under a key.

    The enum value identifies the record type in logs, quarantine reports and watch filters.
    """

    CLUSTER = "cluster"
    COORDINATOR = "coordinator"
    ELECTION = "election"
    SUSPICION = "suspicion"
    NODE_SPEC = "node-spec"
    NODE_INFO = "node-info"
    NODE_STATUS = "node-status"
    WORKLOAD = "workload"
    TASK_DESIRED = "task-desired"
    TASK_OBSERVED = "task-observed"
    EVENT = "event"
    AUTOPILOT = "autopilot"
    AUTOPILOT_STATUS = "autopilot-status"
    SCHEDULER = "scheduler"
    JOIN = "join"
    REPLACEMENT = "replacement"
    REQUEST = "request"
    BACKUP_SETTINGS = "backup-settings"
    BACKUP_STATUS = "backup-status"
    STATE_BACKUP = "state-backup"
    AUTHORITY = "authority"
    IDENTITY = "identity"
    TOKEN = "token"
    CONSOLE_SESSION = "console-session"
    OIDC_PROVIDER = "oidc-provider"
    OIDC_ACCOUNT = "oidc-account"
    KEY_ROTATION = "key-rotation"
    REVISION = "revision"
    ROLLOUT = "rollout"
    RUNS = "runs"
    NAMESPACE = "namespace"
    NOTIFICATION_DESTINATION = "notification-destination"
    NOTIFICATION_STATUS = "notification-status"
    SILENCES = "silences"
    SECRET = "secret"
    CONFIG = "config"
    REGISTRY_LOGIN = "registry-login"
    ISSUED_CERTIFICATE = "issued-certificate"
    OWN_CERTIFICATE = "own-certificate"
    CERTIFICATE_ISSUER = "certificate-issuer"
    VOLUME = "volume"
    VOLUME_STANDBY = "volume-standby"
    RECOVERY_KEY = "recovery-key"
    BACKUP_TARGET = "backup-target"
    BACKUP_POLICY = "backup-policy"
    BACKUP_REPOSITORY = "backup-repository"
    ARTIFACT = "artifact"
    CLAIMS = "claims"
    NETWORK = "network"
    PUBLISHED_CONSOLE = "published-console"
    SERVICE_ADDRESS = "service-address"
    PROJECT = "project"
    RELEASE = "release"

    # Members compare by identity. Enum's own __hash__ is Python code and slows down every lookup.
    __hash__ = object.__hash__


SIGN_IN_KINDS = (Kind.CONSOLE_SESSION, Kind.OIDC_PROVIDER, Kind.OIDC_ACCOUNT)
NOTIFICATION_KINDS = (Kind.NOTIFICATION_DESTINATION, Kind.NOTIFICATION_STATUS, Kind.SILENCES)
CERTIFICATE_KINDS = (Kind.CERTIFICATE_ISSUER, Kind.ISSUED_CERTIFICATE, Kind.OWN_CERTIFICATE)
BACKUP_SECRET_KINDS = (Kind.RECOVERY_KEY, Kind.BACKUP_TARGET)
VOLUME_BACKUP_KINDS = (*BACKUP_SECRET_KINDS, Kind.BACKUP_POLICY, Kind.BACKUP_REPOSITORY)
CONFIDENTIAL_KINDS = frozenset(
    {Kind.AUTHORITY, Kind.TOKEN, Kind.SECRET, Kind.CONFIG, Kind.REGISTRY_LOGIN, Kind.RELEASE, *CERTIFICATE_KINDS}
    | set(NOTIFICATION_KINDS)
    | set(SIGN_IN_KINDS)
    | set(VOLUME_BACKUP_KINDS)
    | {Kind.STATE_BACKUP, Kind.VOLUME_STANDBY}
)
"""The record kinds that watches never deliver.

These records contain encrypted values, hashes, entire files or entire projects, and are read through dedicated RPCs.
"""


class Key(NamedTuple):
    """A parsed key, which consists of the record kind and the variable components in order."""

    kind: Kind
    parts: tuple[str, ...]


CLUSTER = PREFIX + "cluster"
AUTOPILOT = PREFIX + "autopilot/spec"
AUTOPILOT_STATUS = PREFIX + "autopilot/status"
SILENCES = PREFIX + "notifications/silences"
SCHEDULER = PREFIX + "scheduler/spec"
CLAIMS = PREFIX + "network/claims"
NETWORK = PREFIX + "network/spec"
PUBLISHED_CONSOLE = PREFIX + "network/console"
SERVICE_ADDRESSES = PREFIX + "network/addresses/"
JOINS = PREFIX + "joins/"
REPLACEMENTS = PREFIX + "replacements/"
COORDINATORS = PREFIX + "coordinators/"
ELECTION = PREFIX + "election/"
SUSPICIONS = PREFIX + "suspicions/"
NODES = PREFIX + "nodes/"
NAMESPACES = PREFIX + "namespaces/"
NOTIFICATION_DESTINATIONS = PREFIX + "notifications/destinations/"
WORKLOADS = PREFIX + "workloads/"
REVISIONS = PREFIX + "revisions/"
ROLLOUTS = PREFIX + "rollouts/"
RUNS = PREFIX + "runs/"
PROJECTS = PREFIX + "projects/"
RELEASES = PREFIX + "releases/"
VOLUMES = PREFIX + "volumes/"
VOLUME_STANDBYS = PREFIX + "volume-standbys/"
VOLUME_BACKUPS = PREFIX + "volume-backups/"
RECOVERY_KEY = VOLUME_BACKUPS + "recovery-key"
ARTIFACTS = PREFIX + "artifacts/"
TASKS = PREFIX + "tasks/"
EVENTS = PREFIX + "events/"
SECRETS = PREFIX + "secrets/"
CONFIGS = PREFIX + "configs/"
REGISTRY_LOGINS = PREFIX + "registry-logins/"
CERTIFICATES = PREFIX + "certificates/"
AUTHORITIES = PREFIX + "pki/authorities/"
IDENTITIES = PREFIX + "pki/identities/"
KEY_ROTATION = PREFIX + "pki/cluster-key"
TOKENS = PREFIX + "tokens/"
CONSOLE_SESSIONS = PREFIX + "console-sessions/"
OIDC_PROVIDER = PREFIX + "oidc-provider"
REQUESTS = "/cloudless-requests/v1/"
"""The key prefix of request records.

It is outside the watched prefix, because requests are needed only in etcd and not in every coordinator's memory.
"""


def coordinator(coordinator_id: str) -> str:
    return COORDINATORS + coordinator_id


def election(lease_id: int) -> str:
    """Return the etcd key of a candidate in the leader election.

    There is one key per lease, because a coordinator never campaigns again with a lost lease.
    """
    return f"{ELECTION}{lease_id:016x}"


def suspicion(term: int, coordinator_id: str) -> str:
    return f"{SUSPICIONS}{term}/{coordinator_id}"


def node_spec(node_id: str) -> str:
    return f"{NODES}{node_id}/spec"


def node_info(node_id: str) -> str:
    return f"{NODES}{node_id}/info"


def node_status(node_id: str) -> str:
    return f"{NODES}{node_id}/status"


def namespace(name: str) -> str:
    return NAMESPACES + name


def notification_destination(name: str) -> str:
    return NOTIFICATION_DESTINATIONS + name


def notification_status(name: str) -> str:
    return f"{PREFIX}notifications/status/{name}"


def workload(namespace: str, name: str) -> str:
    return f"{WORKLOADS}{namespace}/{name}/spec"


def revision(namespace: str, name: str, generation: int) -> str:
    """Return the etcd key of a workload revision.

    A revision is identified by the workload and the template generation.
    """
    return f"{REVISIONS}{namespace}/{name}/{generation}"


def rollout(namespace: str, name: str) -> str:
    """Return the key of a workload's rollout record."""
    return f"{ROLLOUTS}{namespace}/{name}"


def runs(namespace: str, name: str) -> str:
    """Return the key of a workload's run history."""
    return f"{RUNS}{namespace}/{name}"


def project(namespace: str) -> str:
    """Return the etcd key of the Compose project in a namespace."""
    return PROJECTS + namespace


def release(namespace: str, number: int) -> str:
    return f"{RELEASES}{namespace}/{number}"


def volume(namespace: str, name: str) -> str:
    return f"{VOLUMES}{namespace}/{name}"


def volume_standby(namespace: str, name: str) -> str:
    return f"{VOLUME_STANDBYS}{namespace}/{name}"


def backup_target(name: str) -> str:
    return f"{VOLUME_BACKUPS}targets/{name}"


def backup_policy(namespace: str, volume_name: str) -> str:
    """Return the etcd key of a backup policy. An empty component selects all namespaces or all volumes."""
    return f"{VOLUME_BACKUPS}policies/{namespace}/{volume_name}"


def backup_repository(namespace: str, repository_id: str) -> str:
    return f"{VOLUME_BACKUPS}repositories/{namespace}/{repository_id}"


def artifact(namespace: str, kind: str, name: str) -> str:
    """Return the etcd key of an artifact (a pushed image or folder).

    `kind` is `image` or `folder`. An image name can contain `/` but never `+`, so `/` is stored as `+`.
    """
    return f"{ARTIFACTS}{namespace}/{kind}/{name.replace('/', '+')}"


def service_address(namespace: str, name: str) -> str:
    """Return the etcd key under which a workload's service address is stored."""
    return f"{SERVICE_ADDRESSES}{namespace}/{name}"


def task_desired(task_id: str) -> str:
    return f"{TASKS}{task_id}/desired"


def task_observed(task_id: str) -> str:
    return f"{TASKS}{task_id}/observed"


def secret(namespace: str, name: str) -> str:
    return f"{SECRETS}{namespace}/{name}"


def config(namespace: str, name: str) -> str:
    return f"{CONFIGS}{namespace}/{name}"


def registry_login(namespace: str, registry: str) -> str:
    """Return the etcd key of the credentials for a container registry. An empty `namespace` selects the login that
    applies to all namespaces.
    """
    return f"{REGISTRY_LOGINS}{namespace}/{registry}"


def issued_certificate(host: str) -> str:
    return f"{CERTIFICATES}issued/{host}"


def own_certificate(namespace: str, name: str) -> str:
    return f"{CERTIFICATES}own/{namespace}/{name}"


def certificate_issuer(issuer_id: str) -> str:
    return f"{CERTIFICATES}issuers/{issuer_id}"


def event(event_id: str) -> str:
    return EVENTS + event_id


def authority(authority_id: str) -> str:
    return AUTHORITIES + authority_id


def identity(kind: str, name: str) -> str:
    """Return the key of an identity record.

    `kind` is `coordinator`, `agent` or `person`. The same name can be used for all three kinds.
    """
    return f"{IDENTITIES}{kind}/{name}"


def token(token_id: str) -> str:
    return TOKENS + token_id


def console_session(session_id: str) -> str:
    return CONSOLE_SESSIONS + session_id


def oidc_account(account_id: str) -> str:
    return f"{PREFIX}oidc-accounts/{account_id}"


def join(coordinator_id: str) -> str:
    return JOINS + coordinator_id


def replacement(coordinator_id: str) -> str:
    """Return the etcd key that stores an operator's request to replace a failed coordinator."""
    return REPLACEMENTS + coordinator_id


def request(request_id: str) -> str:
    return REQUESTS + request_id


def backup_settings() -> str:
    return PREFIX + "backups/settings"


def state_backup(target: str) -> str:
    return f"{PREFIX}backups/targets/{target}"


def backup_status() -> str:
    return PREFIX + "backups/status"


_SUFFIXED: dict[tuple[str, str], Kind] = {
    ("nodes", "spec"): Kind.NODE_SPEC,
    ("nodes", "info"): Kind.NODE_INFO,
    ("nodes", "status"): Kind.NODE_STATUS,
    ("tasks", "desired"): Kind.TASK_DESIRED,
    ("tasks", "observed"): Kind.TASK_OBSERVED,
}
_SINGLE: dict[str, Kind] = {
    "coordinators": Kind.COORDINATOR,
    "election": Kind.ELECTION,
    "events": Kind.EVENT,
    "tokens": Kind.TOKEN,
    "console-sessions": Kind.CONSOLE_SESSION,
    "oidc-accounts": Kind.OIDC_ACCOUNT,
    "joins": Kind.JOIN,
    "namespaces": Kind.NAMESPACE,
    "projects": Kind.PROJECT,
    "replacements": Kind.REPLACEMENT,
}


@functools.lru_cache(maxsize=4_096)  # every subscriber to a change parses the same key
def parse(key: str) -> Key | None:
    """Split an etcd key into the record type and the remaining path components.

    Return None for an unknown key, which was written either by a newer version or manually.
    """
    if key.startswith(REQUESTS):
        name = key[len(REQUESTS) :]
        return None if "/" in name else Key(Kind.REQUEST, (name,))
    if not key.startswith(PREFIX):
        return None
    match key[len(PREFIX) :].split("/"):  # the most frequent keys, tasks and events, are matched first
        case [head, name, tail] if (head, tail) in _SUFFIXED:
            return Key(_SUFFIXED[head, tail], (name,))
        case [head, name] if head in _SINGLE:
            return Key(_SINGLE[head], (name,))
        case ["cluster"]:
            return Key(Kind.CLUSTER, ())
        case ["backups", "settings"]:
            return Key(Kind.BACKUP_SETTINGS, ())
        case ["backups", "targets", name]:
            return Key(Kind.STATE_BACKUP, (name,))
        case ["backups", "status"]:
            return Key(Kind.BACKUP_STATUS, ())
        case ["autopilot", "spec"]:
            return Key(Kind.AUTOPILOT, ())
        case ["autopilot", "status"]:
            return Key(Kind.AUTOPILOT_STATUS, ())
        case ["scheduler", "spec"]:
            return Key(Kind.SCHEDULER, ())
        case ["network", "claims"]:
            return Key(Kind.CLAIMS, ())
        case ["network", "spec"]:
            return Key(Kind.NETWORK, ())
        case ["network", "console"]:
            return Key(Kind.PUBLISHED_CONSOLE, ())
        case ["network", "addresses", namespace, name]:
            return Key(Kind.SERVICE_ADDRESS, (namespace, name))
        case ["notifications", "destinations", name]:
            return Key(Kind.NOTIFICATION_DESTINATION, (name,))
        case ["notifications", "silences"]:
            return Key(Kind.SILENCES, ())
        case ["notifications", "status", name]:
            return Key(Kind.NOTIFICATION_STATUS, (name,))
        case ["suspicions", term, coordinator_id] if _is_number(term):
            return Key(Kind.SUSPICION, (term, coordinator_id))
        case ["workloads", namespace, name, "spec"]:
            return Key(Kind.WORKLOAD, (namespace, name))
        case ["revisions", namespace, name, generation] if _is_number(generation):
            return Key(Kind.REVISION, (namespace, name, generation))
        case ["rollouts", namespace, name]:
            return Key(Kind.ROLLOUT, (namespace, name))
        case ["runs", namespace, name]:
            return Key(Kind.RUNS, (namespace, name))
        case ["releases", namespace, number] if _is_number(number):
            return Key(Kind.RELEASE, (namespace, number))
        case ["secrets", namespace, name]:
            return Key(Kind.SECRET, (namespace, name))
        case ["configs", namespace, name]:
            return Key(Kind.CONFIG, (namespace, name))
        case ["registry-logins", namespace, registry]:
            return Key(Kind.REGISTRY_LOGIN, (namespace, registry))
        case ["volumes", namespace, name]:
            return Key(Kind.VOLUME, (namespace, name))
        case ["volume-standbys", namespace, name]:
            return Key(Kind.VOLUME_STANDBY, (namespace, name))
        case ["volume-backups", "recovery-key"]:
            return Key(Kind.RECOVERY_KEY, ())
        case ["volume-backups", "targets", name]:
            return Key(Kind.BACKUP_TARGET, (name,))
        case ["volume-backups", "policies", namespace, name]:
            return Key(Kind.BACKUP_POLICY, (namespace, name))
        case ["volume-backups", "repositories", namespace, repository_id]:
            return Key(Kind.BACKUP_REPOSITORY, (namespace, repository_id))
        case ["artifacts", namespace, kind, name]:
            return Key(Kind.ARTIFACT, (namespace, kind, name))
        case ["certificates", "issued", host]:
            return Key(Kind.ISSUED_CERTIFICATE, (host,))
        case ["certificates", "own", namespace, name]:
            return Key(Kind.OWN_CERTIFICATE, (namespace, name))
        case ["certificates", "issuers", issuer_id]:
            return Key(Kind.CERTIFICATE_ISSUER, (issuer_id,))
        case ["pki", "authorities", authority_id]:
            return Key(Kind.AUTHORITY, (authority_id,))
        case ["oidc-provider"]:
            return Key(Kind.OIDC_PROVIDER, ())
        case ["pki", "cluster-key"]:
            return Key(Kind.KEY_ROTATION, ())
        case ["pki", "identities", kind, name]:
            return Key(Kind.IDENTITY, (kind, name))
        case _:
            return None


def _is_number(part: str) -> bool:
    return part.isdecimal() and len(part) < 20
