"""Declare the probe, restart, shutdown and rollout fields of a manifest."""

from __future__ import annotations

from functools import partial

from cloudless.core.manifest import probes, rollout
from cloudless.core.manifest.container import read_stop_signal
from cloudless.core.manifest.declarations.task import COMMAND
from cloudless.core.manifest.fields.declaration import Computed, Field, Inline, Nested, Record, always
from cloudless.core.manifest.fields.value_types import (
    FLAG,
    NAME_OR_NUMBER,
    TEXT,
    AnyOf,
    Choice,
    Custom,
    Duration,
    Integer,
    Literals,
    Text,
    TextList,
)
from cloudless.core.manifest.ports import PORTS_MAX
from cloudless.core.model import KillMode, Probe, ProbeKind, Reconcile, RestartCondition, RolloutStrategy
from cloudless.core.model.service import DRAIN_TIMEOUT_S, resolve_drain_timeout_s
from cloudless.core.text.field_reader import Fields

_HOUR = Duration(max_s=3_600.0)
_WEEK = Duration(max_s=7 * 86_400.0)
_MONTH = Duration(max_s=30 * 86_400.0)
_TASK_COUNT = Integer(0, rollout.REPLICAS_MAX)
_THRESHOLD = Integer(1, probes.THRESHOLD_MAX)


def _read_drain_timeout(fields: Fields, name: str) -> float | None:
    """Parse `drainTimeout`. The default is stored as None, like an omitted field."""
    timeout_s = _HOUR.read(fields, name, DRAIN_TIMEOUT_S)
    return None if timeout_s == DRAIN_TIMEOUT_S else timeout_s


def _read_restart_condition(fields: Fields, name: str) -> RestartCondition:
    """Parse a restart condition.

    `no` means NEVER, as in Compose and systemd. Without quotes, YAML converts it to false, which is accepted too.
    """
    value = fields.peek(name)
    if value is False or (isinstance(value, str) and value.lower() == "no"):
        fields.take(name)
        return RestartCondition.NEVER
    return fields.choice(name, RestartCondition.ALWAYS)


_HTTP_CHECK = Record(
    Probe,
    (
        Field(
            "port",
            "port",
            Custom(probes.read_port_name, TEXT),
            "The port that the HTTP probe connects to.",
            required=True,
            written=always,
            label="name of a declared port",
        ),
        Field(
            "path",
            "path",
            Custom(probes.read_url_path, Text(probes.URL_PATH_LENGTH_MAX)),
            "The URL path to request.",
            default="/",
            written=always,
            label="path",
        ),
    ),
)
_TCP_CHECK = Record(
    Probe,
    (
        Field(
            "port",
            "port",
            Custom(probes.read_port_name, TEXT),
            "The port to connect to.",
            required=True,
            written=always,
            label="name of a declared port",
        ),
    ),
)
_EXEC_CHECK = Record(
    Probe,
    (
        Field(
            "command",
            "command",
            Custom(partial(probes.read_command, command_type=COMMAND), COMMAND),
            "The program to run and its arguments.",
            required=True,
            written=always,
            label="list of strings",
        ),
    ),
)
_PROBE = Nested(
    Record(
        Probe,
        (
            Field(
                "http",
                (),
                Inline(_HTTP_CHECK),
                "Sends an HTTP GET request, and succeeds if the status is between 200 and 399. Each probe must have "
                "exactly one of `http`, `tcp`, `exec` and `image`.",
                aliases=("httpGet",),
                written=lambda probe: probe.kind is ProbeKind.HTTP and not probe.of_image,
            ),
            Field(
                "tcp",
                (),
                Inline(_TCP_CHECK),
                "Opens a TCP connection, and succeeds if the connection is accepted.",
                aliases=("tcpSocket",),
                written=lambda probe: probe.kind is ProbeKind.TCP and not probe.of_image,
            ),
            Field(
                "exec",
                (),
                Inline(_EXEC_CHECK),
                "Runs a command, and succeeds if the exit code is 0.",
                written=lambda probe: probe.kind is ProbeKind.EXEC and not probe.of_image,
            ),
            Field(
                "image",
                "of_image",
                Custom(probes.read_image_check, Inline(Record(Probe, ())), lambda _: {}),
                "Uses the image's `HEALTHCHECK` instruction as the probe. In that case, the image also provides the "
                "defaults for `period`, `timeout` and `failureThreshold`.",
                docker_only=True,
                label="`{}`",
            ),
            Field(
                "initialDelay",
                "initial_delay_s",
                _HOUR,
                "How long to wait after the task starts before running the first health check.",
                aliases=("initialDelaySeconds",),
                written=lambda probe: probe.initial_delay_s or not probe.of_image,
            ),
            Field(
                "period",
                "period_s",
                Duration(min_s=0.1, max_s=_HOUR.max_s),
                "The interval between checks. The minimum is 0.1 seconds.",
                aliases=("periodSeconds",),
                written=lambda probe: probe.period_s or not probe.of_image,
            ),
            Field(
                "timeout",
                "timeout_s",
                Duration(min_s=0.05, max_s=_HOUR.max_s),
                "How long a health check may take before it fails. The minimum is 0.05 seconds.",
                aliases=("timeoutSeconds",),
                written=lambda probe: probe.timeout_s or not probe.of_image,
            ),
            Field(
                "successThreshold",
                "success_threshold",
                _THRESHOLD,
                "The number of consecutive successful checks after which the probe passes. It must be 1 for "
                "`livenessProbe`.",
                written=lambda probe: probe.success_threshold or not probe.of_image,
            ),
            Field(
                "failureThreshold",
                "failure_threshold",
                _THRESHOLD,
                "The number of consecutive failed checks after which the probe fails.",
                written=lambda probe: probe.failure_threshold or not probe.of_image,
            ),
            Field(
                "startPeriod",
                "start_period_s",
                _WEEK,
                "For `readinessProbe`, how long the failed checks of a starting task do not count toward failing a "
                "Compose release.",
            ),
            Field(
                "preferImage",
                "prefers_image",
                FLAG,
                "For `readinessProbe`, uses the image's `HEALTHCHECK` and its timing instead if the image has one.",
            ),
            Field(
                "requiredPorts",
                "required_ports",
                TextList(PORTS_MAX),
                "For `readinessProbe`, the names of the ports that must also accept connections before the task "
                "becomes ready. They are not checked while the task is ready, not even by a `tcp` check.",
            ),
        ),
        prepare=probes.prepare_probe,
    ),
    title="Probes (`livenessProbe` has the same fields)",
)

HEALTH = (
    Field(
        "livenessProbe",
        "liveness_probe",
        _PROBE,
        "A health check that detects a broken task. If the probe fails, the task is stopped and the restart policy "
        "applies.",
        label="probe",
    ),
    Field(
        "readinessProbe",
        "readiness_probe",
        _PROBE,
        "A health check that detects whether a task is ready. If the probe fails, the task keeps running but is "
        "considered unavailable.",
        label="probe",
    ),
    Field(
        "noHealthcheck",
        "container.no_healthcheck",
        FLAG,
        "Keeps Docker from running the `HEALTHCHECK` of the image, like `docker run --no-healthcheck`. An `exec` probe "
        "has the same effect. The field is ignored if a probe uses `image`.",
    ),
    Field(
        "restartPolicy.policy",
        "restart_policy.condition",
        Custom(_read_restart_condition, AnyOf((Choice(RestartCondition), Literals((False, "no", "No", "NO"))))),
        "Determines when a task that has exited is restarted. You can also set the value directly, as in "
        "`restartPolicy: NEVER`. `no` is the same as `NEVER`. With a `schedule`, the default is `NEVER`.",
        default=Computed(lambda default, schedule: RestartCondition.NEVER if schedule else default, ("schedule",)),
        written=always,
        is_shorthand=True,
    ),
    Field(
        "restartPolicy.maxRetries",
        "restart_policy.max_retries",
        Integer(0, 1_000),
        "The maximum number of consecutive restarts, or 0 for no limit. The count is reset after the task has run "
        "for a minute.",
        written=always,
    ),
    Field(
        "restartPolicy.backoff",
        "restart_policy.backoff_s",
        Duration(min_s=0.01, max_s=_HOUR.max_s),
        "The delay before the first restart. It doubles with each consecutive restart, up to 60 seconds.",
        written=always,
    ),
    Field(
        "drainTimeout",
        "service.drain_timeout_s",
        Custom(_read_drain_timeout, _HOUR, lambda stored_s: _HOUR.write(resolve_drain_timeout_s(stored_s))),
        "How long the stop signal waits for the requests that proxies have already sent to the task. If it is 0, the "
        "signal does not wait for requests. See [rollouts](../guides/deploy.md).",
    ),
    Field(
        "stopGrace",
        "stop_grace_s",
        _HOUR,
        "How long a task may take to exit after the stop signal. After this time, the task is killed with SIGKILL.",
        written=always,
    ),
    Field(
        "stopSignal",
        "stop_signal",
        Custom(read_stop_signal, NAME_OR_NUMBER),
        "The signal that is sent to stop the task. By default, it is the image's stop signal or SIGTERM.",
        label="the name or number of a Unix signal, such as `SIGINT`",
    ),
    Field(
        "killMode",
        "kill_mode",
        Choice(KillMode),
        "Determines which processes receive the stop signal. `MIXED` signals the main process, waits for it to exit, "
        "and then signals the remaining processes. `CONTROL_GROUP` signals all processes at the same time. In a "
        "container, only the first process receives the signal.",
        newer_default=lambda spec: KillMode.MIXED,
    ),
    Field(
        "init",
        "init",
        FLAG,
        "Runs Docker's init as the container's first process to reap zombie processes. It has no effect if the image "
        "has its own init.",
        newer_default=lambda spec: True,
    ),
    Field(
        "lostAfter",
        "lost_after_s",
        _MONTH,
        "How long to wait before replacing the tasks of an unreachable node. If it is 0, the tasks are replaced "
        "immediately. It also applies if Docker fails on a node, with a minimum of 30 seconds. A value above 0 "
        "also lets a task start on another node without its [image volume](../guides/volumes.md#image-volumes).",
        written=always,
    ),
    Field(
        "reconcile",
        "reconcile",
        Choice(Reconcile),
        "When a node becomes unreachable, its tasks are replaced. If the node reconnects later, this field "
        "determines whether the original task or the replacement is kept. See "
        "[rollouts](../guides/manifests.md#when-a-lost-node-returns).",
    ),
    Field(
        "stopAfter",
        "stop_after_s",
        _MONTH,
        "How long the agent keeps the task running while it cannot reach any coordinator. If it is 0, the task keeps "
        "running indefinitely.",
    ),
)

ROLLOUT = (
    Field(
        "rollout.strategy",
        "rollout.strategy",
        Choice(RolloutStrategy),
        "Determines how tasks are replaced. `ROLLING_UPDATE` replaces tasks gradually. `RECREATE` stops all old "
        "tasks first. `BLUE_GREEN` starts all new tasks alongside the old tasks. `CANARY` starts a few new tasks and "
        "waits for promotion.",
        written=always,
    ),
    Field(
        "rollout.maxSurge",
        ("rollout.max_surge", "rollout.max_surge_percent"),
        rollout.COUNT_OR_PERCENT,
        "The number of tasks that can run in addition to `replicas` during a rollout. A percentage is rounded up.",
        written=always,
    ),
    Field(
        "rollout.maxUnavailable",
        ("rollout.max_unavailable", "rollout.max_unavailable_percent"),
        rollout.COUNT_OR_PERCENT,
        "The number of tasks that can be unavailable during a rollout. A percentage is rounded down.",
        written=always,
    ),
    Field(
        "rollout.minAvailable",
        ("rollout.min_available", "rollout.min_available_percent"),
        rollout.OPTIONAL_COUNT_OR_PERCENT,
        "The number of tasks that must stay available during a rollout. Use it instead of `maxUnavailable`. A "
        "percentage is rounded up.",
    ),
    Field(
        "rollout.batchSize",
        "rollout.batch_size",
        _TASK_COUNT,
        "The number of tasks to replace at a time. The value 0 sets no batch limit. `maxSurge` and `maxUnavailable` "
        "(or `minAvailable`) still apply.",
    ),
    Field(
        "rollout.pauseDuration",
        "rollout.pause_s",
        _WEEK,
        "How long a rollout waits between two batches of task replacements.",
    ),
    Field(
        "rollout.minReady",
        "rollout.min_ready_s",
        _WEEK,
        "How long a new task must be ready before it counts as available.",
        default=rollout.MIN_READY_S,
        aliases=("minReadySeconds",),
    ),
    Field(
        "rollout.progressDeadline",
        "rollout.progress_deadline_s",
        _WEEK,
        "The rollout fails if it makes no progress for this long. Set it to 0 to disable the deadline.",
        aliases=("progressDeadlineSeconds",),
    ),
    Field(
        "rollout.autoRollback",
        "rollout.auto_rollback",
        FLAG,
        "Rolls back to the previous version automatically when a rollout fails.",
    ),
    Field(
        "rollout.canary",
        "rollout.canary",
        _TASK_COUNT,
        "The number of canary tasks to start before the rollout is promoted. The `CANARY` strategy requires this "
        "field.",
    ),
    Field(
        "rollout.autoPromote",
        "rollout.auto_promote",
        FLAG,
        "Promotes a `CANARY` or `BLUE_GREEN` rollout automatically when the new tasks are ready.",
    ),
    Field(
        "rollout.overlapVolumes",
        "rollout.overlap_volumes",
        FLAG,
        "Applies `maxSurge` even if the tasks write to volumes, so that a new task starts before the old task stops. "
        "The old task still stops first if a volume contains the data of a database server.",
        docker_only=True,
    ),
    Field(
        "rollout.preferStartFirst",
        "rollout.prefer_start_first",
        FLAG,
        "Keeps the traffic on each old task until its replacement is available. With `maxSurge: 0`, an update also "
        "starts new tasks first if that is safe and there is capacity. See "
        "[rollouts](../guides/deploy.md#update-without-downtime).",
    ),
    Field(
        "rollout.rollbackRelease",
        "rollout.rollback_release",
        FLAG,
        "For a Compose service, makes `autoRollback` restore all services of the project as soon as this service "
        "fails during a release.",
    ),
    Field(
        "rollout.skipHomePageCheck",
        "rollout.skip_home_page_check",
        FLAG,
        "Turns off the [home page check](../guides/deploy.md#the-home-page-check) of a Compose service.",
    ),
    Field(
        "rollout.requireSnapshot",
        "rollout.require_snapshot",
        Custom(lambda fields, name: None if fields.peek(name) is None else fields.flag(name, False), FLAG),
        "Does not start a new version if its [restore point](../guides/update.md#if-a-restore-point-fails), or the "
        "snapshot of a volume with a standby, has failed.",
        default_label="true for migrations and new registry images with `rollbackRelease`, otherwise false",
    ),
)
