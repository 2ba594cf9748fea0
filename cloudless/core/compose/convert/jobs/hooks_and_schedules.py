"""Convert `pre_start` to a pre-deploy hook, and adapt a service whose `x-cloudless` section has a schedule."""

from __future__ import annotations

from typing import Any

from cloudless.core.compose.convert.container import parse_user
from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.compose.convert.placement import read_extension

JOBS_UNSUPPORTED = (
    "Compose's experimental `jobs` section is not supported: define the job as a service with "
    '`x-cloudless: {schedule: {cron: "0 3 * * *"}}`, or use `pre_start` for a step that runs before each deployment'
)
_STEP_FIELDS = {"command": "args", "image": "image", "working_dir": "workingDir"}
_HOOK_DIFFERENCE = (
    "the step becomes a pre-deploy step, which times out after five minutes and does not run again for a rollback"
)


def convert_pre_start(draft: ManifestDraft) -> None:
    for index, step in enumerate(draft["pre_start"]):
        # `draft.add` would drop a step that repeats an earlier step.
        draft.spec.setdefault("preDeploy", []).append(_convert_step(step, f"preDeploy[{index}]"))


def adapt_to_schedule(draft: ManifestDraft) -> None:
    """Replace a restart policy under which a scheduled run would never end."""
    if read_extension(draft).get("schedule") and draft.spec["restartPolicy"]["policy"] == "ALWAYS":
        draft.put("restartPolicy", {"policy": "NEVER"})
        for setting in (draft["restart"], draft["deploy"]["restart_policy"]["condition"]):
            setting.mark_different("a scheduled service is not restarted; use `on-failure` to retry a failed run")


def _convert_step(step: ComposeSetting, path: str) -> dict[str, Any]:
    fields = {field: step[key].value for key, field in _STEP_FIELDS.items() if step[key].value}
    fields |= parse_user(step["user"].value or "")
    if env := {variable.key: variable.value for variable in step["environment"] if isinstance(variable.value, str)}:
        fields["env"] = env
    for key, field in {**_STEP_FIELDS, "user": "runAsUser", "environment": "env"}.items():
        step[key].accept(_HOOK_DIFFERENCE, f"{path}.{field}")
        step[key].mark_minor_difference(_HOOK_DIFFERENCE)
    for key, reason in (
        ("privileged", "a step has the privileges of its service; set `privileged` on the service instead"),
        ("per_replica", "a step runs once for all replicas; move the command to the service's entrypoint instead"),
    ):
        if step[key].value:
            step[key].reject(f"this setting is not supported: {reason}")
        step[key].mark_no_effect("this is the default")
    return fields
