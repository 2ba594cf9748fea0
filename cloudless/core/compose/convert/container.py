"""Convert a service's container settings, such as its command, environment, user, isolation and logging."""

from __future__ import annotations

import re

from cloudless.core import feature_gates
from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.compose.convert.quantities import is_number, to_seconds, to_size_quantity
from cloudless.core.compose.convert.sidecars import is_joining
from cloudless.core.manifest.declarations.task import VARIABLES_MAX

_FIELDS_BY_KEY = {
    "working_dir": "workingDir",
    "hostname": "hostname",
    "tty": "tty",
    "stdin_open": "stdin",
    "stop_signal": "stopSignal",
    "dns": "dns.servers",
    "dns_opt": "dns.options",
    "privileged": "securityContext.privileged",
    "read_only": "securityContext.readOnlyRoot",
    "cap_add": "securityContext.capabilities.add",
    "cap_drop": "securityContext.capabilities.drop",
    "group_add": "securityContext.supplementalGroups",
}
_CLI_ONLY_KEYS = ("attach", "develop", "profiles")
_LOG_SIZE = re.compile(r"([0-9]{1,15}(?:\.[0-9]+)?) ?([kmg]?)b?", re.IGNORECASE)
_LOGS_STORED_ON_NODES = "logs are stored on the nodes, and you can read them with `cloudless compose logs`"
_DEFAULT_LOG_FILE_COUNTS = {"json-file": 1, "local": 5}
"""The logging drivers that support reading logs, and the default number of log files for each driver."""


def convert_container(draft: ManifestDraft, facts: DeploymentFacts) -> None:
    _convert_command(draft)
    for key, field in _FIELDS_BY_KEY.items():
        draft.copy(field, draft[key])
    for domain in draft["dns_search"]:
        if domain.value == ".":
            domain.mark_different("this setting is not applied: the project's domain is always in the DNS search list")
        else:
            draft.add("dns.search", domain.value, domain)
    for key in _CLI_ONLY_KEYS:
        draft[key].mark_no_effect("this setting only affects Compose commands, not the container")
    # Manifests enable an init process by default, which prevents images that use s6 from starting.
    draft.put("init", bool(draft["init"].value), draft["init"])
    if grace := draft["stop_grace_period"]:
        draft.put("stopGrace", to_seconds(grace.value), grace)
    if size := draft["shm_size"]:
        draft.put("shmSize", to_size_quantity(size.value), size)
    _convert_environment(draft, draft["environment"])
    _convert_mappings(draft)
    _convert_user(draft)
    _convert_isolation(draft)
    _convert_oom_score(draft, facts)
    _convert_logging(draft, draft["logging"])


def parse_user(user: str) -> dict[str, int | str]:
    """Convert `USER[:GROUP]` to manifest fields."""
    names = zip(("runAsUser", "runAsGroup"), user.split(":", 1), strict=False)
    return {field: int(name) if is_number(name) else name for field, name in names if name}


def _convert_command(draft: ManifestDraft) -> None:
    entrypoint, command = draft["entrypoint"], draft["command"]
    if entrypoint.value:
        draft.copy("command", entrypoint)
    elif entrypoint:  # An empty entrypoint clears the image's entrypoint.
        draft.put("command", command.value or [""], entrypoint, command)
        return
    if command.value:
        draft.copy("args", command)
    else:
        command.mark_no_effect("`command` is empty, so the image's default command is used")


def _convert_environment(draft: ManifestDraft, environment: ComposeSetting) -> None:
    count = sum(isinstance(value, str) for value in (environment.value or {}).values())
    if count > VARIABLES_MAX:
        environment.reject_excess(
            f"the service has {count:,} variables, but the limit is {VARIABLES_MAX:,}; remove the variables that it "
            "does not use, or move them to a file and mount it with `configs`"
        )
    for variable in environment:
        if isinstance(variable.value, str):
            draft.put_entry("env", variable.key, variable.value, variable)
        else:
            variable.mark_no_effect("the variable has no value and is not set in the local environment")


def _convert_mappings(draft: ManifestDraft) -> None:
    for setting in draft["sysctls"]:
        draft.put_entry("sysctls", setting.key, setting.value, setting)
    for host in draft["extra_hosts"]:
        name, _, address = host.value.partition("=")
        if name in draft.spec.get("extraHosts", {}):
            host.reject(f"the host name {name} already has an address; only one address per host name is supported")
        draft.put_entry("extraHosts", name, address, host)
    for limit in draft["ulimits"]:
        bounds = limit.value if isinstance(limit.value, dict) else {"soft": limit.value, "hard": limit.value}
        amounts = {
            bound: "unlimited" if bounds.get(bound) == -1 else bounds.get(bound, 0) for bound in ("soft", "hard")
        }
        draft.put_entry("securityContext.rlimits", limit.key, amounts, limit)


def _convert_user(draft: ManifestDraft) -> None:
    setting = draft["user"]
    for field, name in parse_user(str(setting.value or "")).items():
        draft.put(f"securityContext.{field}", name, setting)
    if setting.value in ("", ":"):  # This results from `$UID:$GID`, because shells do not export these variables.
        setting.mark_no_effect("`user` is empty, so the image's default user is used")


def _convert_isolation(draft: ManifestDraft) -> None:
    for key, field, private_modes in (("pid", "hostPid", ("",)), ("ipc", "hostIpc", ("", "private", "shareable"))):
        if draft[key].value == "host":
            draft.put(field, True, draft[key])
        elif not is_joining(draft[key]):
            draft[key].allow(*private_modes, otherwise="this value is not supported; use `host` or `service:NAME`")
    for option in draft["security_opt"]:
        draft.add("securityContext.options", option.value, option)
    for device in draft["devices"]:
        source, target = device["source"], device["target"]
        container_path = {} if target.value in (None, source.value) else {"containerPath": target.value}
        if "=" in source.value:
            source.reject(
                "this device name is not supported: specify the device by its path, or use `gpus` to request GPUs"
            )
        draft.add("devices", {"path": source.value, **container_path}, source, target)
        device["permissions"].allow(
            "rwm",
            "rw",
            "mrw",
            otherwise="restricting device permissions is not supported: devices are always readable and writable",
        )
    for mount in draft["tmpfs"]:
        path, _, options = mount.value.partition(":")
        draft.put_entry("tmpfs", path.rstrip("/"), options, mount)
    draft["oom_kill_disable"].allow(
        False,
        otherwise="disabling the OOM killer is not supported: a container that exceeds its memory limit is killed",
    )


def _convert_oom_score(draft: ManifestDraft, facts: DeploymentFacts) -> None:
    score = draft["oom_score_adj"]
    if facts.supports(feature_gates.SAFE_DEFAULTS):
        draft.copy("oomScoreAdj", score)
    else:
        score.mark_different("this setting is not applied until you run `cloudless cluster upgrade --finish`")


def _convert_logging(draft: ManifestDraft, logging: ComposeSetting) -> None:
    driver, options = logging["driver"], logging["options"]
    if driver.value in ("journald", "none"):
        driver.mark_different(f"this logging driver is not used: {_LOGS_STORED_ON_NODES}")
    else:
        driver.allow(
            *_DEFAULT_LOG_FILE_COUNTS,
            otherwise=f"this logging driver is not supported: {_LOGS_STORED_ON_NODES}; to deploy without the "
            "driver, pass `--ignore logging`",
        )
    size, files = options["max-size"], options["max-file"]
    options["compress"].mark_no_effect("this option is ignored, because log compression does not change the log output")
    for option in options:
        if option.key not in ("max-size", "max-file", "compress"):
            option.mark_different(f"this logging option is not used: {_LOGS_STORED_ON_NODES}")
    if not size:
        files.mark_no_effect("`max-file` has no effect unless `max-size` is set")
    elif (match := _LOG_SIZE.fullmatch(str(size.value))) and is_number(files.value or 1):
        count = int(files.value or _DEFAULT_LOG_FILE_COUNTS.get(driver.value, 1))
        size_bytes = float(match[1]) * 1000 ** " kmg".index(match[2].lower() or " ") * count
        draft.put("logSize", to_size_quantity(int(size_bytes)), size, files)
    else:
        size.reject("`max-size` must be a size such as `10m`, and `max-file` must be a number")
