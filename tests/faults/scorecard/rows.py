"""The rows of the site scorecard, in the order in which they run."""

from __future__ import annotations

import math
from dataclasses import replace

from tests.faults.scorecard.cpu_saturation import CONTAINERS_PER_HOST, CpuSaturation
from tests.faults.scorecard.encryption import NOTIFICATION_LIMIT_S, BlockedTunnel, EncryptionSwitch
from tests.faults.scorecard.host_faults import (
    AGENT_DOWN,
    DISK_ERRORS,
    DISK_HANG,
    DISK_STALL,
    DOCKER_DOWN,
    DOCKER_RESTART,
    SYSTEM_HANG,
)
from tests.faults.scorecard.host_outage import HostOutage
from tests.faults.scorecard.images import FOREIGN_ARCHITECTURE
from tests.faults.scorecard.managed_dns import WithManagedDns
from tests.faults.scorecard.planned_changes import DatabaseVariable, FirstProtect, NodeReboot, Restart, VolumeMove
from tests.faults.scorecard.previews import DestructivePreview
from tests.faults.scorecard.program_upgrade import ProgramUpgrade, PythonRemoval
from tests.faults.scorecard.release import Release
from tests.faults.scorecard.rolling_reboot import RollingReboot
from tests.faults.scorecard.row import Row
from tests.faults.scorecard.shop import (
    OLD_VERSION,
    add_health_check,
    add_protected_volumes,
    add_uploads_folder,
    add_uploads_volume,
    remove_database,
    remove_restart_policies,
    start_slowly,
)
from tests.faults.scorecard.upgrade import Upgrade
from tests.integration.earlier_release import LATEST_RELEASE

_CRASH = Release("crash", cause="PAYMENT_KEY is not set")
_UPLOADS = {"customize": add_uploads_volume, "outage_limit_s": 30}
_HOST_FAULT = {"customize": add_protected_volumes, "outage_limit_s": 90}
_UPGRADE = {"customize": add_protected_volumes, "installed_release": LATEST_RELEASE}

INCIDENT_ROWS = (
    Row("slow-start", "A good release needs 20 seconds to start", Release("slow-start")),
    Row(
        "slow-start-kill-both",
        "A good release needs 20 seconds to start, and the client and the leader are killed",
        Release("slow-start", kills_client=True, kills_leader=True),
    ),
    Row("crash", "A release crashes", _CRASH),
    Row("crash-no-restart", "A release without a `restart` key crashes", _CRASH, remove_restart_policies),
    Row(
        "late-crash", "A release crashes two seconds after it starts to listen", replace(_CRASH, behavior="late-crash")
    ),
    Row(
        "unhealthy",
        "A release fails its health check",
        Release("unhealthy", cause=r"(health check|readiness probe).*fail|fail.*(health check|readiness probe)"),
        add_health_check,
    ),
    Row(
        "server-error",
        "A release without a health check answers every request with 500",
        Release("server-error", cause=r"home page.*status 500.*skipHomePageCheck"),
    ),
    Row("wrong-port", "A release listens on the wrong port", Release("wrong-port", cause=r"listen.*\b9000\b")),
    Row("wrong-route", "The route label has the wrong port", Release(routed_port=9000, cause=r"listen.*\b8000\b")),
    Row(
        "wrong-architecture",
        "The image is for another architecture",
        Release(image="foreign", cause=FOREIGN_ARCHITECTURE),
    ),
    Row(
        "missing-image",
        "The image is not in the registry",
        Release(image="missing", cause=r"web:2.*(not found|not exist|manifest unknown)"),
    ),
    Row("same-tag", "A crashing image is pulled under the same tag", replace(_CRASH, tag=OLD_VERSION)),
    Row("crash-kill-client", "A release crashes, and the client is killed", replace(_CRASH, kills_client=True)),
    Row(
        "crash-kill-leader",
        "A release crashes, and the leader is killed",
        replace(_CRASH, kills_leader=True),
    ),
    Row("uploads", "A release with an uploads volume crashes", _CRASH, **_UPLOADS),
    Row(
        "uploads-kill-client",
        "A release with an uploads volume crashes, and the client is killed",
        replace(_CRASH, kills_client=True),
        **_UPLOADS,
    ),
    Row(
        "uploads-kill-leader",
        "A release with an uploads volume crashes, and the leader is killed",
        replace(_CRASH, kills_leader=True),
        **_UPLOADS,
    ),
    Row(
        "preview",
        "A preview drops its table and exceeds its disk limit; leaders are killed during creation, `down` and expiry",
        DestructivePreview(),
        add_protected_volumes,
    ),
    Row("encryption-switch", "Encryption is turned off and on, and its keys are rotated", EncryptionSwitch()),
    Row(
        "tunnel-blocked",
        "A firewall blocks one host's WireGuard port until that is notified",
        BlockedTunnel(),
        outage_limit_s=NOTIFICATION_LIMIT_S,
    ),
    Row(
        "power-cut",
        "The database's host loses power",
        HostOutage(is_reboot=False),
        add_protected_volumes,
        outage_limit_s=60,
    ),
    Row(
        "reboot",
        "The database's host is rebooted",
        HostOutage(is_reboot=True),
        add_protected_volumes,
        shorter_than="power-cut",
        tolerated_notification=r"^Related: the standby of .* because node \w+ is offline",
    ),
    Row("docker-down", "Docker stops on the database's host and cannot start", DOCKER_DOWN, **_HOST_FAULT),
    Row("docker-restart", "Docker needs 20 seconds to restart; the database must stay", DOCKER_RESTART, **_HOST_FAULT),
    Row("disk-stall", "Writes to the disk hang for 30 seconds; the database must stay", DISK_STALL, **_HOST_FAULT),
    Row("disk-errors", "The disk of the database's host returns errors", DISK_ERRORS, **_HOST_FAULT),
    Row("disk-hang", "Writes to the disk hang for five minutes", DISK_HANG, add_protected_volumes, outage_limit_s=120),
    Row("agent-down", "The agent stops on the database's host", AGENT_DOWN, **_HOST_FAULT),
    Row("system-hang", "The disk, the agent, the coordinator and Docker hang", SYSTEM_HANG, **_HOST_FAULT),
    Row(
        "reboot-all",
        "`node reboot --all` reboots every host",
        RollingReboot(),
        add_protected_volumes,
        outage_limit_s=60,
    ),
    Row(
        "dns-power-cut",
        "The database's host loses power, and the visitor follows managed DNS records",
        WithManagedDns(HostOutage(is_reboot=False)),
        add_protected_volumes,
        outage_limit_s=75,
    ),
    Row(
        "dns-reboot-all",
        "`node reboot --all` reboots every host, and the visitor of a service without volumes follows DNS",
        WithManagedDns(RollingReboot(), places_orders=False),
        remove_database,
    ),
    Row(
        "cpu-saturation",
        f"{CONTAINERS_PER_HOST} containers on each host saturate all CPUs",
        CpuSaturation(),
        add_protected_volumes,
        outage_limit_s=math.inf,
    ),
    Row("upgrade", "`upgrade --finish` upgrades a cluster of the latest release", Upgrade(), **_UPGRADE),
    Row(
        "upgrade-interrupted",
        "The upgrade is interrupted three times and repeated",
        Upgrade(is_interrupted=True),
        **_UPGRADE,
    ),
    Row(
        "upgrade-rollback",
        "The new agent crashes on the database's host, and the upgrade is repeated",
        Upgrade(crashes_agent=True),
        **_UPGRADE,
    ),
    Row(
        "upgrade-programs",
        "An upgrade also replaces etcd and Caddy",
        ProgramUpgrade(),
        add_protected_volumes,
        installed_release=LATEST_RELEASE,
    ),
    Row(
        "python-removed",
        "All hosts lose their Python, and `upgrade` repairs them",
        PythonRemoval(),
        add_protected_volumes,
        installed_release=LATEST_RELEASE,
        outage_limit_s=math.inf,
    ),
)
_CHANGES = (
    ("release", "A release", Release()),
    ("restart", "`compose restart`", Restart()),
    ("failed-release", "A release exits immediately, and is rolled back", replace(_CRASH, behavior="exit")),
    ("db-variable", "A variable of the database changes", DatabaseVariable()),
)
_FOLDER = {"customize": start_slowly(add_uploads_folder), "is_planned": True, "host_count": 1}
_VOLUME = {"customize": start_slowly(add_uploads_volume), "is_planned": True}
_PROTECTED = {"customize": start_slowly(add_protected_volumes), "is_planned": True}
PLANNED_ROWS = (
    *(Row(f"{name}-1", description, change, **_FOLDER) for name, description, change in _CHANGES),
    *(Row(f"{name}-3", description, change, **_VOLUME) for name, description, change in _CHANGES),
    Row("move-uploads", "`volume move` moves the uploads to their standby", VolumeMove(("web",)), **_PROTECTED),
    Row("move-db", "`volume move` moves the database to its standby", VolumeMove(("db",)), **_PROTECTED),
    Row(
        "move-no-standby",
        "`volume move` moves the uploads and then the database, without standbys",
        VolumeMove(("web", "db"), has_standby=False),
        **_VOLUME,
    ),
    Row(
        "reboot-site",
        "`node reboot` reboots the host of the web server and the database",
        NodeReboot(has_web_server=True),
        **_PROTECTED,
    ),
    Row(
        "reboot-db",
        "`node reboot` reboots the host of only the database",
        NodeReboot(has_web_server=False),
        **_PROTECTED,
    ),
    Row("first-protect", "The first `protect` adds backups and standbys", FirstProtect(), **_VOLUME),
)
ROWS = INCIDENT_ROWS + PLANNED_ROWS
RELEASE_ROWS = tuple(row for row in INCIDENT_ROWS if isinstance(row.incident, Release))
"""These rows also run on a single host."""
