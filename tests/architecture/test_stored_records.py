"""Records as each release stored them are read as what they were."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cloudless.core import keys, model
from cloudless.core.keys import Key, Kind
from cloudless.rpc import codec
from cloudless.rpc.v1 import objects_pb2
from tests.architecture.stored_records import read

KEY_OF: dict[type[Any], Callable[[Any], Key]] = {
    model.ClusterRecord: lambda r: Key(Kind.CLUSTER, ()),
    model.CoordinatorRecord: lambda r: Key(Kind.COORDINATOR, (r.id,)),
    model.LeaderRecord: lambda r: Key(Kind.ELECTION, ("00000000000000ff",)),
    model.Suspicion: lambda r: Key(Kind.SUSPICION, (str(r.term), r.coordinator_id)),
    model.NodeSpec: lambda r: Key(Kind.NODE_SPEC, ("node-1",)),
    model.NodeInfo: lambda r: Key(Kind.NODE_INFO, (r.id,)),
    model.NodeStatus: lambda r: Key(Kind.NODE_STATUS, ("node-1",)),
    model.WorkloadRecord: lambda r: Key(Kind.WORKLOAD, (r.namespace, r.name)),
    model.TaskDesired: lambda r: Key(Kind.TASK_DESIRED, (r.id,)),
    model.TaskObserved: lambda r: Key(Kind.TASK_OBSERVED, (r.task_id,)),
    model.EventRecord: lambda r: Key(Kind.EVENT, (r.id,)),
    model.AuditEntry: lambda r: Key(Kind.AUDIT_ENTRY, (r.event.id, "")),
    model.RequestRecord: lambda r: Key(Kind.REQUEST, (r.id,)),
    model.BackupSettings: lambda r: Key(Kind.BACKUP_SETTINGS, ()),
    model.BackupStatus: lambda r: Key(Kind.BACKUP_STATUS, ()),
    model.AuthorityRecord: lambda r: Key(Kind.AUTHORITY, (r.id,)),
    model.TokenRecord: lambda r: Key(Kind.TOKEN, (r.id,)),
    model.ConsoleSession: lambda r: Key(Kind.CONSOLE_SESSION, (r.id,)),
    model.OidcProvider: lambda r: Key(Kind.OIDC_PROVIDER, ()),
    model.OidcAccount: lambda r: Key(Kind.OIDC_ACCOUNT, (r.id,)),
    model.IdentityRecord: lambda r: Key(Kind.IDENTITY, (r.kind_name, r.name)),
    model.KeyRotationRecord: lambda r: Key(Kind.KEY_ROTATION, ()),
    model.AutopilotRecord: lambda r: Key(Kind.AUTOPILOT, ()),
    model.AutopilotStatus: lambda r: Key(Kind.AUTOPILOT_STATUS, ()),
    model.SchedulerRecord: lambda r: Key(Kind.SCHEDULER, ()),
    model.ClaimsMark: lambda r: Key(Kind.CLAIMS, ()),
    model.NetworkRecord: lambda r: Key(Kind.NETWORK, ()),
    model.PublishedConsole: lambda r: Key(Kind.PUBLISHED_CONSOLE, ()),
    model.ServiceAddress: lambda r: Key(Kind.SERVICE_ADDRESS, (r.namespace, r.name)),
    model.JoinRecord: lambda r: Key(Kind.JOIN, (r.id,)),
    model.RevisionRecord: lambda r: Key(Kind.REVISION, (r.namespace, r.workload, str(r.generation))),
    model.RunHistory: lambda r: Key(Kind.RUNS, (r.namespace, r.workload)),
    model.RolloutRecord: lambda r: Key(Kind.ROLLOUT, (r.namespace, r.workload)),
    model.NamespaceRecord: lambda r: Key(Kind.NAMESPACE, (r.name,)),
    model.NotificationDestination: lambda r: Key(Kind.NOTIFICATION_DESTINATION, (r.name,)),
    model.SilenceList: lambda r: Key(Kind.SILENCES, ()),
    model.NotificationStatus: lambda r: Key(Kind.NOTIFICATION_STATUS, ("ops",)),
    model.SecretRecord: lambda r: Key(Kind.SECRET, (r.namespace, r.name)),
    model.ConfigRecord: lambda r: Key(Kind.CONFIG, (r.namespace, r.name)),
    model.IssuedCertificate: lambda r: Key(Kind.ISSUED_CERTIFICATE, (r.host,)),
    model.OwnCertificate: lambda r: Key(Kind.OWN_CERTIFICATE, (r.namespace, r.name)),
    model.CertificateIssuer: lambda r: Key(Kind.CERTIFICATE_ISSUER, (r.id,)),
    model.RegistryLogin: lambda r: Key(Kind.REGISTRY_LOGIN, (r.namespace, r.registry)),
    model.VolumeRecord: lambda r: Key(Kind.VOLUME, (r.namespace, r.name)),
    model.StateBackupStatus: lambda r: Key(Kind.STATE_BACKUP, (r.target,)),
    model.RecoveryKeyRecord: lambda r: Key(Kind.RECOVERY_KEY, ()),
    model.BackupTargetRecord: lambda r: Key(Kind.BACKUP_TARGET, (r.name,)),
    model.BackupPolicy: lambda r: Key(Kind.BACKUP_POLICY, (r.namespace, r.volume)),
    model.VolumeStandby: lambda r: Key(Kind.VOLUME_STANDBY, (r.namespace, r.name)),
    model.BackupRepository: lambda r: Key(Kind.BACKUP_REPOSITORY, (r.namespace, r.id)),
    model.ArtifactRecord: lambda r: Key(Kind.ARTIFACT, (r.namespace, r.kind.value, r.name.replace("/", "+"))),
    model.ComposeProjectRecord: lambda r: Key(Kind.PROJECT, (r.namespace,)),
    model.ReleaseRecord: lambda r: Key(Kind.RELEASE, (r.namespace, str(r.number))),
    model.PreviewRecord: lambda r: Key(Kind.PREVIEW, (r.namespace,)),
    model.PreviewSettings: lambda r: Key(Kind.PREVIEW_SETTINGS, (r.project,)),
    model.MaintenanceRecord: lambda r: Key(Kind.MAINTENANCE, (r.namespace,)),
    model.SlowdownRecord: lambda r: Key(Kind.SLOWDOWNS, (r.namespace, r.workload)),
    model.DnsZone: lambda r: Key(Kind.DNS_ZONE, (r.name,)),
    model.DnsZoneStatus: lambda r: Key(Kind.DNS_ZONE_STATUS, (r.name,)),
    model.ReplacementRecord: lambda r: Key(Kind.REPLACEMENT, (r.id,)),
}
"""The keys under which earlier releases stored their records, independently of today's declarations."""
TOLD: dict[str, dict[str, Any]] = {
    path.stem.removeprefix("records-"): json.loads(path.read_text(encoding="utf-8"))
    for path in sorted(Path(__file__).parent.glob("records-*.json"))
}
CLASSES = {record.__name__: record for record in KEY_OF}
STORED = [(release, name) for release, told in TOLD.items() for name in told if "stored" in told[name]]


@pytest.mark.parametrize(("release", "name"), STORED)
def test_a_record_of_an_earlier_release_is_what_it_was(release: str, name: str) -> None:
    stored, record = bytes.fromhex(TOLD[release][name]["stored"]), read(CLASSES[name], TOLD[release][name]["record"])
    assert codec.decode_record(KEY_OF[CLASSES[name]](record), stored) == record


@pytest.mark.parametrize("release", TOLD)
def test_every_key_is_taken_for_what_it_was(release: str) -> None:
    told: dict[str, list[str]] = TOLD[release]["keys"]
    assert len(told) > 20
    for key, (kind, *parts) in told.items():
        assert keys.parse(key) == keys.Key(keys.Kind[kind], tuple(parts))


@pytest.mark.parametrize("release", TOLD)
def test_no_number_of_an_enumeration_means_anything_else(release: str) -> None:
    enums = objects_pb2.DESCRIPTOR.enum_types_by_name
    for name, numbers in TOLD[release].items():
        if name in enums:
            assert numbers.items() <= {one.name: one.number for one in enums[name].values}.items()
