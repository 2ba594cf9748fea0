"""Replace the manifest fields in a message with the keys that a user writes in a Compose file.

Validators, coordinators and agents of all versions describe workloads by their manifest fields. The replacement is
only for display. It changes a known field if it starts with `spec.` or a backtick, and leaves all other text as it is.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Iterable, Mapping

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
    "readinessProbe": "healthcheck",
    "replicas": "deploy.replicas",
    "resources": "deploy.resources",
    "resources.limits.cpu": "cpus",
    "resources.limits.memory": "mem_limit",
    "resources.limits.pids": "pids_limit",
    "restartPolicy": "restart",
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

_PHRASES = {
    "`spec.ports` or `discoverPorts`": "`ports` or `expose`",
    "`publish`, `hostPort` or `ingress`": "`ports` or `x-cloudless.ingress`",
    "`publish` or `hostPort`": "`ports`",
    "a `hostPort`": "a host port",
    "a different `hostPort`": "a different host port",
    "`hostPort`": "the host port",
    "set hostPort to 0 to use a free port": "change the host port in `ports`",
    "`containerPort`": "the container port",
    "`hostPath`": "a bind mount",
    "`mountPath": "`target",
    "`subPath": "`volume.subpath",
    "`volumeName`": "`name` for the volume",
    "`persistent: true`": "`type: volume`",
    "`mode: PER_NODE`": "`deploy.mode: global`",
    "`minReady`": "`deploy.update_config.monitor`",
    "`runAsUser`": "`user`",
    "`NEVER`": "`never`",
    " or remove `rollout.overlapVolumes`": "",
    "the RECREATE strategy, or ROLLING_UPDATE with `maxUnavailable: 1`": "`deploy.update_config.order: stop-first`",
    "restartPolicy ALWAYS": "`restart: always` or `unless-stopped`",
    "autoRollback is off": "`failure_action` is not `rollback`",
    "use placement.nodeSelector": "use `deploy.placement.constraints`",
    "apply both manifests together": "deploy both in one Compose project",
    "from the manifest": "from the Compose file",
    "apply the manifest again": "run `cloudless compose up` again",
    "applying this manifest": "this deployment",
}
"""Nested fields and values, which have no equivalent key of their own."""

_PATH = r"[a-z]\w*(?:\.\w+|\[\d*\])*"
_QUALIFIED = re.compile(rf"(?<![^\s`(])spec\.({_PATH})")
_QUOTED = re.compile(rf"(?<=`)(?=[a-z]+[A-Z.])({_PATH})(?=`)")
_SUBJECT = re.compile(r"^spec\.(volumes|ports|rollout|after|replicas|secrets): ")


def to_compose_terms(message: str, *, is_extension: bool = False) -> str:
    """`is_extension` means that the message is about `x-cloudless`, where the user writes manifest fields."""
    if not is_extension:
        for phrase, replacement in _PHRASES.items():
            message = message.replace(phrase, replacement)
        message = _QUOTED.sub(_replace_field, message)
    return _QUALIFIED.sub(_replace_field, message)


def merge_warnings(warnings: Mapping[str, Iterable[str]]) -> list[str]:
    """Return each of the services' warnings once, in Compose terms and with the names of the affected services."""
    services: dict[str, list[str]] = {}
    for service, messages in warnings.items():
        for message in dict.fromkeys(messages):
            services.setdefault(to_compose_terms(_SUBJECT.sub("", message)), []).append(service)
    return [f"{', '.join(names)}: {message}" for message, names in services.items()]


def _replace_field(match: re.Match[str]) -> str:
    parts = re.sub(r"\[\d*\]", "", match[1]).split(".")
    if not _is_field(parts):
        return match[0]
    prefixes = (".".join(parts[:length]) for length in range(len(parts), 0, -1))
    return next((_KEYS[prefix] for prefix in prefixes if prefix in _KEYS), f"x-cloudless.{match[1]}")


def _is_field(parts: list[str]) -> bool:
    return any(path[: len(parts)] == parts[: len(path)] for path in _list_field_paths())


@functools.cache
def _list_field_paths() -> list[list[str]]:
    from cloudless.core.manifest.declarations import SECTIONS  # slow to import, and most messages name no field

    return [field.path.split(".") for fields in SECTIONS.values() for field in fields]
