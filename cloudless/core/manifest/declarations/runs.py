"""Declare the schedule and the pre-deploy steps of a manifest. Only coordinators read these fields."""

from __future__ import annotations

from functools import partial

from cloudless.core.manifest import runs
from cloudless.core.manifest.container import read_working_dir
from cloudless.core.manifest.declarations.task import COMMAND, ENV, ENV_GATES
from cloudless.core.manifest.fields.declaration import Field, Nested, Record, RecordList
from cloudless.core.manifest.fields.value_types import NAME_OR_NUMBER, PATH, TEXT, Choice, Custom, Duration, Text
from cloudless.core.manifest.security_context import format_owner, read_owner
from cloudless.core.model.run import OverlapPolicy, PreDeployStep, RunSchedule

STEPS_MAX = 10
_TIMEOUT = Duration(max_s=30 * 86_400.0)

_SCHEDULE = Record(
    RunSchedule,
    (
        Field(
            "cron",
            "cron",
            Custom(runs.read_cron, TEXT),
            "The due times, as a cron expression with five fields, or as `@hourly`, `@daily`, `@weekly`, `@monthly` "
            "or `@yearly`.",
            required=True,
        ),
        Field(
            "timeZone",
            "time_zone",
            Custom(runs.read_time_zone, TEXT),
            "The IANA time zone of the cron expression, such as `Europe/Berlin`. The default is the "
            "[zone in the variable `TZ`](../guides/jobs.md#run-a-job-on-a-schedule), or else UTC.",
        ),
        Field(
            "overlap",
            "overlap",
            Choice(OverlapPolicy),
            "Determines what happens if the previous run is still active. The new run is skipped, waits, stops the "
            "previous run, or runs alongside it.",
        ),
        Field("timeout", "timeout_s", _TIMEOUT, "How long a run may take before it is stopped, or 0 for no limit."),
    ),
)

_STEP = Record(
    PreDeployStep,
    (
        Field("command", "command", COMMAND, "Replaces the workload's `command` and `args`.", label="list of strings"),
        Field("args", "args", COMMAND, "Replaces the workload's `args`.", label="list of strings"),
        Field(
            "image",
            "image",
            Text(512),
            "Replaces the workload's image. The workload's `command` and `args` do not apply to a different image.",
            docker_only=True,
        ),
        Field("env", "env", ENV, "Variables that are added to the workload's environment.", since=ENV_GATES),
        Field(
            "workingDir",
            "working_dir",
            Custom(read_working_dir, PATH),
            "Replaces the workload's working directory.",
            label="absolute path",
        ),
        Field(
            "runAsUser",
            ("run_as_user", "run_as_user_name"),
            Custom(partial(read_owner, kind="user"), NAME_OR_NUMBER, format_owner),
            "Replaces the workload's user and group.",
            docker_only=True,
            label="name or number",
        ),
        Field(
            "runAsGroup",
            ("run_as_group", "run_as_group_name"),
            Custom(partial(read_owner, kind="group"), NAME_OR_NUMBER, format_owner),
            "Replaces the workload's group.",
            docker_only=True,
            label="name or number",
        ),
        Field(
            "timeout",
            "timeout_s",
            _TIMEOUT,
            "How long the step may take before it fails, or 0 for no limit.",
            written=lambda step: not step.has_default_timeout,
            default_label="5 minutes without [progress](../guides/jobs.md#long-migrations)",
        ),
    ),
    prepare=runs.note_step_timeout,
)

RUNS = (
    Field(
        "schedule",
        "schedule",
        Nested(_SCHEDULE, title="Schedule"),
        "Runs the workload at fixed times instead of continuously. See [jobs](../guides/jobs.md).",
        label="mapping",
    ),
    Field(
        "preDeploy",
        "pre_deploy",
        RecordList(_STEP, STEPS_MAX, "a mapping such as {command: [./migrate]}", complete=runs.check_step),
        "Steps that run in order, once for each new task template, before any replica uses the template. If a step "
        "fails, the rollout fails. See [jobs](../guides/jobs.md#run-a-migration-before-each-release).",
    ),
)
