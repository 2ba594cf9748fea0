"""When a service starts, counts as healthy, starts again and is updated.

Compose and Swarm read some of this differently: without a word Compose never restarts a container and Swarm always
does, and only Swarm replaces one that is unhealthy. A project is read as a stack if it has a key that only Swarm knows.
`placement` and `update_config` say that of their own service alone: people add them to Compose files for a cluster.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from cloudless.core.compose.convert.amounts import is_number, to_seconds
from cloudless.core.compose.convert.draft import Draft
from cloudless.core.compose.convert.ledger import Line
from cloudless.core.compose.convert.values import Needs
from cloudless.core.manifest.probes import THRESHOLD_MAX

_OF_SWARM = ("rollback_config", "endpoint_mode", "labels")
_RESTARTS = {
    **dict.fromkeys(("no", "none"), "NEVER"),
    **dict.fromkeys(("always", "unless-stopped", "any"), "ALWAYS"),
    "on-failure": "ON_FAILURE",
}
_CONDITIONS = {"service_started": "STARTED", "service_healthy": "READY", "service_completed_successfully": "COMPLETED"}
_CHECK_DEFAULTS = {"period": 30, "timeout": 30, "failureThreshold": 3}


def is_stack(document: Mapping[str, Any]) -> bool:
    deploys = [service.get("deploy") or {} for service in document.get("services", {}).values()]
    return any((network or {}).get("driver") == "overlay" for network in document.get("networks", {}).values()) or any(
        deploy.get("mode", "replicated") != "replicated" or any(map(deploy.get, _OF_SWARM)) for deploy in deploys
    )


def convert_lifecycle(draft: Draft, *, stack: bool) -> None:
    _convert_restart(draft, stack=stack)
    _convert_healthcheck(draft, draft["healthcheck"], stack=stack)
    _convert_update(draft, draft["deploy"]["update_config"])
    draft["deploy"]["rollback_config"].differ("is not used: a rollback goes as update_config says")


def convert_start_order(draft: Draft, drafts: Mapping[str, Draft], needs: Needs) -> None:
    """`drafts` are those of all services that get a workload."""
    for awaited in draft["depends_on"]:
        other, condition = drafts.get(awaited.key), awaited["condition"]
        if other is None or other.spec.get("replicas") == 0:
            awaited.pass_over("names a service that is not started")
            continue
        wanted = _CONDITIONS.get(condition.value or "service_started", condition.value)
        draft.add("after", {"workload": other.name, "condition": wanted}, condition)
        awaited["required"].honour("it is waited for if it is started")
        if awaited["restart"].value:
            needs.restarts.setdefault(draft.service.key, []).append(awaited.key)
        awaited["restart"].honour("says whether `compose up` restarts it with the other")
        _prepare(other, wanted, condition)


def _prepare(awaited: Draft, wanted: str, condition: Line) -> None:
    """Have a service tell what another one waits for."""
    if wanted == "READY" and "readinessProbe" not in awaited.spec:
        if awaited["healthcheck"]["disable"].value or awaited["healthcheck"]["test"].value == ["NONE"]:
            condition.refuse(f"waits for a healthcheck that {awaited.service.key} has switched off")
        awaited.put("readinessProbe", {"image": {}})
    if wanted == "COMPLETED" and awaited.spec["restartPolicy"]["policy"] == "ALWAYS":
        if awaited["restart"] or awaited["deploy"]["restart_policy"]["condition"]:
            condition.refuse(f"waits for {awaited.service.key}, which always restarts and so never completes")
        awaited.put("restartPolicy.policy", "ON_FAILURE")


def _convert_restart(draft: Draft, *, stack: bool) -> None:
    restart, policy = draft["restart"], draft["deploy"]["restart_policy"]
    said, condition = str(restart.value or ""), policy["condition"]
    is_job = str(draft["deploy"]["mode"].value).endswith("-job")
    is_lasting = stack or policy or draft["deploy"]["update_config"] or draft["deploy"]["placement"].value
    default = "on-failure" if is_job else "any" if is_lasting else "no"
    name, _, retries = (condition.value or said or default).partition(":")
    if name not in _RESTARTS:
        (condition or restart).refuse(f"must be one of {', '.join(_RESTARTS)}")
    draft.put("restartPolicy.policy", _RESTARTS.get(name, "NEVER"), restart, condition)
    if retries := policy["max_attempts"].value or retries:
        draft.put("restartPolicy.maxRetries", int(retries) if is_number(retries) else retries)
    policy["max_attempts"].honour("becomes spec.restartPolicy.maxRetries", "restartPolicy.maxRetries")
    if delay := policy["delay"]:
        draft.put("restartPolicy.backoff", to_seconds(delay.value) or 1, delay)
    policy["window"].differ("is a minute: a task that runs so long has started well")


def _convert_healthcheck(draft: Draft, check: Line, *, stack: bool) -> None:
    kind, *words = check["test"].value or [""]
    if check["disable"].value or kind == "NONE":
        check.honour("no check decides whether it is ready")
        return
    if not any(check[key] for key in ("test", "interval", "timeout", "retries", "start_period")):
        check["disable"].honour("is always so")
        check["start_interval"].pass_over("there is no check")
        return
    said = {
        "period": to_seconds(check["interval"].value),
        "timeout": to_seconds(check["timeout"].value),
        "failureThreshold": min(check["retries"].value or 0, THRESHOLD_MAX),
    }
    command = ["/bin/sh", "-c", " ".join(words)] if kind == "CMD-SHELL" else words
    probe: dict[str, Any] = {"exec": {"command": command}, **_CHECK_DEFAULTS} if kind else {"image": {}}
    probe |= {field: value for field, value in said.items() if value}
    draft.put("readinessProbe", probe, *(check[key] for key in ("test", "interval", "timeout", "retries", "disable")))
    check["start_period"].honour("a task is not ready until it has passed once")
    check["start_interval"].honour("a task that starts is asked more often")
    if stack:
        draft.put("livenessProbe", {**probe, "initialDelay": to_seconds(check["start_period"].value)})


def _convert_update(draft: Draft, update: Line) -> None:
    order, together = update["order"], update["parallelism"]
    count = "100%" if together.value == 0 else together.value or 1
    starts_first = order.value == "start-first"
    draft.put("rollout.maxSurge", count if starts_first else 0, order)
    draft.put("rollout.maxUnavailable", 0 if starts_first else count, together)
    for key, field in (("delay", "pauseDuration"), ("monitor", "minReady")):
        if update[key]:
            draft.put(f"rollout.{field}", to_seconds(update[key].value), update[key])
    action = update["failure_action"]
    if action.value in ("rollback", "pause"):
        draft.put("rollout.autoRollback", action.value == "rollback", action)
    elif action.value == "continue":
        draft.put("rollout.autoRollback", False)
        action.differ("is pause: an update does not go on past tasks that fail")
    else:
        action.refuse("must be rollback, pause or continue")
    ratio = update["max_failure_ratio"]
    if ratio.value:
        ratio.differ("is 0: an update does not go on past tasks that fail")
    ratio.honour("is always so")
