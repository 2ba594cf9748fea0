"""Every kind of record that is stored in etcd.

Key parsing, encoding, indexing, watches, key rotation, restores and cache invalidation all derive from this table. A
record is encoded in the field of `StoredRecord` whose protobuf message has the name of the record's class.
"""

from __future__ import annotations

from enum import Enum

from cloudless.core import model
from cloudless.core.record_declaration import Declaration


class Kind(Enum):
    """A kind of record. The enum value is the name in its declaration."""

    _value_: str
    declaration: Declaration

    def __new__(cls, declaration: Declaration) -> Kind:
        kind = object.__new__(cls)
        kind._value_, kind.declaration = declaration.name, declaration
        return kind

    # Members compare by identity. Enum's own __hash__ is Python code and slows down every lookup.
    __hash__ = object.__hash__

    # The most frequent kinds come first, because keys are parsed in this order.
    TASK_OBSERVED = Declaration("task-observed", model.TaskObserved, "tasks/{task_id}/observed", affects_workloads=True)
    TASK_DESIRED = Declaration("task-desired", model.TaskDesired, "tasks/{id}/desired", affects_workloads=True)
    EVENT = Declaration("event", model.EventRecord, "events/{id}")
    # The prefix is not watched, because only etcd needs the requests.
    REQUEST = Declaration("request", model.RequestRecord, "/cloudless-requests/v1/{}")
    # The audit trail is not watched either, so it needs no memory. The key has the event's ID and its actor.
    AUDIT_ENTRY = Declaration("audit-entry", model.AuditEntry, "/cloudless-audit/v1/{}/{}", confidential=True)

    # Workloads
    WORKLOAD = Declaration(
        "workload", model.WorkloadRecord, "workloads/{namespace}/{name}/spec", affects_workloads=True
    )
    REVISION = Declaration("revision", model.RevisionRecord, "revisions/{namespace}/{workload}/{generation:d}")
    ROLLOUT = Declaration("rollout", model.RolloutRecord, "rollouts/{namespace}/{workload}")
    RUNS = Declaration("runs", model.RunHistory, "runs/{namespace}/{workload}", affects_workloads=True)
    NAMESPACE = Declaration("namespace", model.NamespaceRecord, "namespaces/{name}")
    PROJECT = Declaration("project", model.ComposeProjectRecord, "projects/{namespace}")
    PREVIEW = Declaration("preview", model.PreviewRecord, "previews/{namespace}")
    PREVIEW_SETTINGS = Declaration("preview-settings", model.PreviewSettings, "preview-settings/{project}")
    RELEASE = Declaration("release", model.ReleaseRecord, "releases/{namespace}/{number:d}", confidential=True)
    ARTIFACT = Declaration(
        "artifact",
        model.ArtifactRecord,
        "artifacts/{}/{}/{}",
        key_parts=lambda record: (record.namespace, record.kind.value, record.name.replace("/", "+")),
    )
    SECRET = Declaration(
        "secret",
        model.SecretRecord,
        "secrets/{namespace}/{name}",
        encrypted=("versions",),
        label="secret/{0}/{1}/{number}",
    )
    CONFIG = Declaration("config", model.ConfigRecord, "configs/{namespace}/{name}", confidential=True)
    REGISTRY_LOGIN = Declaration(
        "registry-login",
        model.RegistryLogin,
        "registry-logins/{namespace}/{registry}",
        encrypted=("password",),
        label="registry-login/{0}/{1}/{number}",
    )

    # Nodes and coordinators
    CLUSTER = Declaration("cluster", model.ClusterRecord, "cluster", affects_workloads=True)
    NODE_SPEC = Declaration("node-spec", model.NodeSpec, "nodes/{}/spec", affects_workloads=True)
    NODE_INFO = Declaration("node-info", model.NodeInfo, "nodes/{id}/info", affects_workloads=True, host_bound=True)
    NODE_STATUS = Declaration(
        "node-status", model.NodeStatus, "nodes/{}/status", affects_workloads=True, host_bound=True
    )
    SCHEDULER = Declaration("scheduler", model.SchedulerRecord, "scheduler/spec")
    COORDINATOR = Declaration("coordinator", model.CoordinatorRecord, "coordinators/{id}", leased=True)
    ELECTION = Declaration("election", model.LeaderRecord, "election/{}", leased=True)
    SUSPICION = Declaration("suspicion", model.Suspicion, "suspicions/{term:d}/{coordinator_id}", leased=True)
    AUTOPILOT = Declaration("autopilot", model.AutopilotRecord, "autopilot/spec")
    AUTOPILOT_STATUS = Declaration("autopilot-status", model.AutopilotStatus, "autopilot/status", host_bound=True)
    JOIN = Declaration("join", model.JoinRecord, "joins/{id}", host_bound=True)
    REPLACEMENT = Declaration("replacement", model.ReplacementRecord, "replacements/{id}", host_bound=True)

    # Identities
    AUTHORITY = Declaration(
        "authority",
        model.AuthorityRecord,
        "pki/authorities/{id}",
        encrypted=("sealed_key",),
        label="the key of authority {0} with pin {record.pin}",
    )
    IDENTITY = Declaration(
        "identity",
        model.IdentityRecord,
        "pki/identities/{}/{}",
        key_parts=lambda record: (record.kind_name, record.name),
    )
    KEY_ROTATION = Declaration("key-rotation", model.KeyRotationRecord, "pki/cluster-key")
    TOKEN = Declaration("token", model.TokenRecord, "tokens/{id}", confidential=True, host_bound=True)
    CONSOLE_SESSION = Declaration("console-session", model.ConsoleSession, "console-sessions/{id}", confidential=True)
    OIDC_PROVIDER = Declaration("oidc-provider", model.OidcProvider, "oidc-provider", encrypted=("secret",))
    OIDC_ACCOUNT = Declaration("oidc-account", model.OidcAccount, "oidc-accounts/{id}", confidential=True)

    # Network
    CLAIMS = Declaration("claims", model.ClaimsMark, "network/claims")
    NETWORK = Declaration("network", model.NetworkRecord, "network/spec")
    PUBLISHED_CONSOLE = Declaration("published-console", model.PublishedConsole, "network/console")
    SERVICE_ADDRESS = Declaration("service-address", model.ServiceAddress, "network/addresses/{namespace}/{name}")
    MAINTENANCE = Declaration("maintenance", model.MaintenanceRecord, "network/maintenance/{namespace}")
    SLOWDOWNS = Declaration(
        "slowdowns",
        model.SlowdownRecord,
        "network/slowdowns/{namespace}/{workload}",
        confidential=True,
        host_bound=True,
    )
    DNS_ZONE = Declaration("dns-zone", model.DnsZone, "network/dns-zones/{name}", encrypted=("secret",))
    DNS_ZONE_STATUS = Declaration(
        "dns-zone-status", model.DnsZoneStatus, "network/dns-status/{name}", confidential=True, host_bound=True
    )
    ISSUED_CERTIFICATE = Declaration(
        "issued-certificate", model.IssuedCertificate, "certificates/issued/{host}", encrypted=("key", "next_key")
    )
    OWN_CERTIFICATE = Declaration(
        "own-certificate", model.OwnCertificate, "certificates/own/{namespace}/{name}", encrypted=("key",)
    )
    CERTIFICATE_ISSUER = Declaration(
        "certificate-issuer", model.CertificateIssuer, "certificates/issuers/{id}", encrypted=("key",)
    )

    # Volumes and backups
    VOLUME = Declaration("volume", model.VolumeRecord, "volumes/{namespace}/{name}")
    VOLUME_STANDBY = Declaration(
        "volume-standby", model.VolumeStandby, "volume-standbys/{namespace}/{name}", confidential=True, host_bound=True
    )
    RECOVERY_KEY = Declaration(
        "recovery-key", model.RecoveryKeyRecord, "volume-backups/recovery-key", encrypted=("secret", "earlier_secrets")
    )
    BACKUP_TARGET = Declaration(
        "backup-target", model.BackupTargetRecord, "volume-backups/targets/{name}", encrypted=("secret",)
    )
    BACKUP_POLICY = Declaration(
        "backup-policy", model.BackupPolicy, "volume-backups/policies/{namespace}/{volume}", confidential=True
    )
    BACKUP_REPOSITORY = Declaration(
        "backup-repository", model.BackupRepository, "volume-backups/repositories/{namespace}/{id}", confidential=True
    )
    BACKUP_SETTINGS = Declaration("backup-settings", model.BackupSettings, "backups/settings")
    BACKUP_STATUS = Declaration("backup-status", model.BackupStatus, "backups/status", host_bound=True)
    STATE_BACKUP = Declaration(
        "state-backup", model.StateBackupStatus, "backups/targets/{target}", confidential=True, host_bound=True
    )

    # Notifications
    NOTIFICATION_DESTINATION = Declaration(
        "notification-destination",
        model.NotificationDestination,
        "notifications/destinations/{name}",
        encrypted=("sealed_url",),
    )
    NOTIFICATION_STATUS = Declaration(
        "notification-status", model.NotificationStatus, "notifications/status/{}", confidential=True
    )
    SILENCES = Declaration("silences", model.SilenceList, "notifications/silences", confidential=True)


ENCRYPTED_KINDS = tuple(kind for kind in Kind if kind.declaration.encrypted)
