"""Construct the handlers of a coordinator's RPCs.

A handler is a method that is named after its RPC. To register a new handler class, add an instance to the entry of its
service in `HandlerTable`. `runtime` itself serves the few RPCs that must work before the etcd member is a voter.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from cloudless import __version__
from cloudless.adapters.etcd.admin_client import EtcdAdmin
from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.agents.resource_usage import UsageCollector
from cloudless.coordinator.agents.secrets import DecryptSecret
from cloudless.coordinator.agents.sessions import Sessions
from cloudless.coordinator.api.automation.notifications import NotificationHandlers
from cloudless.coordinator.api.automation.runs import RunHandlers
from cloudless.coordinator.api.automation.silences import SilenceHandlers
from cloudless.coordinator.api.autopilot import AutopilotHandlers
from cloudless.coordinator.api.backups import BackupHandlers
from cloudless.coordinator.api.ci_credentials import CiCredentialHandlers
from cloudless.coordinator.api.cluster import ClusterHandlers
from cloudless.coordinator.api.cluster_key import ClusterKeyHandlers
from cloudless.coordinator.api.compose_deploy.handler import ComposeDeployHandler
from cloudless.coordinator.api.compose_deploy.removal import ComposeRemovalHandler
from cloudless.coordinator.api.compose_plan.handler import ComposePlanHandler
from cloudless.coordinator.api.disaster_recovery.handlers import RecoveryHandlers
from cloudless.coordinator.api.disaster_recovery.what_if import WhatIfHandler
from cloudless.coordinator.api.endpoints import EndpointHandlers
from cloudless.coordinator.api.enrollment import EnrollmentHandlers
from cloudless.coordinator.api.events import EventHandlers
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.identity import IdentityAdmin
from cloudless.coordinator.api.logs.handlers import LogHandlers
from cloudless.coordinator.api.maintenance import MaintenanceHandlers
from cloudless.coordinator.api.members import MemberHandlers
from cloudless.coordinator.api.namespaces import NamespaceHandlers
from cloudless.coordinator.api.network.console_address import ConsoleAddressHandlers
from cloudless.coordinator.api.network.free_ports import FreePortsHandler
from cloudless.coordinator.api.network.ingress import IngressHandlers
from cloudless.coordinator.api.network.port_probes import probe_port_via_agent
from cloudless.coordinator.api.network.settings import NetworkSettingsHandlers
from cloudless.coordinator.api.nodes import NodeHandlers
from cloudless.coordinator.api.projects.handler import ProjectHandler
from cloudless.coordinator.api.projects.protection import ProjectProtectionHandlers
from cloudless.coordinator.api.registry_images.handlers import ImageUpdateHandlers
from cloudless.coordinator.api.releases.handlers import ReleaseHandlers
from cloudless.coordinator.api.releases.images import ImageHandlers
from cloudless.coordinator.api.resource_usage import UsageHandlers
from cloudless.coordinator.api.rollouts.edits import EditHandlers
from cloudless.coordinator.api.rollouts.handlers import RolloutHandlers
from cloudless.coordinator.api.scheduler_settings import SchedulerHandlers
from cloudless.coordinator.api.secrets.certificates import CertificateHandlers
from cloudless.coordinator.api.secrets.configs import ConfigHandlers
from cloudless.coordinator.api.secrets.registries import RegistryLoginHandlers
from cloudless.coordinator.api.secrets.service import SecretHandlers
from cloudless.coordinator.api.sign_in.browser import BrowserSignIn
from cloudless.coordinator.api.sign_in.provider import ProviderHandlers
from cloudless.coordinator.api.sign_in.sessions import SessionHandlers
from cloudless.coordinator.api.sign_in.users import UserHandlers
from cloudless.coordinator.api.storage.artifact_pushes import ArtifactPushHandler
from cloudless.coordinator.api.storage.artifacts import ArtifactHandlers
from cloudless.coordinator.api.storage.node_storage import NodeStorage
from cloudless.coordinator.api.storage.volume_import import VolumeImportHandler
from cloudless.coordinator.api.storage.volume_protection import ProtectionHandlers
from cloudless.coordinator.api.storage.volume_transfers import VolumeTransfers
from cloudless.coordinator.api.storage.volume_undelete_handler import VolumeUndeleteHandler
from cloudless.coordinator.api.storage.volume_undo import UndoHandlers
from cloudless.coordinator.api.storage.volumes import VolumeHandlers
from cloudless.coordinator.api.task_streams.agent_requests import AgentRequestHandlers
from cloudless.coordinator.api.task_streams.copy_files import CopyHandlers
from cloudless.coordinator.api.task_streams.exec import ExecHandlers
from cloudless.coordinator.api.task_streams.port_forward import PortForwardHandlers
from cloudless.coordinator.api.tasks import TaskHandlers
from cloudless.coordinator.api.upgrade import UpgradeHandlers
from cloudless.coordinator.api.usage_history.handler import UsageHistoryHandler
from cloudless.coordinator.api.volume_backups.backups import VolumeBackupHandlers
from cloudless.coordinator.api.volume_backups.export import ExportHandler
from cloudless.coordinator.api.volume_backups.files import BackupFileHandlers
from cloudless.coordinator.api.volume_backups.policies import PolicyHandlers
from cloudless.coordinator.api.volume_backups.recovery_key import RecoveryKeyHandlers
from cloudless.coordinator.api.volume_backups.relocation import RelocationHandler
from cloudless.coordinator.api.volume_backups.repository_steps import RepositoryStepHandlers
from cloudless.coordinator.api.volume_backups.restores import RestoreHandlers
from cloudless.coordinator.api.volume_backups.targets import TargetHandlers
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.coordinator.election.leadership import Leadership
from cloudless.coordinator.identity.audit import Auditor
from cloudless.coordinator.maintenance.backups import BackupCreator
from cloudless.coordinator.maintenance.compaction import StoreMaintenance
from cloudless.coordinator.maintenance.quota import QuotaMonitor
from cloudless.coordinator.membership.address_book import AddressBook
from cloudless.coordinator.membership.self_removal import Departure
from cloudless.coordinator.peers.heartbeat_connections import Peers


class HandlerTable:
    """The handler objects of each gRPC service, keyed by the service's `component` option."""

    def __init__(
        self,
        context: HandlerContext,
        *,
        admin: EtcdAdmin,
        auditor: Auditor,
        backups: BackupCreator,
        decrypt_secret: DecryptSecret | None,
        departure: Departure,
        directory: AddressBook,
        heartbeats: HeartbeatTable,
        leadership: Leadership,
        maintenance: StoreMaintenance,
        node_storage: NodeStorage,
        peers: Peers,
        quota: QuotaMonitor,
        sessions: Sessions,
        transfers: VolumeTransfers,
        usage: UsageCollector,
    ) -> None:
        access, dialer, issuer, members = context.access, context.dialer, context.issuer, context.members
        problems, make_plan, resolver = context.problems, context.planner.make, context.image_resolver
        member_handlers = MemberHandlers(access, members, departure)
        domain = context.settings.dns_domain
        workloads = WorkloadHandlers(access, context.read_manifests, make_plan, domain, problems, resolver)
        images, repository_steps = ImageUpdateHandlers(context), RepositoryStepHandlers(context)
        self.tag_checker = images.checker
        self.backup_steps = repository_steps.steps
        self.browser_sign_in = BrowserSignIn(context)
        self.services: dict[str, tuple[object, ...]] = {
            "artifacts": (
                ArtifactHandlers(access, context.artifact_transfers),
                ArtifactPushHandler(access, context.artifact_transfers),
            ),
            "backups": (BackupHandlers(access, backups),),
            "certificates": (CertificateHandlers(access, issuer),),
            "cluster": (
                ClusterHandlers(
                    access,
                    leadership,
                    members,
                    peers,
                    access.clock,
                    version=__version__,
                    quota=quota,
                    problems=problems,
                ),
                member_handlers,
                AutopilotHandlers(access, members, member_handlers),
                SchedulerHandlers(access),
                NamespaceHandlers(access),
                UpgradeHandlers(access, members),
                FreePortsHandler(context),
            ),
            "compose": (
                ComposePlanHandler(context, workloads),
                ComposeDeployHandler(context, workloads),
                ComposeRemovalHandler(context),
            ),
            "configs": (ConfigHandlers(access),),
            "console-address": (ConsoleAddressHandlers(context),),
            "edits": (EditHandlers(context),),
            "events": (EventHandlers(access),),
            "identity": (
                EnrollmentHandlers(access, issuer, auditor, directory.addresses),
                IdentityAdmin(access, issuer),
                ClusterKeyHandlers(access, issuer, members),
                CiCredentialHandlers(context),
            ),
            "images": (images,),
            "maintenance": (MaintenanceHandlers(access, maintenance, admin, quota, dialer),),
            "names": (EndpointHandlers(access),),
            "network": (
                NetworkSettingsHandlers(access),
                IngressHandlers(access, partial(probe_port_via_agent, dialer), decrypt_secret),
            ),
            "node_storage": (node_storage, RelocationHandler(context)),
            "nodes": (NodeHandlers(access, heartbeats.find_heartbeat_age_s, problems),),
            "notifications": (NotificationHandlers(context), SilenceHandlers(context)),
            "peers": (peers,),
            "project-protection": (ProjectProtectionHandlers(context),),
            "projects": (ProjectHandler(context),),
            "recovery": (RecoveryHandlers(context),),
            "registries": (RegistryLoginHandlers(access, issuer),),
            "releases": (ReleaseHandlers(context),),
            "repository_steps": (repository_steps,),
            "runs": (RunHandlers(context),),
            "secrets": (SecretHandlers(access, issuer),),
            "sessions": (sessions,),
            "sign_in": (SessionHandlers(context), UserHandlers(context), ProviderHandlers(context)),
            "tasks": (
                TaskHandlers(access),
                ExecHandlers(access, dialer),
                PortForwardHandlers(context),
                CopyHandlers(context),
                AgentRequestHandlers(context),
            ),
            "usage": (UsageHandlers(access, usage), UsageHistoryHandler(context)),
            "volume-backups": (
                TargetHandlers(context),
                RecoveryKeyHandlers(context),
                PolicyHandlers(context),
                VolumeBackupHandlers(context),
            ),
            "volume-protection": (ProtectionHandlers(context),),
            "volume-restores": (RestoreHandlers(context), BackupFileHandlers(context), ExportHandler(context)),
            "volume-undo": (UndoHandlers(context),),
            "volumes": (
                VolumeHandlers(access, transfers),
                VolumeImportHandler(access, transfers),
                VolumeUndeleteHandler(access, transfers),
            ),
            "what_if": (WhatIfHandler(context),),
            "workloads": (
                workloads,
                RolloutHandlers(access, make_plan, resolver),
                LogHandlers(access, dialer),
                ImageHandlers(context),
            ),
        }

    def get(self, service: str, method: str) -> Callable[..., Any]:
        """Return the handler of an RPC."""
        return next(getattr(handlers, method) for handlers in self.services[service] if hasattr(handlers, method))
