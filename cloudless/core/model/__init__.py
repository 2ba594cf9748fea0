"""The data model of a cluster, as immutable dataclasses.

Each stored record has exactly one kind of writer. Users write the spec, the observing component writes the status and
info, and the leader writes the desired state. One object can therefore be split across several records. There is one
exception: during an automatic rollback, the leader restores an earlier template in the spec, as `rollout undo` does.
"""

from cloudless.core.model.certificate import (
    CertificateChain,
    CertificateIssuer,
    CertificateOrder,
    IssuedCertificate,
    OwnCertificate,
)
from cloudless.core.model.cluster import ClusterRecord, CoordinatorRecord, LeaderRecord, Suspicion
from cloudless.core.model.console.published_console import ConsoleNode, PublishedConsole
from cloudless.core.model.console.sign_in import ConsoleSession, OidcAccount, OidcProvider
from cloudless.core.model.container import HOST_GATEWAY, SIGNALS, ContainerSettings, Device, Dns, SidecarOf
from cloudless.core.model.event import EventRecord, Severity
from cloudless.core.model.idempotency_record import RequestRecord
from cloudless.core.model.identity import (
    AuthorityPhase,
    AuthorityPurpose,
    AuthorityRecord,
    IdentityRecord,
    KeyPhase,
    KeyRotationRecord,
    Role,
    TokenRecord,
)
from cloudless.core.model.membership import (
    AutopilotRecord,
    AutopilotStatus,
    AutopilotWait,
    JoinRecord,
    ReplacementRecord,
)
from cloudless.core.model.namespace import NamespaceRecord
from cloudless.core.model.node import (
    HOSTNAME_LABEL,
    NODE_LABEL,
    NodeInfo,
    NodePhase,
    NodeSpec,
    NodeStatus,
    Reachability,
)
from cloudless.core.model.node_condition import NodeCondition
from cloudless.core.model.notification import (
    NotificationDestination,
    NotificationStatus,
    NotifiedProblem,
    Silence,
    SilenceList,
)
from cloudless.core.model.placement import (
    WEIGHT_MAX,
    NodeOperator,
    NodeTerm,
    Placement,
    SpreadTopology,
    Topology,
    WorkloadTerm,
)
from cloudless.core.model.port import Port, PortProtocol
from cloudless.core.model.probe import Probe, ProbeKind
from cloudless.core.model.release import (
    AutoRollback,
    AutoRollbackState,
    ComposeProjectRecord,
    ProtectedService,
    ReleaseKind,
    ReleaseRecord,
    ReleaseStatus,
    ReleaseSummary,
    ServiceChange,
)
from cloudless.core.model.resources import Limits, Resources
from cloudless.core.model.revision import RevisionRecord, RolloutPhase, RolloutRecord
from cloudless.core.model.rollout import Rollout, RolloutStrategy
from cloudless.core.model.run import OverlapPolicy, PreDeployStep, Run, RunHistory, RunSchedule, RunState, RunTrigger
from cloudless.core.model.scheduler import COST_LABEL, NETWORK_PENALTY_LABEL, SchedulerRecord
from cloudless.core.model.secret import ConfigFile, ConfigRecord, RegistryLogin, SecretRecord, SecretUse, SecretVersion
from cloudless.core.model.security import CAPABILITIES, RLIMIT_NAMES, RLIMIT_UNLIMITED, Rlimit, SecurityContext
from cloudless.core.model.service import (
    ClaimsMark,
    NetworkAlias,
    NetworkNames,
    NetworkRecord,
    NodeNetwork,
    Route,
    RouteProtocol,
    RouteTls,
    ServiceAddress,
    ServicePort,
    ServiceSpec,
)
from cloudless.core.model.start_order import StartAfter, StartCondition
from cloudless.core.model.storage.artifact import ArtifactHolder, ArtifactKind, ArtifactRecord, ArtifactVersion
from cloudless.core.model.storage.backup import BackupSettings, BackupStatus, StateBackupStatus
from cloudless.core.model.storage.standby import (
    FailoverMode,
    RetiredStandby,
    SwitchKind,
    SwitchPhase,
    UndoSnapshot,
    VolumeFailover,
    VolumeFence,
    VolumeProtection,
    VolumeStandby,
    VolumeSwitch,
)
from cloudless.core.model.storage.volume import (
    HeldVolume,
    RestorePhase,
    RestoreSource,
    TrashedVolume,
    Volume,
    VolumeMove,
    VolumeRecord,
    VolumeRestore,
)
from cloudless.core.model.storage.volume_backup import (
    BackupAttempt,
    BackupOperation,
    BackupPolicy,
    BackupRepository,
    BackupTargetRecord,
    RecoveryKeyRecord,
    VolumeProfile,
    VolumeSnapshot,
)
from cloudless.core.model.taint import Taint, TaintEffect, Toleration, TolerationOperator
from cloudless.core.model.task import (
    Desired,
    Instance,
    PrefetchRequest,
    PrefetchStatus,
    TaskDesired,
    TaskObserved,
    TaskSpec,
    TaskState,
)
from cloudless.core.model.workload import (
    ExecutorKind,
    ImagePullPolicy,
    KillMode,
    Reconcile,
    RestartCondition,
    RestartPolicy,
    WorkloadMode,
    WorkloadRecord,
    WorkloadSpec,
)

Record = (
    ClusterRecord
    | CoordinatorRecord
    | LeaderRecord
    | Suspicion
    | AutopilotRecord
    | AutopilotStatus
    | SchedulerRecord
    | JoinRecord
    | ReplacementRecord
    | NodeSpec
    | NodeInfo
    | NodeStatus
    | WorkloadRecord
    | TaskDesired
    | TaskObserved
    | EventRecord
    | RequestRecord
    | BackupSettings
    | BackupStatus
    | StateBackupStatus
    | AuthorityRecord
    | TokenRecord
    | ConsoleSession
    | OidcProvider
    | OidcAccount
    | IdentityRecord
    | KeyRotationRecord
    | RevisionRecord
    | RolloutRecord
    | RunHistory
    | NamespaceRecord
    | NotificationDestination
    | NotificationStatus
    | SilenceList
    | SecretRecord
    | ConfigRecord
    | RegistryLogin
    | IssuedCertificate
    | OwnCertificate
    | CertificateIssuer
    | VolumeRecord
    | RecoveryKeyRecord
    | BackupTargetRecord
    | BackupPolicy
    | BackupRepository
    | VolumeStandby
    | ArtifactRecord
    | ClaimsMark
    | NetworkRecord
    | PublishedConsole
    | ServiceAddress
    | ComposeProjectRecord
    | ReleaseRecord
)
"""The union of all record types that can be stored in etcd."""

__all__ = [
    "CAPABILITIES",
    "COST_LABEL",
    "HOSTNAME_LABEL",
    "HOST_GATEWAY",
    "NETWORK_PENALTY_LABEL",
    "NODE_LABEL",
    "RLIMIT_NAMES",
    "RLIMIT_UNLIMITED",
    "SIGNALS",
    "WEIGHT_MAX",
    "ArtifactHolder",
    "ArtifactKind",
    "ArtifactRecord",
    "ArtifactVersion",
    "AuthorityPhase",
    "AuthorityPurpose",
    "AuthorityRecord",
    "AutoRollback",
    "AutoRollbackState",
    "AutopilotRecord",
    "AutopilotStatus",
    "AutopilotWait",
    "BackupAttempt",
    "BackupOperation",
    "BackupPolicy",
    "BackupRepository",
    "BackupSettings",
    "BackupStatus",
    "BackupTargetRecord",
    "CertificateChain",
    "CertificateIssuer",
    "CertificateOrder",
    "ClaimsMark",
    "ClusterRecord",
    "ComposeProjectRecord",
    "ConfigFile",
    "ConfigRecord",
    "ConsoleNode",
    "ConsoleSession",
    "ContainerSettings",
    "CoordinatorRecord",
    "Desired",
    "Device",
    "Dns",
    "EventRecord",
    "ExecutorKind",
    "FailoverMode",
    "HeldVolume",
    "IdentityRecord",
    "ImagePullPolicy",
    "Instance",
    "IssuedCertificate",
    "JoinRecord",
    "KeyPhase",
    "KeyRotationRecord",
    "KillMode",
    "LeaderRecord",
    "Limits",
    "NamespaceRecord",
    "NetworkAlias",
    "NetworkNames",
    "NetworkRecord",
    "NodeCondition",
    "NodeInfo",
    "NodeNetwork",
    "NodeOperator",
    "NodePhase",
    "NodeSpec",
    "NodeStatus",
    "NodeTerm",
    "NotificationDestination",
    "NotificationStatus",
    "NotifiedProblem",
    "OidcAccount",
    "OidcProvider",
    "OverlapPolicy",
    "OwnCertificate",
    "Placement",
    "Port",
    "PortProtocol",
    "PreDeployStep",
    "PrefetchRequest",
    "PrefetchStatus",
    "Probe",
    "ProbeKind",
    "ProtectedService",
    "PublishedConsole",
    "Reachability",
    "Reconcile",
    "Record",
    "RecoveryKeyRecord",
    "RegistryLogin",
    "ReleaseKind",
    "ReleaseRecord",
    "ReleaseStatus",
    "ReleaseSummary",
    "ReplacementRecord",
    "RequestRecord",
    "Resources",
    "RestartCondition",
    "RestartPolicy",
    "RestorePhase",
    "RestoreSource",
    "RetiredStandby",
    "RevisionRecord",
    "Rlimit",
    "Role",
    "Rollout",
    "RolloutPhase",
    "RolloutRecord",
    "RolloutStrategy",
    "Route",
    "RouteProtocol",
    "RouteTls",
    "Run",
    "RunHistory",
    "RunSchedule",
    "RunState",
    "RunTrigger",
    "SchedulerRecord",
    "SecretRecord",
    "SecretUse",
    "SecretVersion",
    "SecurityContext",
    "ServiceAddress",
    "ServiceChange",
    "ServicePort",
    "ServiceSpec",
    "Severity",
    "SidecarOf",
    "Silence",
    "SilenceList",
    "SpreadTopology",
    "StartAfter",
    "StartCondition",
    "StateBackupStatus",
    "Suspicion",
    "SwitchKind",
    "SwitchPhase",
    "Taint",
    "TaintEffect",
    "TaskDesired",
    "TaskObserved",
    "TaskSpec",
    "TaskState",
    "TokenRecord",
    "Toleration",
    "TolerationOperator",
    "Topology",
    "TrashedVolume",
    "UndoSnapshot",
    "Volume",
    "VolumeFailover",
    "VolumeFence",
    "VolumeMove",
    "VolumeProfile",
    "VolumeProtection",
    "VolumeRecord",
    "VolumeRestore",
    "VolumeSnapshot",
    "VolumeStandby",
    "VolumeSwitch",
    "WorkloadMode",
    "WorkloadRecord",
    "WorkloadSpec",
    "WorkloadTerm",
]
