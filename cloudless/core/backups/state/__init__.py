"""Pure logic for backup metadata, scheduling and retention.

`manifest` defines the header of a backup file, and `file_names` defines its name. `retention` decides which backups to
keep, and `schedule` decides when the next backup is due.
"""

from cloudless.core.backups.state.file_names import BackupName, build_name, parse_name, short_cluster_id
from cloudless.core.backups.state.manifest import FORMAT, IDENTITY, STATE, BackupMember, Manifest, Part, parse_manifest
from cloudless.core.backups.state.retention import RetentionPolicy, plan_prune
from cloudless.core.backups.state.schedule import BackupDecision, check_settings, plan_backup
from cloudless.core.backups.state.schedule_and_status_queries import find_settings, find_status, settings_of, status_of

__all__ = [
    "FORMAT",
    "IDENTITY",
    "STATE",
    "BackupDecision",
    "BackupMember",
    "BackupName",
    "Manifest",
    "Part",
    "RetentionPolicy",
    "build_name",
    "check_settings",
    "find_settings",
    "find_status",
    "parse_manifest",
    "parse_name",
    "plan_backup",
    "plan_prune",
    "settings_of",
    "short_cluster_id",
    "status_of",
]
