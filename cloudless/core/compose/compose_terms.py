"""Replace the manifest fields in a message with Compose keys, and "workload" and "task" with Compose's nouns.

Validators, coordinators and agents of all versions describe workloads by their manifest fields. The replacement is
only for display. It changes a known field if it starts with `spec.` or a backtick, and leaves all other text as it is.
A message that Compose users can see must therefore mark its fields in this way, and suit both kinds of file.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from functools import partial

from cloudless.core.manifest.declarations import SECTIONS
from cloudless.core.text.compose_nouns import rewrite_own_text, to_compose_nouns

_FIELD_PATHS = [field.path.split(".") for fields in SECTIONS.values() for field in fields]
_KEYS = {
    **{key: key for key in "image ports volumes secrets networks hostname tmpfs devices sysctls dns".split()},
    "after": "depends_on",
    "aliases": "networks.NAME.aliases",
    "args": "command",
    "command": "entrypoint",
    "containerLabels": "labels",
    "env": "environment",
    "extraHosts": "extra_hosts",
    "files": "configs",
    "hostIpc": "ipc: host",
    "hostNetwork": "network_mode: host",
    "hostPid": "pid: host",
    "imagePullPolicy": "pull_policy",
    "logSize": "logging.options.max-size",
    "mode": "deploy.mode",
    "noNetwork": "network_mode: none",
    "placement": "deploy.placement",
    "placement.nodeSelector": "deploy.placement.constraints",
    "readinessProbe": "healthcheck",
    "replicas": "deploy.replicas",
    "resources": "deploy.resources",
    "resources.limits.cpu": "cpus",
    "resources.limits.memory": "mem_limit",
    "resources.limits.pids": "pids_limit",
    "restartPolicy": "restart",
    "rollout.autoRollback": "deploy.update_config.failure_action",
    "securityContext.capabilities.add": "cap_add",
    "securityContext.options": "security_opt",
    "securityContext.privileged": "privileged",
    "securityContext.readOnlyRoot": "read_only",
    "securityContext.rlimits": "ulimits",
    "securityContext.runAsGroup": "user",
    "securityContext.runAsUser": "user",
    "shmSize": "shm_size",
    "stopGrace": "stop_grace_period",
    "stopSignal": "stop_signal",
    "workingDir": "working_dir",
}
"""The Compose key for a field and everything below it. Any other field is set in `x-cloudless`."""

_NESTED_KEYS = {
    "containerPort": "ports.target",
    "hostPath": "type: bind",
    "hostPort": "ports.published",
    "minReady": "deploy.update_config.monitor",
    "mountPath": "target",
    "runAsUser": "user",
    "subPath": "volume.subpath",
    "volumeName": "volumes.NAME.name",
}
"""The Compose keys for the fields that messages name without their parents."""

_SETTINGS = {
    ("imagePullPolicy", "NEVER"): "pull_policy: never",
    ("mode", "PER_NODE"): "deploy.mode: global",
    ("persistent", "true"): "type: volume",
    ("rollout.maxUnavailable", "1"): "deploy.update_config.order: stop-first",
    ("rollout.overlapVolumes", "false"): "deploy.update_config.order: stop-first",
}
"""The Compose settings for the fields whose values differ too."""

_CHANGES = {"preDeploy": "pre_start", "volumes.folder": "mounted files"}
"""The names of changed fields that take precedence over `_KEYS` in a list of changes."""

_DETAILS = {
    "readinessProbe.exec": "healthcheck.test",
    "readinessProbe.failureThreshold": "healthcheck.retries",
    "readinessProbe.period": "healthcheck.interval",
    "readinessProbe.startPeriod": "healthcheck.start_period",
    "resources.requests": "deploy.resources.reservations",
    "resources.requests.cpu": "deploy.resources.reservations.cpus",
    "restartPolicy.backoff": "deploy.restart_policy.delay",
    "restartPolicy.maxRetries": "deploy.restart_policy.max_attempts",
    "restartPolicy.policy": "restart",
    "rollout.minReady": "deploy.update_config.monitor",
    "rollout.pauseDuration": "deploy.update_config.delay",
}
"""The exact keys of fields whose values are shown."""

DISPLAY_KEYS = _KEYS | _CHANGES | _DETAILS
"""The keys of `name_field`, from which the console's table is generated."""

_PATH = r"[a-z]\w*(?:\.\w+|\[\d*\])*"
_QUALIFIED = re.compile(rf"(?<![^\s`(])spec\.({_PATH})")
_QUOTED = re.compile(rf"(?<=`)({_PATH})(?:: ([^`]+))?(?=`)")
_SUBJECT = re.compile(r"^spec\.(volumes|ports|rollout|after|replicas|secrets): ")


def to_compose_terms(message: str, *, is_extension: bool = False) -> str:
    """`is_extension` means that the message is about `x-cloudless`, where the user writes manifest fields."""
    return to_compose_nouns(rewrite_own_text(message, partial(_replace_fields, is_extension=is_extension)))


def _replace_fields(message: str, *, is_extension: bool) -> str:
    if not is_extension:
        message = _QUOTED.sub(_replace_quoted, message)
    return _QUALIFIED.sub(_replace_field, message)


def merge_warnings(warnings: Mapping[str, Iterable[str]]) -> list[str]:
    """Return each of the services' warnings once, in Compose terms and with the names of the affected services."""
    services: dict[str, list[str]] = {}
    for service, messages in warnings.items():
        for message in dict.fromkeys(messages):
            services.setdefault(to_compose_terms(_SUBJECT.sub("", message)), []).append(service)
    return [f"{', '.join(names)}: {message}" for message, names in services.items()]


def name_changes(fields: Iterable[str]) -> list[str]:
    """Return the Compose key of each changed field once. The note in `image (pushed)` is dropped."""
    paths = (field.partition(" (")[0].replace("[]", "").split(".") for field in fields)
    return list(dict.fromkeys(_find_key(parts, _KEYS | _CHANGES) or parts[0] for parts in paths))


def has_compose_key(path: str) -> bool:
    """Return False for a field that is set in `x-cloudless`."""
    return bool(_find_key(re.split(r"[.\[ ]", path), _KEYS | _CHANGES))


def name_field(path: str) -> str:
    """Return the Compose key of a field or of one of its entries, such as `environment.MODE` for `env.MODE`."""
    field = path.partition(" (")[0].replace("[]", "")
    prefixes = (prefix for prefix in DISPLAY_KEYS if f"{field}.".startswith(f"{prefix}."))
    prefix = max(prefixes, key=len, default="")
    return DISPLAY_KEYS.get(prefix, "") + field.removeprefix(prefix)


def _find_key(parts: list[str], keys: Mapping[str, str]) -> str:
    prefixes = (".".join(parts[:length]) for length in range(len(parts), 0, -1))
    return next((keys[prefix] for prefix in prefixes if prefix in keys), "")


def _replace_quoted(match: re.Match[str]) -> str:
    field, value = match.groups()
    if key := _NESTED_KEYS.get(field):
        return f"{key}: {value}" if value else key
    if value:
        return _SETTINGS.get((field, value), match[0])
    # A lowercase word, such as `command`, may already be a Compose key.
    return _replace_field(match) if re.match("[a-z]+[A-Z.]", field) else field


def _replace_field(match: re.Match[str]) -> str:
    parts = re.sub(r"\[\d*\]", "", match[1]).split(".")
    if not _is_field(parts):
        return match[0]
    return _find_key(parts, _KEYS) or f"x-cloudless.{match[1]}"


def _is_field(parts: list[str]) -> bool:
    return any(path[: len(parts)] == parts[: len(path)] for path in _FIELD_PATHS)
