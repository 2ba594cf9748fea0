"""Convert a service's start order, health check, restart policy and update settings.

Compose and Swarm have different defaults. If no restart policy is set, Compose never restarts a container and Swarm
always does. Only Swarm replaces an unhealthy container. A project is treated as a Swarm stack if it uses a key that
only Swarm supports. `placement` and `update_config` select the Swarm restart default only for their own service,
because users also add these keys to ordinary Compose files when they deploy to a cluster.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.inputs_and_outputs import Prerequisites
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.compose.convert.quantities import is_number, to_seconds
from cloudless.core.compose.convert.swarm_defaults import selects_swarm_restarts
from cloudless.core.manifest.probes import THRESHOLD_MAX
from cloudless.core.model import Rollout

_RESTART_POLICIES = {
    **dict.fromkeys(("no", "none"), "NEVER"),
    **dict.fromkeys(("always", "unless-stopped", "any"), "ALWAYS"),
    "on-failure": "ON_FAILURE",
}
_CONDITIONS = {"service_started": "STARTED", "service_healthy": "READY", "service_completed_successfully": "COMPLETED"}
_PROGRESS_DEADLINE_MAX_S = 7 * 86_400
_CHECK_DEFAULTS = {"period": 30, "timeout": 30, "failureThreshold": 3}


def convert_lifecycle(draft: ManifestDraft, *, stack: bool, safe_releases: bool) -> None:
    _convert_restart(draft, stack=stack)
    _convert_healthcheck(draft, draft["healthcheck"], stack=stack, safe_releases=safe_releases)
    _convert_update(draft, draft["deploy"]["update_config"])
    draft["deploy"]["rollback_config"].mark_different(
        "this setting is not used: rollbacks use the settings in update_config"
    )


def convert_start_order(
    draft: ManifestDraft, drafts: Mapping[str, ManifestDraft], prerequisites: Prerequisites
) -> None:
    """Convert `depends_on` to start conditions. `drafts` contains every service that becomes a workload."""
    for dependency in draft["depends_on"]:
        dependency_draft, condition = drafts.get(dependency.key), dependency["condition"]
        if dependency_draft is None or dependency_draft.spec.get("replicas") == 0:
            dependency.mark_no_effect(
                "this `depends_on` entry has no effect, because the service that it refers to is not started"
            )
            continue
        required_state = _CONDITIONS.get(condition.value or "service_started", condition.value)
        draft.add("after", {"workload": dependency_draft.name, "condition": required_state}, condition)
        if dependency["required"].value is False:
            dependency["required"].mark_different(
                "the service does not start if this optional dependency is deployed but fails, whereas Docker Compose "
                "would only print a warning"
            )
        dependency["required"].accept("the service does not start if the dependency fails")
        if dependency["restart"].value:
            prerequisites.restarts.setdefault(draft.service.key, []).append(dependency.key)
        dependency["restart"].accept(
            "if `restart` is true, `compose up` restarts this service whenever it restarts the dependency"
        )
        _configure_dependency(dependency_draft, required_state, condition)


def _configure_dependency(dependency: ManifestDraft, required_state: str, condition: ComposeSetting) -> None:
    """Set the readiness probe or restart policy that a service needs in order to meet another service's `depends_on`
    condition.
    """
    if required_state == "READY" and "readinessProbe" not in dependency.spec:
        if dependency["healthcheck"]["disable"].value or dependency["healthcheck"]["test"].value == ["NONE"]:
            condition.reject(
                f"this condition requires a healthcheck, but service {dependency.service.key} has disabled its "
                "healthcheck"
            )
        dependency.put("readinessProbe", {"image": {}})
    if required_state == "COMPLETED" and dependency.spec["restartPolicy"]["policy"] == "ALWAYS":
        if dependency["restart"] or dependency["deploy"]["restart_policy"]["condition"]:
            condition.reject(
                f"service {dependency.service.key} always restarts, so it never completes and this condition "
                "cannot be met"
            )
        dependency.put("restartPolicy.policy", "ON_FAILURE")


def _convert_restart(draft: ManifestDraft, *, stack: bool) -> None:
    restart, policy = draft["restart"], draft["deploy"]["restart_policy"]
    restart_value, condition = str(restart.value or ""), policy["condition"]
    is_job = str(draft["deploy"]["mode"].value).endswith("-job")
    uses_swarm_default = stack or selects_swarm_restarts(draft)
    default = "on-failure" if is_job else "any" if uses_swarm_default else "no"
    name, _, retries = (condition.value or restart_value or default).partition(":")
    if name not in _RESTART_POLICIES:
        (condition or restart).reject(f"must be one of {', '.join(_RESTART_POLICIES)}")
    draft.put("restartPolicy.policy", _RESTART_POLICIES.get(name, "NEVER"), restart, condition)
    if retries := policy["max_attempts"].value or retries:
        draft.put("restartPolicy.maxRetries", int(retries) if is_number(retries) else retries)
    policy["max_attempts"].accept("becomes spec.restartPolicy.maxRetries", "restartPolicy.maxRetries")
    if delay := policy["delay"]:
        draft.put("restartPolicy.backoff", to_seconds(delay.value) or 1, delay)
    policy["window"].mark_different(
        "`window` is ignored: a container always counts as successfully started after it has run for one minute"
    )


def _convert_healthcheck(draft: ManifestDraft, check: ComposeSetting, *, stack: bool, safe_releases: bool) -> None:
    kind, *arguments = check["test"].value or [""]
    if check["disable"].value or kind == "NONE":
        draft.put("noHealthcheck", True, check)
        return
    if not any(check[key] for key in ("test", "interval", "timeout", "retries", "start_period")):
        check["disable"].accept("matches the default behavior")
        check["start_interval"].mark_no_effect("no health check is configured")
        return
    overrides = {
        "period": to_seconds(check["interval"].value),
        "timeout": to_seconds(check["timeout"].value),
        "failureThreshold": min(check["retries"].value or 0, THRESHOLD_MAX),
    }
    command = ["/bin/sh", "-c", " ".join(arguments)] if kind == "CMD-SHELL" else arguments
    probe: dict[str, Any] = {"exec": {"command": command}, **_CHECK_DEFAULTS} if kind else {"image": {}}
    probe |= {field: value for field, value in overrides.items() if value}
    draft.put("readinessProbe", probe, check["test"], check["disable"])
    for key, field in (("interval", "period"), ("timeout", "timeout"), ("retries", "failureThreshold")):
        check[key].accept(f"becomes spec.readinessProbe.{field}", f"readinessProbe.{field}")
    check["start_period"].accept("a container is not ready until it has passed its first health check")
    check["start_interval"].accept(
        "`start_interval` is not needed, because health checks already run more frequently while a container starts"
    )
    start_period_s = to_seconds(check["start_period"].value)
    if stack:
        draft.put("livenessProbe", {**probe, "initialDelay": start_period_s})
    # A rollout must not fail while Docker would still consider the container to be starting.
    retries = check["retries"].value or _CHECK_DEFAULTS["failureThreshold"]
    startup_s = start_period_s + retries * (overrides["period"] or _CHECK_DEFAULTS["period"])
    # The retries that exceed the maximum threshold extend the start period.
    grace_s = start_period_s + max(0, retries - THRESHOLD_MAX) * (overrides["period"] or _CHECK_DEFAULTS["period"])
    if safe_releases and grace_s:
        draft.put("readinessProbe.startPeriod", min(grace_s, _PROGRESS_DEADLINE_MAX_S))
    if startup_s > Rollout().progress_deadline_s:
        draft.put("rollout.progressDeadline", min(startup_s, _PROGRESS_DEADLINE_MAX_S))


def _convert_update(draft: ManifestDraft, update: ComposeSetting) -> None:
    order, parallelism = update["order"], update["parallelism"]
    count = "100%" if parallelism.value == 0 else parallelism.value or 1
    starts_first = order.value == "start-first"
    draft.put("rollout.maxSurge", count if starts_first else 0, order)
    draft.put("rollout.maxUnavailable", 0 if starts_first else count, parallelism)
    for key, field in (("delay", "pauseDuration"), ("monitor", "minReady")):
        if update[key]:
            draft.put(f"rollout.{field}", to_seconds(update[key].value), update[key])
    action = update["failure_action"]
    if action.value in ("rollback", "pause"):
        draft.put("rollout.autoRollback", action.value == "rollback", action)
    elif action.value == "continue":
        draft.put("rollout.autoRollback", False)
        action.mark_different(
            "the failure action `continue` is replaced with `pause`, because an update always stops when containers "
            "fail"
        )
    else:
        action.reject("must be `rollback`, `pause` or `continue`")
    ratio = update["max_failure_ratio"]
    if ratio.value:
        ratio.mark_different("`max_failure_ratio` is treated as 0, because an update always stops when containers fail")
    ratio.accept("matches the default behavior")
