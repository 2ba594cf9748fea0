"""Read the jobs that a project declares with the labels of ofelia, a job scheduler for Docker.

A project's own ofelia is replaced only if all its jobs can be converted, so that no job is lost or runs twice.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.convert.traefik.labels import Options, is_true
from cloudless.core.compose.convert.traefik.own_traefik import KEEP_KEY
from cloudless.core.compose.names import to_object_name
from cloudless.core.cron import FIELD_COUNT, parse_cron
from cloudless.errors import UserError

_IMAGE = re.compile(r"(.*/)?ofelia([:@].*)?")
_COMMON_OPTIONS = frozenset({"schedule", "command", "user", "environment", "no-overlap", "tty"})
_OPTIONS = {"job-exec": _COMMON_OPTIONS, "job-run": _COMMON_OPTIONS | {"image", "delete"}}
_USE_SERVICE = "define the job as a service with `x-cloudless: {schedule: {cron: ...}}`"
_NOT_CONVERTED = (
    "cloudless does not run the project's ofelia jobs: {error}. ofelia can reach only the containers on its own node, "
    "and cannot find containers, networks or volumes by their Compose names"
)
_REPLACED = "cloudless runs the jobs in the project's ofelia labels, so the ofelia service is not started"
_INTERVAL = re.compile(r"@every (?:([0-9]{1,6})h)?(?:([0-9]{1,6})m)?(?:([0-9]{1,6})s)?")
_EXPRESSIONS_BY_INTERVAL_S = {
    **{minutes * 60: f"*/{minutes} * * * *" for minutes in range(1, 60) if 60 % minutes == 0},
    **{hours * 3600: f"0 */{hours} * * *" for hours in range(1, 24) if 24 % hours == 0},
    86_400: "0 0 * * *",
    7 * 86_400: "0 0 * * 0",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class OfeliaJob:
    """A job in the labels of the service `owner`. `name` is the name of its workload. Only `job-run` has an `image`."""

    name: str
    owner: str
    image: str
    schedule: dict[str, Any]
    command: list[str]
    env: dict[str, str]
    user: str
    labels: Options


def read_jobs(services: list[ComposeSetting], facts: DeploymentFacts) -> tuple[list[OfeliaJob], list[ComposeSetting]]:
    """Return the jobs that cloudless runs, and the services that remain to be started."""
    schedulers = [service for service in services if _is_scheduler(service)]
    groups = [group for service in services for group in _group_labels(service)]
    switches = [service[KEEP_KEY] for service in (*schedulers, *(service for service, _, _ in groups))]
    for switch in switches:
        if str(switch.value).lower() not in ("true", "false"):
            switch.reject("this key must be true or false")
        switch.accept("selects whether ofelia or cloudless runs the jobs")
    if any(map(is_true, switches)) or not (groups or any(map(_has_own_configuration, schedulers))):
        return [], services
    zones = (scheduler.value.get("environment", {}).get("TZ") for scheduler in schedulers)
    time_zone = next(filter(None, zones), "UTC")
    try:
        _require_replaceable(schedulers, facts)
        jobs = [_read_job(service, key, labels, time_zone) for service, key, labels in groups]
        _require_unique_names(jobs, services)
        if not schedulers and not any(switches):
            _require_no_external_scheduler(jobs, facts)
    except UserError as error:
        first_labels = [next(iter(labels.values())) for _, _, labels in groups]
        for setting in first_labels or [scheduler["image"] for scheduler in schedulers]:
            setting.mark_different(_NOT_CONVERTED.format(error=error))
        return [], services
    for scheduler in schedulers:
        scheduler.mark_different(_REPLACED)
    return jobs, [service for service in services if service not in schedulers]


def list_job_names(service: str, labels: Iterable[str]) -> set[str]:
    """Return the names that the jobs in a service's labels have if they are converted."""
    keys = (label.removeprefix("ofelia.").rpartition(".")[0] for label in labels if label.startswith("ofelia.job-"))
    return {_build_job_name(service, key) for key in keys}


def _build_job_name(service: str, key: str) -> str:
    return to_object_name(f"{service}-{key.partition('.')[2]}")


def _is_scheduler(service: ComposeSetting) -> bool:
    return bool(_IMAGE.fullmatch(service.value.get("image", "")))


def _group_labels(service: ComposeSetting) -> Iterator[tuple[ComposeSetting, str, Options]]:
    """Yield the labels of each job, with a key such as `job-exec.cleanup`. ofelia ignores a disabled service."""
    labels = {label.key: label for label in service["labels"]}
    groups: dict[str, Options] = {}
    for key, label in labels.items():
        if key.startswith("ofelia.job-") and (is_true(labels.get("ofelia.enabled")) or _is_scheduler(service)):
            job, _, option = key.removeprefix("ofelia.").rpartition(".")
            groups.setdefault(job, {})[option.lower()] = label
    yield from ((service, job, options) for job, options in groups.items())


def _require_replaceable(schedulers: list[ComposeSetting], facts: DeploymentFacts) -> None:
    for scheduler in schedulers:
        if _has_own_configuration(scheduler):
            raise UserError(f"service {scheduler.key} has a configuration file or global settings; use only job labels")
        if scheduler.key in facts.deployed:
            raise UserError(
                f"service {scheduler.key} is already deployed; to replace it, run `cloudless compose down "
                f"{scheduler.key}` and then `cloudless compose up`"
            )


def _has_own_configuration(scheduler: ComposeSetting) -> bool:
    definition = scheduler.value
    labels = (key for key in definition.get("labels", ()) if key not in ("ofelia.enabled", "ofelia.service"))
    files = (mount.get("target", "") for mount in (*definition.get("volumes", ()), *definition.get("configs", ())))
    return any(key.startswith("ofelia.") and not key.startswith("ofelia.job-") for key in labels) or any(
        "ofelia" in word or word.startswith("--config") for word in (*files, *(definition.get("command") or ()))
    )


def _require_no_external_scheduler(jobs: list[OfeliaJob], facts: DeploymentFacts) -> None:
    """Do not take over the jobs of a deployed service, which an ofelia in another project may already run."""
    if any(job.owner in facts.deployed for job in jobs) and not any(job.name in facts.deployed for job in jobs):
        raise UserError(
            f"an ofelia outside the project may already run them; to let cloudless run them, add `{KEEP_KEY}: false` "
            f"to service {jobs[0].owner}"
        )


def _read_job(service: ComposeSetting, key: str, labels: Options, time_zone: str) -> OfeliaJob:
    values = {option: str(label.value) for option, label in labels.items()}
    _require_supported(service, key, values)
    try:
        command, env = shlex.split(values.get("command", "")), _parse_environment(values.get("environment", "[]"))
    except (ValueError, RecursionError) as error:
        raise UserError(f"the command or environment of {key} is malformed ({error})") from error
    return OfeliaJob(
        name=_build_job_name(service.key, key),
        owner=service.key,
        image=values.get("image", ""),
        schedule={
            "cron": _convert_schedule(values["schedule"], time_zone),
            "timeZone": time_zone,
            "overlap": "SKIP" if is_true(labels.get("no-overlap")) else "ALLOW",
            "timeout": 0,
        },
        command=command,
        env=env,
        user=values.get("user") or "0",
        labels=labels,
    )


def _require_supported(service: ComposeSetting, key: str, values: dict[str, str]) -> None:
    kind = key.partition(".")[0]
    if kind == "job-exec" and _is_scheduler(service):
        raise UserError(f"{key} is declared on the ofelia service; move its labels to the service in which it runs")
    if kind == "job-run" and not _is_scheduler(service):
        raise UserError(f"{key} is not declared on the ofelia service; {_USE_SERVICE}")
    if kind not in _OPTIONS:
        raise UserError(f"the type of {key} is not supported; {_USE_SERVICE}")
    if unknown := sorted(values.keys() - _OPTIONS[kind]):
        raise UserError(f"the option `{unknown[0]}` of {key} is not supported; remove it, or {_USE_SERVICE}")
    for option in ("schedule", "command" if kind == "job-exec" else "image"):
        if not values.get(option, "").strip():
            raise UserError(f"{key} needs the option `{option}`")


def _parse_environment(text: str) -> dict[str, str]:
    """Parse one `NAME=VALUE` pair or a JSON array of such pairs."""
    pairs = (str(pair).partition("=") for pair in (json.loads(text) if text.startswith("[") else [text]))
    return {name: value for name, _, value in pairs if name}


def _require_unique_names(jobs: list[OfeliaJob], services: list[ComposeSetting]) -> None:
    names = {to_object_name(service.key) for service in services}
    for job in jobs:
        if job.name in names:
            raise UserError(f"another service or job also has the workload name {job.name}; rename the job")
        names.add(job.name)


def _convert_schedule(schedule: str, time_zone: str) -> str:
    """Return the equivalent cron expression, or raise UserError if there is none."""
    fields = schedule.replace("?", "*").split()
    if fields[:1] == ["@every"]:
        fields = _convert_interval(" ".join(fields)).split()
    elif len(fields) == FIELD_COUNT + 1 and not fields.pop(0).isdecimal():
        raise UserError(f"the schedule {schedule!r} is due more than once per minute")
    return parse_cron(" ".join(fields), time_zone).expression


def _convert_interval(schedule: str) -> str:
    if match := _INTERVAL.fullmatch(schedule):
        hours, minutes, seconds = map(int, match.groups("0"))
        if expression := _EXPRESSIONS_BY_INTERVAL_S.get(hours * 3600 + minutes * 60 + seconds):
            return expression
    raise UserError(f"no cron expression is equivalent to the schedule {schedule!r}")
