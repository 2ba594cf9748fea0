"""Summarize what a project survives and what remains unprotected. The CLI and the console show the same text."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from ipaddress import ip_address

from cloudless.core.backups.volumes.catalog import is_opted_out
from cloudless.core.backups.volumes.placement import list_assignments
from cloudless.core.cluster.seeds.addresses import is_ip
from cloudless.core.compose.hand_back.record import HAND_BACK_CONFIG
from cloudless.core.identity.privileges import get_namespace_settings
from cloudless.core.keys import Kind
from cloudless.core.model import ExecutorKind, RestartCondition, WorkloadRecord
from cloudless.core.model.network.encryption import ENFORCING, ON
from cloudless.core.monitoring.notifications.destinations import is_paused, list_destinations, status_of
from cloudless.core.monitoring.what_if.name_outcomes import find_managing_zone
from cloudless.core.network.encryption.tunnel_status import get_tunnel
from cloudless.core.network.external_access.routes import list_routes
from cloudless.core.network.settings import encryption_of
from cloudless.core.protection.backup_deletion import list_deletion_risks
from cloudless.core.protection.databases import list_database_gaps, list_pending_streams
from cloudless.core.protection.outcomes import (
    CRASH,
    NO,
    PARTLY,
    UNKNOWN,
    YES,
    FailureOutcome,
    Finding,
    build_outcome,
)
from cloudless.core.protection.services import list_services, list_unready
from cloudless.core.protection.standby_plan import KEEP, check_cluster_size, plan_standbys
from cloudless.core.protection.total_loss import assess_total_loss, assess_upload
from cloudless.core.secrets import find_secret
from cloudless.core.state.cluster_view import View
from cloudless.core.text.folder_names import replace_folder_names
from cloudless.core.volumes.inherited_protection import list_project_workloads


@dataclass(frozen=True, slots=True, kw_only=True)
class ProtectionSummary:
    """`project_protection.proto` describes the fields."""

    failures: tuple[FailureOutcome, ...]
    unprotected: tuple[str, ...]
    upload: str
    unready_workloads: tuple[str, ...]
    pending_streams: tuple[str, ...]


def summarize_protection(
    view: View, namespace: str, hosts: Iterable[FailureOutcome], voter_count: int, now_ms: int
) -> ProtectionSummary:
    has_services = bool(list_services(view, namespace))
    no_risk = "every service restarts automatically" if has_services else "the project runs no service"
    findings = list(_assess_crashes(view, namespace)) or [(YES, no_risk)]
    crash = build_outcome(CRASH, "Crash of a service", findings)
    gaps = (
        *_list_hand_back_gaps(view, namespace),
        *_list_standby_gaps(view, namespace, voter_count),
        *_list_backup_gaps(view, namespace, now_ms),
        *list_database_gaps(view, namespace, now_ms),
        *list_deletion_risks(view, namespace, now_ms),
        *_list_notification_gaps(view, namespace),
        *_list_dns_gaps(view, namespace),
        *_list_encryption_gaps(view),
        *_list_external_dependencies(list_project_workloads(view, namespace)),
        "files that a container writes outside its volumes are lost with the container",
    )
    return ProtectionSummary(
        failures=(crash, *hosts, assess_total_loss(view, namespace, now_ms)),
        unprotected=tuple(map(replace_folder_names, gaps)),
        pending_streams=tuple(list_pending_streams(view, namespace, now_ms)),
        upload=assess_upload(view, namespace),
        unready_workloads=tuple(list_unready(view, namespace)),
    )


def _assess_crashes(view: View, namespace: str) -> Iterator[Finding]:
    for record in list_services(view, namespace):
        policy = record.spec.restart_policy
        if policy.condition is RestartCondition.NEVER:
            yield NO, f"service {record.name} is not restarted; set a restart policy, such as `restart: always`"
        elif policy.condition is RestartCondition.ON_FAILURE and policy.max_retries:
            yield PARTLY, f"service {record.name} has a restart limit of {policy.max_retries}"
    if unready := list_unready(view, namespace):
        yield UNKNOWN, f"these services are not ready now: {', '.join(unready)}"


def _list_hand_back_gaps(view: View, namespace: str) -> Iterator[str]:
    if find_secret(view, namespace, HAND_BACK_CONFIG, Kind.CONFIG) is not None:
        yield "the project was handed back to Docker Compose, and what it writes there has no backup or standby"


def _list_standby_gaps(view: View, namespace: str, voter_count: int) -> Iterator[str]:
    if obstacle := check_cluster_size(voter_count):
        yield obstacle
        return
    settings = get_namespace_settings(view, namespace)
    command = f"`cloudless protect {namespace}{' --standbys' if settings.standbys_declined else ''}`"
    if settings.volume_protection is None:
        yield f"later volumes get no standby; run {command}"
    for standby in plan_standbys(view, namespace, settings.excluded_volumes):
        if standby.action != KEEP:
            reason = standby.reason or f"give it a standby with automatic failover ({command})"
            yield f"volume {', '.join(standby.volumes)} has no automatic failover: {reason}"


def _list_backup_gaps(view: View, namespace: str, now_ms: int) -> Iterator[str]:
    assignments = list_assignments(view, now_ms, namespace)
    unscheduled = [entry.volume.name for entry in assignments if not (entry.policy.enabled and entry.repository)]
    if opted_out := [name for name in unscheduled if is_opted_out(view, namespace, name)]:
        yield f"these volumes are opted out of backups: {', '.join(opted_out)}"
    if names := [name for name in unscheduled if name not in opted_out]:
        yield f"these volumes have no scheduled backups: {', '.join(names)}"
    for entry in assignments:
        if entry.repository is not None and (entry.repository.backup.error or entry.repository.verification.error):
            yield f"the last backup or verification of volume {entry.volume.name} failed; see `cloudless backup status`"


def _list_notification_gaps(view: View, namespace: str) -> Iterator[str]:
    destinations = list_destinations(view)
    working = [other for other in destinations if not status_of(view, other.name).last_error]
    if paused := [other.name for other in destinations if is_paused(view, other)]:
        yield f"nothing is sent to {', '.join(paused)}, because the cluster was restored; see `cloudless status`"
    if all(other.heartbeat for other in destinations):
        yield f"problems send no notification; run `cloudless protect {namespace} --notify URL`"
    elif all(other.heartbeat for other in working):
        yield "notifications cannot be delivered; see `cloudless notify list`"
    if not any(other.heartbeat for other in destinations):
        yield f"an outage of all hosts sends no notification; run `cloudless protect {namespace} --heartbeat URL`"
    elif not any(other.heartbeat for other in working):
        yield "heartbeats cannot be delivered; see `cloudless notify list`"


def _list_dns_gaps(view: View, namespace: str) -> Iterator[str]:
    if len(view.nodes) == 1:  # There is no other host to which the records could point.
        return
    hosts = {entry.host for entry in list_routes(view) if entry.workload.namespace == namespace}
    if hosts and all(find_managing_zone(view, host, namespace, ()) for host in hosts):
        return
    services = [record.spec.service for record in list_project_workloads(view, namespace)]
    if any(service.routes or any(port.published for port in service.ports) for service in services):
        yield "DNS records that point to a lost host are not changed; use `cloudless dns add` or a load balancer"


def _list_encryption_gaps(view: View) -> Iterator[str]:
    hosts = {node.info.address.rpartition(":")[0].strip("[]") for node in view.nodes.values() if node.info}
    is_public = len(hosts) > 1 and any(is_ip(host) and ip_address(host).is_global for host in sorted(hosts))
    if is_public and encryption_of(view).state != ON:
        yield "traffic between the hosts' public addresses is unencrypted; run `cloudless network set --encryption on`"
    elif is_public and (pending := [n.id for n in view.nodes.values() if n.info and get_tunnel(n).stage != ENFORCING]):
        yield f"encryption is on, but these nodes do not enforce it: {', '.join(sorted(pending))}; check their agents"


def _list_external_dependencies(workloads: Sequence[WorkloadRecord]) -> Iterator[str]:
    containers = [record.spec for record in workloads if record.spec.executor is ExecutorKind.DOCKER]
    if images := sorted({spec.image for spec in containers if not spec.image_digest}):
        yield f"these images are not backed up, so a new host needs their registry: {', '.join(images)}"
    if names := [record.name for record in workloads if record.spec.executor is ExecutorKind.PROCESS]:
        yield f"these services run programs that must be installed on each host: {', '.join(names)}"
    for record in workloads:
        for mount in (mount for mount in record.spec.volumes if mount.on_drive or mount.host_path):
            subject = f"the external volume at {mount.mount_path}" if mount.on_drive else f"host path {mount.host_path}"
            yield f"{subject} of service {record.name} is neither replicated nor backed up"
