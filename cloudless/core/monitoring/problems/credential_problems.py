"""Report the CI credentials whose expiry would stop a pipeline."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.state.cluster_view import View
from cloudless.core.text.backup_labels import format_backup_time

NOTICE_MS = 14 * 86_400_000


def find_expiring_credentials(view: View, now_ms: int) -> Iterator[ClusterProblem]:
    records = [entry.record for (kind, _), entry in sorted(view.identities.items()) if kind == IdentityKind.CI.value]
    used = [record for record in records if record.last_used_at_ms and not record.revoked_at_ms]
    for record in used:
        # A short-lived credential is not reported from the moment of its creation.
        notice_ms = min(NOTICE_MS, (record.expires_at_ms - record.enrolled_at_ms) // 2)
        if abs(record.expires_at_ms - now_ms) > notice_ms:
            continue
        verb = "expires" if now_ms < record.expires_at_ms else "expired"
        yield build_problem(
            "credential-expiring",
            record.name,
            f"CI credential {record.name} {verb} at {format_backup_time(record.expires_at_ms)}",
            "Create another one with `cloudless credential create`, and store it in the pipeline. Then run "
            f"`cloudless credential revoke {record.name}`.",
            since_ms=record.expires_at_ms - notice_ms,
        )
