"""Probes, which are the health checks that an agent runs against a task.

When a *liveness* probe fails, the agent stops the attempt and applies the restart policy. When a *readiness* probe
fails, the task keeps running but is considered unavailable, for example during a rollout.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from cloudless.core.model.unknown_fields import Evolving


class ProbeKind(Enum):
    """The type of check that a probe performs.

    EXEC  runs `command` in the task's environment and succeeds if the exit code is 0
    HTTP  sends a GET request for `path` to `port` and succeeds if the status is between 200 and 399
    TCP   succeeds if a connection to `port` can be opened
    """

    EXEC = "exec"
    HTTP = "http"
    TCP = "tcp"


@dataclass(frozen=True, slots=True, kw_only=True)
class Probe(Evolving):
    """A health check that runs periodically against a task.

    `port` is the name of a declared port, and the probe connects to the corresponding host port. The first check runs
    `initial_delay_s` after the attempt starts, and later checks run every `period_s`. A check fails if it takes longer
    than `timeout_s`. The probe fails after `failure_threshold` consecutive failures and passes after
    `success_threshold` consecutive successes.

    `of_image` marks an EXEC probe that runs the image's HEALTHCHECK command. If the period, timeout or failure
    threshold is 0, that value also comes from the image. This is a flag instead of a probe kind, because earlier
    releases cannot read a record with an unknown kind.

    The remaining fields apply to readiness. With `prefers_image`, the image's HEALTHCHECK replaces the check if the
    image has one. `required_ports` must accept connections before the task becomes ready. For `start_period_s`, see
    `core.tasks.readiness_budget`.
    """

    kind: ProbeKind
    command: tuple[str, ...] = ()
    port: str = ""
    path: str = ""
    initial_delay_s: float = 0.0
    period_s: float = 10.0
    timeout_s: float = 1.0
    success_threshold: int = 1
    failure_threshold: int = 3
    of_image: bool = False
    start_period_s: float = 0.0
    prefers_image: bool = False
    required_ports: tuple[str, ...] = ()
