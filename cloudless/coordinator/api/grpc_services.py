"""The gRPC services of a coordinator by component.

`scripts/proto` generates this module from the options in `protos/`. Do not edit it.
"""

# ruff: noqa: E501, I001, RUF100
# fmt: off

from google.protobuf.descriptor import ServiceDescriptor

from cloudless.rpc.v1 import agent_pb2
from cloudless.rpc.v1 import artifact_pb2
from cloudless.rpc.v1 import backup_pb2
from cloudless.rpc.v1 import certificate_pb2
from cloudless.rpc.v1 import cluster_pb2
from cloudless.rpc.v1 import compose_pb2
from cloudless.rpc.v1 import console_address_pb2
from cloudless.rpc.v1 import edit_pb2
from cloudless.rpc.v1 import event_pb2
from cloudless.rpc.v1 import identity_pb2
from cloudless.rpc.v1 import image_pb2
from cloudless.rpc.v1 import maintenance_pb2
from cloudless.rpc.v1 import names_pb2
from cloudless.rpc.v1 import network_pb2
from cloudless.rpc.v1 import node_pb2
from cloudless.rpc.v1 import node_storage_pb2
from cloudless.rpc.v1 import notification_pb2
from cloudless.rpc.v1 import peer_pb2
from cloudless.rpc.v1 import preview_pb2
from cloudless.rpc.v1 import project_pb2
from cloudless.rpc.v1 import project_protection_pb2
from cloudless.rpc.v1 import recovery_pb2
from cloudless.rpc.v1 import release_pb2
from cloudless.rpc.v1 import repository_step_pb2
from cloudless.rpc.v1 import request_log_pb2
from cloudless.rpc.v1 import run_pb2
from cloudless.rpc.v1 import secret_pb2
from cloudless.rpc.v1 import sign_in_pb2
from cloudless.rpc.v1 import slow_route_pb2
from cloudless.rpc.v1 import usage_pb2
from cloudless.rpc.v1 import volume_backup_pb2
from cloudless.rpc.v1 import volume_pb2
from cloudless.rpc.v1 import volume_protection_pb2
from cloudless.rpc.v1 import volume_restore_pb2
from cloudless.rpc.v1 import volume_undo_pb2
from cloudless.rpc.v1 import what_if_pb2
from cloudless.rpc.v1 import workload_pb2

SERVICES: dict[str, ServiceDescriptor] = {
    "sessions": agent_pb2.DESCRIPTOR.services_by_name["AgentService"],
    "artifacts": artifact_pb2.DESCRIPTOR.services_by_name["ArtifactService"],
    "backups": backup_pb2.DESCRIPTOR.services_by_name["BackupService"],
    "certificates": certificate_pb2.DESCRIPTOR.services_by_name["CertificateService"],
    "cluster": cluster_pb2.DESCRIPTOR.services_by_name["ClusterService"],
    "compose": compose_pb2.DESCRIPTOR.services_by_name["ComposeService"],
    "console-address": console_address_pb2.DESCRIPTOR.services_by_name["ConsoleAddressService"],
    "edits": edit_pb2.DESCRIPTOR.services_by_name["EditService"],
    "events": event_pb2.DESCRIPTOR.services_by_name["EventService"],
    "identity": identity_pb2.DESCRIPTOR.services_by_name["IdentityService"],
    "images": image_pb2.DESCRIPTOR.services_by_name["ImageService"],
    "maintenance": maintenance_pb2.DESCRIPTOR.services_by_name["MaintenanceService"],
    "names": names_pb2.DESCRIPTOR.services_by_name["NameService"],
    "network": network_pb2.DESCRIPTOR.services_by_name["NetworkService"],
    "nodes": node_pb2.DESCRIPTOR.services_by_name["NodeService"],
    "node_storage": node_storage_pb2.DESCRIPTOR.services_by_name["NodeStorageService"],
    "notifications": notification_pb2.DESCRIPTOR.services_by_name["NotificationService"],
    "peers": peer_pb2.DESCRIPTOR.services_by_name["PeerService"],
    "previews": preview_pb2.DESCRIPTOR.services_by_name["PreviewService"],
    "projects": project_pb2.DESCRIPTOR.services_by_name["ProjectService"],
    "project-protection": project_protection_pb2.DESCRIPTOR.services_by_name["ProjectProtectionService"],
    "recovery": recovery_pb2.DESCRIPTOR.services_by_name["RecoveryService"],
    "releases": release_pb2.DESCRIPTOR.services_by_name["ReleaseService"],
    "repository_steps": repository_step_pb2.DESCRIPTOR.services_by_name["RepositoryStepService"],
    "request_log": request_log_pb2.DESCRIPTOR.services_by_name["RequestLogService"],
    "runs": run_pb2.DESCRIPTOR.services_by_name["RunService"],
    "secrets": secret_pb2.DESCRIPTOR.services_by_name["SecretService"],
    "configs": secret_pb2.DESCRIPTOR.services_by_name["ConfigService"],
    "registries": secret_pb2.DESCRIPTOR.services_by_name["RegistryService"],
    "sign_in": sign_in_pb2.DESCRIPTOR.services_by_name["SignInService"],
    "slow-routes": slow_route_pb2.DESCRIPTOR.services_by_name["SlowRouteService"],
    "usage": usage_pb2.DESCRIPTOR.services_by_name["UsageService"],
    "volumes": volume_pb2.DESCRIPTOR.services_by_name["VolumeService"],
    "volume-backups": volume_backup_pb2.DESCRIPTOR.services_by_name["VolumeBackupService"],
    "volume-protection": volume_protection_pb2.DESCRIPTOR.services_by_name["VolumeProtectionService"],
    "volume-restores": volume_restore_pb2.DESCRIPTOR.services_by_name["VolumeRestoreService"],
    "volume-undo": volume_undo_pb2.DESCRIPTOR.services_by_name["VolumeUndoService"],
    "what_if": what_if_pb2.DESCRIPTOR.services_by_name["WhatIfService"],
    "workloads": workload_pb2.DESCRIPTOR.services_by_name["WorkloadService"],
    "tasks": workload_pb2.DESCRIPTOR.services_by_name["TaskService"],
}
