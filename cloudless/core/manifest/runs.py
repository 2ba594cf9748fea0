"""Parse and validate the `schedule` and `preDeploy` sections of a manifest."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from cloudless.core.model import PreDeployStep, RestartCondition, WorkloadMode, WorkloadSpec
from cloudless.core.tasks.image_name import find_image_name_error
from cloudless.core.text.field_reader import Fields
from cloudless.errors import UserError


def read_cron(fields: Fields, name: str) -> str:
    from cloudless.core.cron import parse_cron

    return _read_validated(fields, name, parse_cron)


def read_time_zone(fields: Fields, name: str) -> str:
    from cloudless.core.cron import parse_time_zone

    return _read_validated(fields, name, parse_time_zone)


def _read_validated(fields: Fields, name: str, validate: Callable[[str], object]) -> str:
    text = fields.text(name, "", length_max=256)
    try:
        validate(text)
    except UserError as error:
        if not fields.problems.has(fields.at(name)):
            fields.problems.add(fields.at(name), error.message)
    return " ".join(text.split())


def check_step(step: PreDeployStep, fields: Fields, earlier: list[PreDeployStep]) -> None:
    if not (step.command or step.args or step.image):
        fields.problems.add(fields.path, "must set `command`, `args` or `image`")
    if step.image and (error := find_image_name_error(step.image)):
        fields.problems.add(fields.at("image"), error)


def check_runs(spec: WorkloadSpec, fields: Fields) -> None:
    """Report the fields that conflict with `schedule` or `preDeploy`."""
    for path, message in _list_conflicts(spec):
        fields.problems.add(fields.at(path), message)


def _list_conflicts(spec: WorkloadSpec) -> Iterator[tuple[str, str]]:
    if spec.mode is WorkloadMode.PER_NODE and (spec.schedule or spec.pre_deploy):
        path = "schedule" if spec.schedule else "preDeploy"
        yield path, "this field cannot be combined with `mode: PER_NODE`, because a run has only one task"
    for index, step in enumerate(spec.pre_deploy):
        if spec.security_context.run_as_non_root and (step.run_as_user == 0 or step.run_as_user_name == "root"):
            yield f"preDeploy[{index}].runAsUser", "the step cannot run as root when `runAsNonRoot` is true"
    if spec.schedule is None:
        return
    if spec.replicas > 1:
        yield "replicas", "must be 1 for a workload with a schedule, or 0 to suspend the schedule"
    if spec.restart_policy.condition is RestartCondition.ALWAYS:
        yield "restartPolicy.policy", "must be NEVER or ON_FAILURE for a workload with a schedule, so that runs can end"
    if spec.ports:
        yield "ports", "this field cannot be combined with `schedule`, because runs receive no traffic"
    if spec.pre_deploy:
        yield "preDeploy", "this field cannot be combined with `schedule`; add the steps to a workload with replicas"
