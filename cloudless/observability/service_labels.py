"""The names of a coordinator's gRPC services, which are used as metric labels.

`scripts/proto` generates this module from the options in `protos/`. Do not edit it.
"""

# ruff: noqa: E501, I001, RUF100
# fmt: off

COORDINATOR_SERVICES = (
    "AgentService",
    "ArtifactService",
    "BackupService",
    "CertificateService",
    "ClusterService",
    "ComposeService",
    "ConfigService",
    "ConsoleAddressService",
    "EditService",
    "EventService",
    "IdentityService",
    "ImageService",
    "MaintenanceService",
    "NameService",
    "NetworkService",
    "NodeService",
    "NodeStorageService",
    "NotificationService",
    "PeerService",
    "PreviewService",
    "ProjectProtectionService",
    "ProjectService",
    "RecoveryService",
    "RegistryService",
    "ReleaseService",
    "RepositoryStepService",
    "RequestLogService",
    "RunService",
    "SecretService",
    "SignInService",
    "SlowRouteService",
    "TaskService",
    "UsageService",
    "VolumeBackupService",
    "VolumeProtectionService",
    "VolumeRestoreService",
    "VolumeService",
    "VolumeUndoService",
    "WhatIfService",
    "WorkloadService",
)
