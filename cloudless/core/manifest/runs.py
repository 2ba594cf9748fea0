"""Parse and validate the `schedule` and `preDeploy` sections of a manifest."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace

from cloudless.core.cron import parse_cron, parse_time_zone
from cloudless.core.model import Limits, PreDeployStep, RestartCondition, SecurityContext, WorkloadMode, WorkloadSpec
from cloudless.core.model.run import STEP_TIMEOUT_S
from cloudless.core.tasks.image_name import find_image_name_error
from cloudless.core.text.field_reader import Fields
from cloudless.errors import UserError


def read_cron(fields: Fields, name: str) -> str:
    return _read_validated(fields, name, parse_cron)


def read_time_zone(fields: Fields, name: str) -> str:
    return _read_validated(fields, name, parse_time_zone)


def _read_validated(fields: Fields, name: str, validate: Callable[[str], object]) -> str:
    text = fields.text(name, "", length_max=256)
    try:
        validate(text)
    except UserError as error:
        if not fields.problems.has(fields.at(name)):
            fields.problems.add(fields.at(name), error.message)
    return " ".join(text.split())


def note_step_timeout(fields: Fields) -> dict[str, object]:
    return {"has_explicit_timeout": fields.peek("timeout") is not None}


def check_step(step: PreDeployStep, fields: Fields, earlier: list[PreDeployStep]) -> PreDeployStep:
    if not (step.command or step.args or step.image):
        fields.problems.add(fields.path, "must set `command`, `args` or `image`")
    if step.image and (error := find_image_name_error(step.image)):
        fields.problems.add(fields.at("image"), error)
    return replace(step, has_explicit_timeout=step.has_explicit_timeout and step.timeout_s == STEP_TIMEOUT_S)


def check_runs(spec: WorkloadSpec, fields: Fields) -> None:
    """Report the fields that conflict with `schedule` or `preDeploy`."""
    for path, message in _list_conflicts(spec):
        fields.problems.add(fields.at(path), message)


def _list_conflicts(spec: WorkloadSpec) -> Iterator[tuple[str, str]]:
    if spec.mode is WorkloadMode.PER_NODE and (spec.schedule or spec.pre_deploy):
        path = "schedule" if spec.schedule else "preDeploy"
        yield (
            path,
            "this field cannot be combined with one task per node (`spec.mode`), because a run has only one task",
        )
    for index, step in enumerate(spec.pre_deploy):
        if spec.security_context.run_as_non_root and (step.run_as_user == 0 or step.run_as_user_name == "root"):
            yield f"preDeploy[{index}].runAsUser", "the step cannot run as root when `runAsNonRoot` is true"
    if spec.container.sidecar_of.exec:
        yield from _list_exec_conflicts(spec)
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


def _list_exec_conflicts(spec: WorkloadSpec) -> Iterator[tuple[str, str]]:
    if spec.schedule is None or not spec.command:
        yield "sidecarOf.exec", "this field requires `schedule` and `command`"
    if spec.restart_policy.condition is RestartCondition.ON_FAILURE:
        yield "restartPolicy.policy", "must be NEVER with `sidecarOf.exec`, because the command runs at most once"
    security = replace(spec.security_context, run_as_user=None, run_as_group=None)
    security = replace(security, run_as_user_name="", run_as_group_name="")
    if security not in (SecurityContext(), SecurityContext(run_as_non_root=False)):
        yield "securityContext", "only `runAsUser` and `runAsGroup` can be combined with `sidecarOf.exec`"
    owner_fields = {
        "volumes": spec.volumes,
        "secrets": spec.secrets,
        "files": spec.files,
        "tmpfs": spec.container.tmpfs,
        "devices": spec.container.devices,
        "resources.limits": spec.limits != Limits(),
        "livenessProbe": spec.liveness_probe,
    }
    owner = spec.container.sidecar_of.workload
    for path in (path for path, value in owner_fields.items() if value):
        yield path, f"the command runs in the container of workload {owner}, so set this field on that workload instead"
