"""All RPCs that users may call, with their message types and retry policies.

`scripts/proto` generates this module from the options in `protos/`. Do not edit it.
"""

# ruff: noqa: E501, I001, RUF100
# fmt: off

from __future__ import annotations

from typing import TYPE_CHECKING

from cloudless.client.transport.rpc_method import Method as Method

if TYPE_CHECKING:
    from cloudless.rpc.v1 import artifact_pb2
    from cloudless.rpc.v1 import backup_pb2
    from cloudless.rpc.v1 import certificate_pb2
    from cloudless.rpc.v1 import cluster_pb2
    from cloudless.rpc.v1 import compose_pb2
    from cloudless.rpc.v1 import console_address_pb2
    from cloudless.rpc.v1 import database_check_pb2
    from cloudless.rpc.v1 import edit_pb2
    from cloudless.rpc.v1 import event_pb2
    from cloudless.rpc.v1 import exec_pb2
    from cloudless.rpc.v1 import identity_pb2
    from cloudless.rpc.v1 import image_pb2
    from cloudless.rpc.v1 import maintenance_pb2
    from cloudless.rpc.v1 import names_pb2
    from cloudless.rpc.v1 import network_pb2
    from cloudless.rpc.v1 import node_pb2
    from cloudless.rpc.v1 import node_storage_pb2
    from cloudless.rpc.v1 import notification_pb2
    from cloudless.rpc.v1 import preview_pb2
    from cloudless.rpc.v1 import project_pb2
    from cloudless.rpc.v1 import project_protection_pb2
    from cloudless.rpc.v1 import recovery_pb2
    from cloudless.rpc.v1 import release_pb2
    from cloudless.rpc.v1 import request_log_pb2
    from cloudless.rpc.v1 import run_pb2
    from cloudless.rpc.v1 import secret_pb2
    from cloudless.rpc.v1 import sign_in_pb2
    from cloudless.rpc.v1 import slow_route_pb2
    from cloudless.rpc.v1 import usage_pb2
    from cloudless.rpc.v1 import volume_pb2
    from cloudless.rpc.v1 import volume_backup_pb2
    from cloudless.rpc.v1 import volume_protection_pb2
    from cloudless.rpc.v1 import volume_restore_pb2
    from cloudless.rpc.v1 import volume_undo_pb2
    from cloudless.rpc.v1 import what_if_pb2
    from cloudless.rpc.v1 import workload_pb2

PUSH_ARTIFACT: Method[artifact_pb2.PushArtifactRequest, artifact_pb2.PushArtifactResponse] = Method("ArtifactService/PushArtifact", "artifact")
STAGE_IMAGE: Method[artifact_pb2.PushArtifactRequest, artifact_pb2.PushArtifactResponse] = Method("ArtifactService/StageImage", "artifact")
FIND_IMAGE_LAYERS: Method[artifact_pb2.FindImageLayersRequest, artifact_pb2.FindImageLayersResponse] = Method("ArtifactService/FindImageLayers", "artifact", attempt_s=10.0)
LIST_ARTIFACTS: Method[artifact_pb2.ListArtifactsRequest, artifact_pb2.ListArtifactsResponse] = Method("ArtifactService/ListArtifacts", "artifact")
LIST_UNREFERENCED_IMAGES: Method[artifact_pb2.ListUnreferencedImagesRequest, artifact_pb2.ListArtifactsResponse] = Method("ArtifactService/ListUnreferencedImages", "artifact")
LIMIT_KEPT_RELEASES: Method[artifact_pb2.LimitKeptReleasesRequest, artifact_pb2.LimitKeptReleasesResponse] = Method("ArtifactService/LimitKeptReleases", "artifact")
DELETE_ARTIFACT: Method[artifact_pb2.DeleteArtifactRequest, artifact_pb2.DeleteArtifactResponse] = Method("ArtifactService/DeleteArtifact", "artifact")
INSPECT_ARTIFACT: Method[artifact_pb2.InspectArtifactRequest, artifact_pb2.ArtifactData] = Method("ArtifactService/InspectArtifact", "artifact")
SAVE_BACKUP: Method[backup_pb2.SaveBackupRequest, backup_pb2.SaveBackupResponse] = Method("BackupService/SaveBackup", "backup", repeatable=False)
STORE_BACKUP: Method[backup_pb2.StoreBackupRequest, backup_pb2.StoreBackupResponse] = Method("BackupService/StoreBackup", "backup", repeatable=False, attempt_s=900.0)
LIST_BACKUPS: Method[backup_pb2.ListBackupsRequest, backup_pb2.ListBackupsResponse] = Method("BackupService/ListBackups", "backup", attempt_s=10.0)
FETCH_BACKUP: Method[backup_pb2.FetchBackupRequest, backup_pb2.FetchBackupResponse] = Method("BackupService/FetchBackup", "backup")
PRUNE_BACKUPS: Method[backup_pb2.PruneBackupsRequest, backup_pb2.PruneBackupsResponse] = Method("BackupService/PruneBackups", "backup", attempt_s=60.0)
GET_BACKUP_SCHEDULE: Method[backup_pb2.GetBackupScheduleRequest, backup_pb2.GetBackupScheduleResponse] = Method("BackupService/GetBackupSchedule", "backup")
SET_BACKUP_SCHEDULE: Method[backup_pb2.SetBackupScheduleRequest, backup_pb2.SetBackupScheduleResponse] = Method("BackupService/SetBackupSchedule", "backup")
LIST_CERTIFICATES: Method[certificate_pb2.ListCertificatesRequest, certificate_pb2.ListCertificatesResponse] = Method("CertificateService/ListCertificates", "certificate")
SET_CERTIFICATE: Method[certificate_pb2.SetCertificateRequest, certificate_pb2.SetCertificateResponse] = Method("CertificateService/SetCertificate", "certificate")
DELETE_CERTIFICATE: Method[certificate_pb2.DeleteCertificateRequest, certificate_pb2.DeleteCertificateResponse] = Method("CertificateService/DeleteCertificate", "certificate")
RENEW_CERTIFICATE: Method[certificate_pb2.RenewCertificateRequest, certificate_pb2.RenewCertificateResponse] = Method("CertificateService/RenewCertificate", "certificate")
GET_CERTIFICATE_ROOT: Method[certificate_pb2.GetCertificateRootRequest, certificate_pb2.GetCertificateRootResponse] = Method("CertificateService/GetCertificateRoot", "certificate")
GET_STATUS: Method[cluster_pb2.GetStatusRequest, cluster_pb2.GetStatusResponse] = Method("ClusterService/GetStatus", "cluster")
LIST_MEMBERS: Method[cluster_pb2.ListMembersRequest, cluster_pb2.ListMembersResponse] = Method("ClusterService/ListMembers", "cluster", attempt_s=4.0)
GET_DIGEST: Method[cluster_pb2.GetDigestRequest, cluster_pb2.GetDigestResponse] = Method("ClusterService/GetDigest", "cluster")
GET_FORMATION: Method[cluster_pb2.GetFormationRequest, cluster_pb2.GetFormationResponse] = Method("ClusterService/GetFormation", "cluster")
REMOVE_MEMBER: Method[cluster_pb2.RemoveMemberRequest, cluster_pb2.RemoveMemberResponse] = Method("ClusterService/RemoveMember", "cluster", attempt_s=8.0)
UPDATE_MEMBER: Method[cluster_pb2.UpdateMemberRequest, cluster_pb2.UpdateMemberResponse] = Method("ClusterService/UpdateMember", "cluster", attempt_s=5.0)
LEAVE_CLUSTER: Method[cluster_pb2.LeaveClusterRequest, cluster_pb2.LeaveClusterResponse] = Method("ClusterService/LeaveCluster", "cluster", repeatable=False, attempt_s=10.0)
PROMOTE_MEMBER: Method[cluster_pb2.PromoteMemberRequest, cluster_pb2.PromoteMemberResponse] = Method("ClusterService/PromoteMember", "cluster", attempt_s=5.0)
REPLACE_MEMBER: Method[cluster_pb2.ReplaceMemberRequest, cluster_pb2.ReplaceMemberResponse] = Method("ClusterService/ReplaceMember", "cluster", attempt_s=5.0)
GET_AUTOPILOT: Method[cluster_pb2.GetAutopilotRequest, cluster_pb2.GetAutopilotResponse] = Method("ClusterService/GetAutopilot", "cluster", attempt_s=4.0)
SET_AUTOPILOT: Method[cluster_pb2.SetAutopilotRequest, cluster_pb2.SetAutopilotResponse] = Method("ClusterService/SetAutopilot", "cluster")
GET_SCHEDULER: Method[cluster_pb2.GetSchedulerRequest, cluster_pb2.GetSchedulerResponse] = Method("ClusterService/GetScheduler", "cluster")
SET_SCHEDULER: Method[cluster_pb2.SetSchedulerRequest, cluster_pb2.SetSchedulerResponse] = Method("ClusterService/SetScheduler", "cluster")
LIST_NAMESPACES: Method[cluster_pb2.ListNamespacesRequest, cluster_pb2.ListNamespacesResponse] = Method("ClusterService/ListNamespaces", "cluster")
SET_NAMESPACE: Method[cluster_pb2.SetNamespaceRequest, cluster_pb2.SetNamespaceResponse] = Method("ClusterService/SetNamespace", "cluster")
TRANSFER_LEADER: Method[cluster_pb2.TransferLeaderRequest, cluster_pb2.TransferLeaderResponse] = Method("ClusterService/TransferLeader", "cluster", repeatable=False)
FINISH_UPGRADE: Method[cluster_pb2.FinishUpgradeRequest, cluster_pb2.FinishUpgradeResponse] = Method("ClusterService/FinishUpgrade", "cluster", attempt_s=5.0)
FREE_PORTS: Method[cluster_pb2.FreePortsRequest, cluster_pb2.FreePortsResponse] = Method("ClusterService/FreePorts", "cluster", attempt_s=25.0)
PLAN_COMPOSE: Method[compose_pb2.PlanComposeRequest, compose_pb2.PlanComposeResponse] = Method("ComposeService/PlanCompose", "compose", attempt_s=20.0)
CHECK_DATABASES: Method[database_check_pb2.CheckDatabasesRequest, database_check_pb2.CheckDatabasesResponse] = Method("ComposeService/CheckDatabases", "compose", attempt_s=25.0)
PLAN_RESTORE_POINT: Method[compose_pb2.PlanRestorePointRequest, compose_pb2.PlanRestorePointResponse] = Method("ComposeService/PlanRestorePoint", "compose", attempt_s=25.0)
SEARCH_VOLUMES: Method[database_check_pb2.SearchVolumesRequest, database_check_pb2.SearchVolumesResponse] = Method("ComposeService/SearchVolumes", "compose", attempt_s=25.0)
START_DATA_UPGRADES: Method[database_check_pb2.StartDataUpgradesRequest, database_check_pb2.StartDataUpgradesResponse] = Method("ComposeService/StartDataUpgrades", "compose", attempt_s=25.0)
CONTINUE_DATA_UPGRADE: Method[database_check_pb2.ContinueDataUpgradeRequest, database_check_pb2.ContinueDataUpgradeResponse] = Method("ComposeService/ContinueDataUpgrade", "compose")
DEPLOY_COMPOSE: Method[compose_pb2.DeployComposeRequest, compose_pb2.DeployComposeResponse] = Method("ComposeService/DeployCompose", "compose", attempt_s=20.0)
GET_COMPOSE_SOURCE: Method[compose_pb2.GetComposeSourceRequest, compose_pb2.GetComposeSourceResponse] = Method("ComposeService/GetComposeSource", "compose")
REMOVE_COMPOSE: Method[compose_pb2.RemoveComposeRequest, compose_pb2.RemoveComposeResponse] = Method("ComposeService/RemoveCompose", "compose")
GET_CONSOLE_STATUS: Method[console_address_pb2.GetConsoleStatusRequest, console_address_pb2.GetConsoleStatusResponse] = Method("ConsoleAddressService/GetConsoleStatus", "console_address")
PUBLISH_CONSOLE: Method[console_address_pb2.PublishConsoleRequest, console_address_pb2.PublishConsoleResponse] = Method("ConsoleAddressService/PublishConsole", "console_address")
UNPUBLISH_CONSOLE: Method[console_address_pb2.UnpublishConsoleRequest, console_address_pb2.UnpublishConsoleResponse] = Method("ConsoleAddressService/UnpublishConsole", "console_address")
EDIT_WORKLOAD: Method[edit_pb2.EditWorkloadRequest, edit_pb2.EditWorkloadResponse] = Method("EditService/EditWorkload", "edit", attempt_s=20.0)
PLAN_ROLLOUT: Method[edit_pb2.PlanRolloutRequest, edit_pb2.PlanRolloutResponse] = Method("EditService/PlanRollout", "edit", attempt_s=20.0)
LIST_EVENTS: Method[event_pb2.ListEventsRequest, event_pb2.ListEventsResponse] = Method("EventService/ListEvents", "event")
LIST_AUDIT_EVENTS: Method[event_pb2.ListAuditEventsRequest, event_pb2.ListAuditEventsResponse] = Method("EventService/ListAuditEvents", "event", attempt_s=10.0)
WATCH: Method[event_pb2.WatchRequest, event_pb2.WatchResponse] = Method("EventService/Watch", "event")
GET_CA: Method[identity_pb2.GetCaRequest, identity_pb2.GetCaResponse] = Method("IdentityService/GetCa", "identity")
ENROL: Method[identity_pb2.EnrolRequest, identity_pb2.EnrolResponse] = Method("IdentityService/Enrol", "identity")
REENROL: Method[identity_pb2.ReenrolRequest, identity_pb2.ReenrolResponse] = Method("IdentityService/Reenrol", "identity")
RENEW: Method[identity_pb2.RenewRequest, identity_pb2.RenewResponse] = Method("IdentityService/Renew", "identity")
ISSUE_CI_CERTIFICATE: Method[identity_pb2.IssueCiCertificateRequest, identity_pb2.IssueCiCertificateResponse] = Method("IdentityService/IssueCiCertificate", "identity")
WHO_AM_I: Method[identity_pb2.WhoAmIRequest, identity_pb2.WhoAmIResponse] = Method("IdentityService/WhoAmI", "identity")
CREATE_TOKEN: Method[identity_pb2.CreateTokenRequest, identity_pb2.CreateTokenResponse] = Method("IdentityService/CreateToken", "identity")
LIST_TOKENS: Method[identity_pb2.ListTokensRequest, identity_pb2.ListTokensResponse] = Method("IdentityService/ListTokens", "identity")
REVOKE_TOKEN: Method[identity_pb2.RevokeTokenRequest, identity_pb2.RevokeTokenResponse] = Method("IdentityService/RevokeToken", "identity")
CREATE_CI_CREDENTIAL: Method[identity_pb2.CreateCiCredentialRequest, identity_pb2.CreateCiCredentialResponse] = Method("IdentityService/CreateCiCredential", "identity")
LIST_IDENTITIES: Method[identity_pb2.ListIdentitiesRequest, identity_pb2.ListIdentitiesResponse] = Method("IdentityService/ListIdentities", "identity")
REVOKE_IDENTITY: Method[identity_pb2.RevokeIdentityRequest, identity_pb2.RevokeIdentityResponse] = Method("IdentityService/RevokeIdentity", "identity")
ROTATE_CA: Method[identity_pb2.RotateCaRequest, identity_pb2.RotateCaResponse] = Method("IdentityService/RotateCa", "identity")
ROTATE_CLUSTER_KEY: Method[identity_pb2.RotateClusterKeyRequest, identity_pb2.RotateClusterKeyResponse] = Method("IdentityService/RotateClusterKey", "identity")
GET_CLUSTER_KEY: Method[identity_pb2.GetClusterKeyRequest, identity_pb2.GetClusterKeyResponse] = Method("IdentityService/GetClusterKey", "identity")
LIST_DEPLOYED_IMAGES: Method[image_pb2.ListDeployedImagesRequest, image_pb2.ListDeployedImagesResponse] = Method("ImageService/ListDeployedImages", "image", attempt_s=40.0)
UPDATE_IMAGE: Method[image_pb2.UpdateImageRequest, image_pb2.UpdateImageResponse] = Method("ImageService/UpdateImage", "image", attempt_s=40.0)
SET_IMAGE_NOTICES: Method[image_pb2.SetImageNoticesRequest, image_pb2.SetImageNoticesResponse] = Method("ImageService/SetImageNotices", "image")
INSPECT_COORDINATOR: Method[maintenance_pb2.InspectCoordinatorRequest, maintenance_pb2.InspectCoordinatorResponse] = Method("MaintenanceService/InspectCoordinator", "maintenance", attempt_s=4.0)
MAKE_ROOM: Method[maintenance_pb2.MakeRoomRequest, maintenance_pb2.MakeRoomResponse] = Method("MaintenanceService/MakeRoom", "maintenance", attempt_s=300.0)
LIST_ENDPOINTS: Method[names_pb2.ListEndpointsRequest, names_pb2.ListEndpointsResponse] = Method("NameService/ListEndpoints", "names")
WATCH_ENDPOINTS: Method[names_pb2.WatchEndpointsRequest, names_pb2.WatchEndpointsResponse] = Method("NameService/WatchEndpoints", "names")
GET_NETWORK: Method[network_pb2.GetNetworkRequest, network_pb2.GetNetworkResponse] = Method("NetworkService/GetNetwork", "network")
SET_NETWORK: Method[network_pb2.SetNetworkRequest, network_pb2.SetNetworkResponse] = Method("NetworkService/SetNetwork", "network")
LIST_ROUTES: Method[network_pb2.ListRoutesRequest, network_pb2.ListRoutesResponse] = Method("NetworkService/ListRoutes", "network", attempt_s=4.0)
EXPLAIN_ROUTE: Method[network_pb2.ExplainRouteRequest, network_pb2.ExplainRouteResponse] = Method("NetworkService/ExplainRoute", "network", attempt_s=10.0)
SET_MAINTENANCE: Method[network_pb2.SetMaintenanceRequest, network_pb2.MaintenanceResponse] = Method("NetworkService/SetMaintenance", "network")
GET_MAINTENANCE: Method[network_pb2.GetMaintenanceRequest, network_pb2.MaintenanceResponse] = Method("NetworkService/GetMaintenance", "network")
SET_DNS_ZONE: Method[network_pb2.SetDnsZoneRequest, network_pb2.DnsZoneResponse] = Method("NetworkService/SetDnsZone", "network", attempt_s=65.0)
ADOPT_DNS_NAME: Method[network_pb2.AdoptDnsNameRequest, network_pb2.DnsZoneResponse] = Method("NetworkService/AdoptDnsName", "network")
DELETE_DNS_ZONE: Method[network_pb2.DeleteDnsZoneRequest, network_pb2.DnsZoneResponse] = Method("NetworkService/DeleteDnsZone", "network")
LIST_DNS_ZONES: Method[network_pb2.ListDnsZonesRequest, network_pb2.ListDnsZonesResponse] = Method("NetworkService/ListDnsZones", "network")
LIST_NODES: Method[node_pb2.ListNodesRequest, node_pb2.ListNodesResponse] = Method("NodeService/ListNodes", "node")
GET_NODE: Method[node_pb2.GetNodeRequest, node_pb2.GetNodeResponse] = Method("NodeService/GetNode", "node")
UPDATE_NODE: Method[node_pb2.UpdateNodeRequest, node_pb2.UpdateNodeResponse] = Method("NodeService/UpdateNode", "node")
REMOVE_NODE: Method[node_pb2.RemoveNodeRequest, node_pb2.RemoveNodeResponse] = Method("NodeService/RemoveNode", "node")
RELOCATE_REPOSITORY: Method[node_storage_pb2.RelocateRepositoryRequest, node_storage_pb2.RelocateRepositoryResponse] = Method("NodeStorageService/RelocateRepository", "node_storage")
SET_DESTINATION: Method[notification_pb2.SetDestinationRequest, notification_pb2.SetDestinationResponse] = Method("NotificationService/SetDestination", "notification", attempt_s=20.0)
LIST_DESTINATIONS: Method[notification_pb2.ListDestinationsRequest, notification_pb2.ListDestinationsResponse] = Method("NotificationService/ListDestinations", "notification")
MATCH_DESTINATIONS: Method[notification_pb2.MatchDestinationsRequest, notification_pb2.MatchDestinationsResponse] = Method("NotificationService/MatchDestinations", "notification")
TEST_DESTINATION: Method[notification_pb2.TestDestinationRequest, notification_pb2.TestDestinationResponse] = Method("NotificationService/TestDestination", "notification", repeatable=False, attempt_s=40.0)
DELETE_DESTINATION: Method[notification_pb2.DeleteDestinationRequest, notification_pb2.DeleteDestinationResponse] = Method("NotificationService/DeleteDestination", "notification")
SILENCE_PROBLEM: Method[notification_pb2.SilenceProblemRequest, notification_pb2.SilenceProblemResponse] = Method("NotificationService/SilenceProblem", "notification")
UNSILENCE_PROBLEM: Method[notification_pb2.UnsilenceProblemRequest, notification_pb2.UnsilenceProblemResponse] = Method("NotificationService/UnsilenceProblem", "notification")
SET_PREVIEW_SETTINGS: Method[preview_pb2.SetPreviewSettingsRequest, preview_pb2.SetPreviewSettingsResponse] = Method("PreviewService/SetPreviewSettings", "preview")
PREPARE_PREVIEW: Method[preview_pb2.PreparePreviewRequest, preview_pb2.PreparePreviewResponse] = Method("PreviewService/PreparePreview", "preview", attempt_s=10.0)
DELETE_PREVIEW: Method[preview_pb2.DeletePreviewRequest, preview_pb2.DeletePreviewResponse] = Method("PreviewService/DeletePreview", "preview")
LIST_PREVIEWS: Method[preview_pb2.ListPreviewsRequest, preview_pb2.ListPreviewsResponse] = Method("PreviewService/ListPreviews", "preview")
START_SERVICE_COPY: Method[preview_pb2.StartServiceCopyRequest, preview_pb2.StartServiceCopyResponse] = Method("PreviewService/StartServiceCopy", "preview", attempt_s=15.0)
GET_SERVICE_COPY: Method[preview_pb2.GetServiceCopyRequest, preview_pb2.GetServiceCopyResponse] = Method("PreviewService/GetServiceCopy", "preview")
RENEW_SERVICE_COPY: Method[preview_pb2.ServiceCopyRequest, preview_pb2.ServiceCopyResponse] = Method("PreviewService/RenewServiceCopy", "preview")
DELETE_SERVICE_COPY: Method[preview_pb2.ServiceCopyRequest, preview_pb2.ServiceCopyResponse] = Method("PreviewService/DeleteServiceCopy", "preview")
LIST_PROJECTS: Method[project_pb2.ListProjectsRequest, project_pb2.ListProjectsResponse] = Method("ProjectService/ListProjects", "project", attempt_s=10.0)
PROTECT_PROJECT: Method[project_protection_pb2.ProtectProjectRequest, project_protection_pb2.ProtectProjectResponse] = Method("ProjectProtectionService/ProtectProject", "project_protection", attempt_s=10.0)
CHECK_PROTECTION: Method[project_protection_pb2.CheckProtectionRequest, project_protection_pb2.CheckProtectionResponse] = Method("ProjectProtectionService/CheckProtection", "project_protection", attempt_s=20.0)
COMPLETE_RECOVERY: Method[recovery_pb2.CompleteRecoveryRequest, recovery_pb2.CompleteRecoveryResponse] = Method("RecoveryService/CompleteRecovery", "recovery")
RESUME_AUTOMATION: Method[recovery_pb2.ResumeAutomationRequest, recovery_pb2.ResumeAutomationResponse] = Method("RecoveryService/ResumeAutomation", "recovery")
LIST_RELEASES: Method[release_pb2.ListReleasesRequest, release_pb2.ListReleasesResponse] = Method("ReleaseService/ListReleases", "release")
RESTORE_RELEASE: Method[release_pb2.RestoreReleaseRequest, release_pb2.RestoreReleaseResponse] = Method("ReleaseService/RestoreRelease", "release", attempt_s=10.0)
RESTORE_RELEASE_WITH_DATA: Method[release_pb2.RestoreReleaseRequest, release_pb2.RestoreReleaseResponse] = Method("ReleaseService/RestoreReleaseWithData", "release", attempt_s=25.0)
DELETE_RELEASES: Method[release_pb2.DeleteReleasesRequest, release_pb2.DeleteReleasesResponse] = Method("ReleaseService/DeleteReleases", "release")
LIST_REQUESTS: Method[request_log_pb2.ListRequestsRequest, request_log_pb2.ListRequestsResponse] = Method("RequestLogService/ListRequests", "request_log", attempt_s=30.0)
START_RUN: Method[run_pb2.StartRunRequest, run_pb2.StartRunResponse] = Method("RunService/StartRun", "run")
LIST_RUNS: Method[run_pb2.ListRunsRequest, run_pb2.ListRunsResponse] = Method("RunService/ListRuns", "run")
SET_SECRET: Method[secret_pb2.SetSecretRequest, secret_pb2.SetSecretResponse] = Method("SecretService/SetSecret", "secret", attempt_s=10.0)
LIST_SECRETS: Method[secret_pb2.ListSecretsRequest, secret_pb2.ListSecretsResponse] = Method("SecretService/ListSecrets", "secret")
DELETE_SECRET: Method[secret_pb2.DeleteSecretRequest, secret_pb2.DeleteSecretResponse] = Method("SecretService/DeleteSecret", "secret")
COMPARE_SECRET: Method[secret_pb2.CompareSecretRequest, secret_pb2.CompareSecretResponse] = Method("SecretService/CompareSecret", "secret")
SET_CONFIG: Method[secret_pb2.SetConfigRequest, secret_pb2.SetConfigResponse] = Method("ConfigService/SetConfig", "secret", attempt_s=10.0)
LIST_CONFIGS: Method[secret_pb2.ListConfigsRequest, secret_pb2.ListConfigsResponse] = Method("ConfigService/ListConfigs", "secret")
GET_CONFIG: Method[secret_pb2.GetConfigRequest, secret_pb2.GetConfigResponse] = Method("ConfigService/GetConfig", "secret")
DELETE_CONFIG: Method[secret_pb2.DeleteConfigRequest, secret_pb2.DeleteConfigResponse] = Method("ConfigService/DeleteConfig", "secret")
SET_REGISTRY_LOGIN: Method[secret_pb2.SetRegistryLoginRequest, secret_pb2.SetRegistryLoginResponse] = Method("RegistryService/SetRegistryLogin", "secret")
LIST_REGISTRY_LOGINS: Method[secret_pb2.ListRegistryLoginsRequest, secret_pb2.ListRegistryLoginsResponse] = Method("RegistryService/ListRegistryLogins", "secret")
DELETE_REGISTRY_LOGIN: Method[secret_pb2.DeleteRegistryLoginRequest, secret_pb2.DeleteRegistryLoginResponse] = Method("RegistryService/DeleteRegistryLogin", "secret")
CREATE_SIGN_IN_LINK: Method[sign_in_pb2.CreateSignInLinkRequest, sign_in_pb2.CreateSignInLinkResponse] = Method("SignInService/CreateSignInLink", "sign_in")
LIST_SESSIONS: Method[sign_in_pb2.ListSessionsRequest, sign_in_pb2.ListSessionsResponse] = Method("SignInService/ListSessions", "sign_in")
REVOKE_SESSION: Method[sign_in_pb2.RevokeSessionRequest, sign_in_pb2.RevokeSessionResponse] = Method("SignInService/RevokeSession", "sign_in")
GRANT_ROLE: Method[sign_in_pb2.GrantRoleRequest, sign_in_pb2.GrantRoleResponse] = Method("SignInService/GrantRole", "sign_in")
LIST_OIDC_ACCOUNTS: Method[sign_in_pb2.ListOidcAccountsRequest, sign_in_pb2.ListOidcAccountsResponse] = Method("SignInService/ListOidcAccounts", "sign_in")
DELETE_OIDC_ACCOUNT: Method[sign_in_pb2.DeleteOidcAccountRequest, sign_in_pb2.DeleteOidcAccountResponse] = Method("SignInService/DeleteOidcAccount", "sign_in")
GET_OIDC_PROVIDER: Method[sign_in_pb2.GetOidcProviderRequest, sign_in_pb2.GetOidcProviderResponse] = Method("SignInService/GetOidcProvider", "sign_in")
SET_OIDC_PROVIDER: Method[sign_in_pb2.SetOidcProviderRequest, sign_in_pb2.SetOidcProviderResponse] = Method("SignInService/SetOidcProvider", "sign_in", attempt_s=20.0)
DELETE_OIDC_PROVIDER: Method[sign_in_pb2.DeleteOidcProviderRequest, sign_in_pb2.DeleteOidcProviderResponse] = Method("SignInService/DeleteOidcProvider", "sign_in")
DIAGNOSE_SLOW_ROUTES: Method[slow_route_pb2.DiagnoseSlowRoutesRequest, slow_route_pb2.DiagnoseSlowRoutesResponse] = Method("SlowRouteService/DiagnoseSlowRoutes", "slow_route", attempt_s=30.0)
READ_NODE_USAGE: Method[usage_pb2.ReadNodeUsageRequest, usage_pb2.ReadNodeUsageResponse] = Method("UsageService/ReadNodeUsage", "usage", attempt_s=4.0)
READ_TASK_USAGE: Method[usage_pb2.ReadTaskUsageRequest, usage_pb2.ReadTaskUsageResponse] = Method("UsageService/ReadTaskUsage", "usage", attempt_s=4.0)
READ_NODE_HISTORY: Method[usage_pb2.ReadNodeHistoryRequest, usage_pb2.UsageHistoryResponse] = Method("UsageService/ReadNodeHistory", "usage", attempt_s=10.0)
READ_DISK_USAGE: Method[usage_pb2.ReadDiskUsageRequest, usage_pb2.ReadDiskUsageResponse] = Method("UsageService/ReadDiskUsage", "usage", attempt_s=150.0)
READ_WORKLOAD_HISTORY: Method[usage_pb2.ReadWorkloadHistoryRequest, usage_pb2.UsageHistoryResponse] = Method("UsageService/ReadWorkloadHistory", "usage", attempt_s=10.0)
LIST_VOLUMES: Method[volume_pb2.ListVolumesRequest, volume_pb2.ListVolumesResponse] = Method("VolumeService/ListVolumes", "volume")
GET_VOLUME: Method[volume_pb2.GetVolumeRequest, volume_pb2.GetVolumeResponse] = Method("VolumeService/GetVolume", "volume")
ADOPT_VOLUME: Method[volume_pb2.AdoptVolumeRequest, volume_pb2.AdoptVolumeResponse] = Method("VolumeService/AdoptVolume", "volume")
RELEASE_VOLUME: Method[volume_pb2.ReleaseVolumeRequest, volume_pb2.ReleaseVolumeResponse] = Method("VolumeService/ReleaseVolume", "volume")
DELETE_VOLUME: Method[volume_pb2.DeleteVolumeRequest, volume_pb2.DeleteVolumeResponse] = Method("VolumeService/DeleteVolume", "volume")
UNDELETE_VOLUME: Method[volume_pb2.UndeleteVolumeRequest, volume_pb2.UndeleteVolumeResponse] = Method("VolumeService/UndeleteVolume", "volume", attempt_s=8.0)
INSPECT_VOLUMES: Method[volume_pb2.InspectVolumesRequest, volume_pb2.InspectVolumesResponse] = Method("VolumeService/InspectVolumes", "volume", attempt_s=8.0)
MOVE_VOLUME: Method[volume_pb2.MoveVolumeRequest, volume_pb2.MoveVolumeResponse] = Method("VolumeService/MoveVolume", "volume")
CANCEL_VOLUME_MOVE: Method[volume_pb2.CancelVolumeMoveRequest, volume_pb2.CancelVolumeMoveResponse] = Method("VolumeService/CancelVolumeMove", "volume")
IMPORT_VOLUME: Method[volume_pb2.ImportVolumeRequest, volume_pb2.ImportVolumeResponse] = Method("VolumeService/ImportVolume", "volume")
SET_BACKUP_TARGET: Method[volume_backup_pb2.SetBackupTargetRequest, volume_backup_pb2.SetBackupTargetResponse] = Method("VolumeBackupService/SetBackupTarget", "volume_backup", attempt_s=3600.0)
PAUSE_BACKUP_TARGET: Method[volume_backup_pb2.PauseBackupTargetRequest, volume_backup_pb2.PauseBackupTargetResponse] = Method("VolumeBackupService/PauseBackupTarget", "volume_backup")
MOVE_BACKUP_TARGET: Method[volume_backup_pb2.MoveBackupTargetRequest, volume_backup_pb2.MoveBackupTargetResponse] = Method("VolumeBackupService/MoveBackupTarget", "volume_backup", attempt_s=3600.0)
LIST_BACKUP_TARGETS: Method[volume_backup_pb2.ListBackupTargetsRequest, volume_backup_pb2.ListBackupTargetsResponse] = Method("VolumeBackupService/ListBackupTargets", "volume_backup")
DELETE_BACKUP_TARGET: Method[volume_backup_pb2.DeleteBackupTargetRequest, volume_backup_pb2.DeleteBackupTargetResponse] = Method("VolumeBackupService/DeleteBackupTarget", "volume_backup")
DELETE_DAMAGED_STATES: Method[volume_backup_pb2.DeleteDamagedStatesRequest, volume_backup_pb2.DeleteDamagedStatesResponse] = Method("VolumeBackupService/DeleteDamagedStates", "volume_backup")
REVEAL_RECOVERY_KEY: Method[volume_backup_pb2.RevealRecoveryKeyRequest, volume_backup_pb2.RevealRecoveryKeyResponse] = Method("VolumeBackupService/RevealRecoveryKey", "volume_backup")
CONFIRM_RECOVERY_KEY: Method[volume_backup_pb2.ConfirmRecoveryKeyRequest, volume_backup_pb2.ConfirmRecoveryKeyResponse] = Method("VolumeBackupService/ConfirmRecoveryKey", "volume_backup")
CHECK_RECOVERY_KEY: Method[volume_backup_pb2.CheckRecoveryKeyRequest, volume_backup_pb2.CheckRecoveryKeyResponse] = Method("VolumeBackupService/CheckRecoveryKey", "volume_backup", attempt_s=180.0)
GET_KEY_REPLACEMENT: Method[volume_backup_pb2.GetKeyReplacementRequest, volume_backup_pb2.GetKeyReplacementResponse] = Method("VolumeBackupService/GetKeyReplacement", "volume_backup")
ENABLE_VOLUME_BACKUPS: Method[volume_backup_pb2.EnableVolumeBackupsRequest, volume_backup_pb2.EnableVolumeBackupsResponse] = Method("VolumeBackupService/EnableVolumeBackups", "volume_backup", attempt_s=20.0)
VALIDATE_BACKUP_SETTINGS: Method[volume_backup_pb2.EnableVolumeBackupsRequest, volume_backup_pb2.ValidateBackupSettingsResponse] = Method("VolumeBackupService/ValidateBackupSettings", "volume_backup", attempt_s=20.0)
DISABLE_VOLUME_BACKUPS: Method[volume_backup_pb2.DisableVolumeBackupsRequest, volume_backup_pb2.DisableVolumeBackupsResponse] = Method("VolumeBackupService/DisableVolumeBackups", "volume_backup")
RUN_VOLUME_BACKUP: Method[volume_backup_pb2.RunVolumeBackupRequest, volume_backup_pb2.RunVolumeBackupResponse] = Method("VolumeBackupService/RunVolumeBackup", "volume_backup")
LIST_VOLUME_BACKUPS: Method[volume_backup_pb2.ListVolumeBackupsRequest, volume_backup_pb2.ListVolumeBackupsResponse] = Method("VolumeBackupService/ListVolumeBackups", "volume_backup")
DELETE_VOLUME_BACKUPS: Method[volume_backup_pb2.DeleteVolumeBackupsRequest, volume_backup_pb2.DeleteVolumeBackupsResponse] = Method("VolumeBackupService/DeleteVolumeBackups", "volume_backup")
PROTECT_VOLUME: Method[volume_protection_pb2.ProtectVolumeRequest, volume_protection_pb2.ProtectVolumeResponse] = Method("VolumeProtectionService/ProtectVolume", "volume_protection")
UNPROTECT_VOLUME: Method[volume_protection_pb2.UnprotectVolumeRequest, volume_protection_pb2.UnprotectVolumeResponse] = Method("VolumeProtectionService/UnprotectVolume", "volume_protection")
FAIL_OVER_VOLUME: Method[volume_protection_pb2.FailOverVolumeRequest, volume_protection_pb2.FailOverVolumeResponse] = Method("VolumeProtectionService/FailOverVolume", "volume_protection")
ACKNOWLEDGE_FAILOVER: Method[volume_protection_pb2.AcknowledgeFailoverRequest, volume_protection_pb2.AcknowledgeFailoverResponse] = Method("VolumeProtectionService/AcknowledgeFailover", "volume_protection")
RESTORE_VOLUME_BACKUP: Method[volume_restore_pb2.RestoreVolumeBackupRequest, volume_restore_pb2.RestoreVolumeBackupResponse] = Method("VolumeRestoreService/RestoreVolumeBackup", "volume_restore", attempt_s=6.0)
CLONE_VOLUME: Method[volume_restore_pb2.CloneVolumeRequest, volume_restore_pb2.CloneVolumeResponse] = Method("VolumeRestoreService/CloneVolume", "volume_restore", attempt_s=6.0)
CANCEL_VOLUME_RESTORE: Method[volume_restore_pb2.CancelVolumeRestoreRequest, volume_restore_pb2.CancelVolumeRestoreResponse] = Method("VolumeRestoreService/CancelVolumeRestore", "volume_restore")
UNDO_VOLUME_RESTORE: Method[volume_restore_pb2.UndoVolumeRestoreRequest, volume_restore_pb2.RestoreVolumeBackupResponse] = Method("VolumeRestoreService/UndoVolumeRestore", "volume_restore")
LIST_BACKUP_FILES: Method[volume_restore_pb2.BackupPathRequest, volume_restore_pb2.ListBackupFilesResponse] = Method("VolumeRestoreService/ListBackupFiles", "volume_restore")
DOWNLOAD_BACKUP_FILE: Method[volume_restore_pb2.BackupPathRequest, volume_restore_pb2.DownloadBackupFileResponse] = Method("VolumeRestoreService/DownloadBackupFile", "volume_restore")
EXPORT_VOLUME: Method[volume_restore_pb2.ExportVolumeRequest, volume_restore_pb2.ExportVolumeResponse] = Method("VolumeRestoreService/ExportVolume", "volume_restore")
LIST_UNDO_SNAPSHOTS: Method[volume_undo_pb2.ListUndoSnapshotsRequest, volume_undo_pb2.ListUndoSnapshotsResponse] = Method("VolumeUndoService/ListUndoSnapshots", "volume_undo", attempt_s=25.0)
REVERT_VOLUME: Method[volume_undo_pb2.RevertVolumeRequest, volume_undo_pb2.RevertVolumeResponse] = Method("VolumeUndoService/RevertVolume", "volume_undo", attempt_s=25.0)
PREDICT_LOSS: Method[what_if_pb2.PredictLossRequest, what_if_pb2.PredictLossResponse] = Method("WhatIfService/PredictLoss", "what_if", attempt_s=20.0)
PREDICT_DRAIN: Method[what_if_pb2.PredictDrainRequest, what_if_pb2.PredictDrainResponse] = Method("WhatIfService/PredictDrain", "what_if", attempt_s=20.0)
PLAN_BALANCE: Method[what_if_pb2.PlanBalanceRequest, what_if_pb2.PlanBalanceResponse] = Method("WhatIfService/PlanBalance", "what_if", attempt_s=20.0)
APPLY_WORKLOAD: Method[workload_pb2.ApplyWorkloadRequest, workload_pb2.ApplyWorkloadResponse] = Method("WorkloadService/ApplyWorkload", "workload")
RESOLVE_IMAGES: Method[workload_pb2.ResolveImagesRequest, workload_pb2.ResolveImagesResponse] = Method("WorkloadService/ResolveImages", "workload", attempt_s=60.0)
LIST_WORKLOADS: Method[workload_pb2.ListWorkloadsRequest, workload_pb2.ListWorkloadsResponse] = Method("WorkloadService/ListWorkloads", "workload")
GET_WORKLOAD: Method[workload_pb2.GetWorkloadRequest, workload_pb2.GetWorkloadResponse] = Method("WorkloadService/GetWorkload", "workload")
SCALE_WORKLOAD: Method[workload_pb2.ScaleWorkloadRequest, workload_pb2.ScaleWorkloadResponse] = Method("WorkloadService/ScaleWorkload", "workload")
DELETE_WORKLOAD: Method[workload_pb2.DeleteWorkloadRequest, workload_pb2.DeleteWorkloadResponse] = Method("WorkloadService/DeleteWorkload", "workload")
EXPLAIN_WORKLOAD: Method[workload_pb2.ExplainWorkloadRequest, workload_pb2.ExplainWorkloadResponse] = Method("WorkloadService/ExplainWorkload", "workload")
PLAN_WORKLOAD: Method[workload_pb2.PlanWorkloadRequest, workload_pb2.PlanWorkloadResponse] = Method("WorkloadService/PlanWorkload", "workload")
FIND_RISKS: Method[workload_pb2.FindRisksRequest, workload_pb2.FindRisksResponse] = Method("WorkloadService/FindRisks", "workload", attempt_s=25.0)
GET_ROLLOUT: Method[workload_pb2.GetRolloutRequest, workload_pb2.GetRolloutResponse] = Method("WorkloadService/GetRollout", "workload")
UPDATE_ROLLOUT: Method[workload_pb2.UpdateRolloutRequest, workload_pb2.UpdateRolloutResponse] = Method("WorkloadService/UpdateRollout", "workload")
LIST_REVISIONS: Method[workload_pb2.ListRevisionsRequest, workload_pb2.ListRevisionsResponse] = Method("WorkloadService/ListRevisions", "workload")
READ_LOGS: Method[workload_pb2.ReadLogsRequest, workload_pb2.ReadLogsResponse] = Method("WorkloadService/ReadLogs", "workload")
LIST_TASKS: Method[workload_pb2.ListTasksRequest, workload_pb2.ListTasksResponse] = Method("TaskService/ListTasks", "workload")
GET_TASK: Method[workload_pb2.GetTaskRequest, workload_pb2.GetTaskResponse] = Method("TaskService/GetTask", "workload")
RESTART_TASK: Method[workload_pb2.RestartTaskRequest, workload_pb2.RestartTaskResponse] = Method("TaskService/RestartTask", "workload")
STOP_TASK: Method[workload_pb2.StopTaskRequest, workload_pb2.StopTaskResponse] = Method("TaskService/StopTask", "workload")
EXEC_TASK: Method[exec_pb2.ExecTaskRequest, exec_pb2.ExecTaskResponse] = Method("TaskService/ExecTask", "workload", repeatable=False)
FORWARD_PORT: Method[exec_pb2.ForwardPortRequest, exec_pb2.ForwardPortResponse] = Method("TaskService/ForwardPort", "workload")
EXEC_TASK_AS_USER: Method[exec_pb2.ExecTaskRequest, exec_pb2.ExecTaskResponse] = Method("TaskService/ExecTaskAsUser", "workload", repeatable=False)
COPY_TASK_FILES: Method[exec_pb2.CopyTaskFilesRequest, exec_pb2.CopyTaskFilesResponse] = Method("TaskService/CopyTaskFiles", "workload")
LIST_TASK_PROCESSES: Method[exec_pb2.ListTaskProcessesRequest, exec_pb2.ListTaskProcessesResponse] = Method("TaskService/ListTaskProcesses", "workload", attempt_s=12.0)
GET_TASK_IMAGE: Method[exec_pb2.GetTaskImageRequest, exec_pb2.GetTaskImageResponse] = Method("TaskService/GetTaskImage", "workload", attempt_s=12.0)
SIGNAL_TASK: Method[exec_pb2.SignalTaskRequest, exec_pb2.SignalTaskResponse] = Method("TaskService/SignalTask", "workload", repeatable=False)
SET_TASK_STOP_TIMEOUT: Method[exec_pb2.SetTaskStopTimeoutRequest, exec_pb2.SetTaskStopTimeoutResponse] = Method("TaskService/SetTaskStopTimeout", "workload", attempt_s=12.0)
