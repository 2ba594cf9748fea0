"""The faults that the cluster must report. These rows run concurrently."""

from __future__ import annotations

from functools import partial

from tests.faults.scorecard.alerting import faults
from tests.faults.scorecard.alerting.row import FaultRow

_OUT_OF_MEMORY = rf"(?=.*(out of memory|OOM|memory limit)).*\b{faults.MEMORY_LIMIT_MB}(\.0)? ?M"

SERVER_ERRORS = FaultRow("server-errors", "Every response is 500", faults.fail_all_requests, r"\b(5xx|500)\b")
FAULT_ROWS = (
    FaultRow(
        "expired-certificate",
        "A custom certificate expires",
        faults.expire_certificate,
        r"[Cc]ertificate .*has expired",
    ),
    FaultRow(
        "failing-acme-order",
        "The CA rejects an order, because the domain points to another server",
        faults.fail_acme_order,
        r"certificate.*(rejectedIdentifier|unauthorized)",
    ),
    SERVER_ERRORS,
    FaultRow(
        "closed-port",
        "A route without traffic leads to a closed port",
        faults.route_to_closed_port,
        rf"listen.*\b{faults.CLOSED_PORT}\b",
    ),
    FaultRow(
        "slow-oom",
        "The web server runs out of memory after 80 seconds",
        partial(faults.leak_memory, lifetime_s=80, kills=3),
        _OUT_OF_MEMORY,
        threshold="third kill",
    ),
    FaultRow(
        "fast-oom",
        "The web server runs out of memory after 3 seconds",
        partial(faults.leak_memory, lifetime_s=3, kills=1),
        _OUT_OF_MEMORY,
    ),
    FaultRow(
        "rollback",
        "A release is rolled back automatically",
        faults.deploy_crashing_release,
        r"[Rr]elease 2\b.*rolled back to release 1\b.*(code|status) 1\b",
        threshold="deployment",
        all_clears=0,
    ),
    FaultRow(
        "failing-job",
        "A scheduled job fails every minute",
        faults.fail_scheduled_job,
        r"job.*(code|status) 3\b",
        threshold="first run",
    ),
    FaultRow(
        "backup-target-down",
        "The SFTP backup target is unreachable",
        faults.block_backup_target,
        r"backup.*[Cc]onnection refused",
        threshold="next backup",
    ),
)
