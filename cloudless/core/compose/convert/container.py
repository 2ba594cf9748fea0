"""What a service's container runs, and the settings that a manifest has under another name."""

from __future__ import annotations

import re

from cloudless.core.compose.convert.amounts import is_number, to_amount, to_seconds
from cloudless.core.compose.convert.draft import Draft
from cloudless.core.compose.convert.ledger import Line

_RENAMED = {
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
_FOR_THE_COMMAND = ("attach", "develop", "profiles")
_LOG_SIZE = re.compile(r"([0-9]{1,15}(?:\.[0-9]+)?) ?([kmg]?)b?", re.IGNORECASE)
_KEPT_BY_NODES = "nodes keep the output, for `cloudless compose logs`"
_LOG_FILES = {"json-file": 1, "local": 5}
"""The drivers whose output can be read back, and how many files each keeps by default."""


def convert_container(draft: Draft) -> None:
    _convert_command(draft)
    for key, field in _RENAMED.items():
        draft.copy(field, draft[key])
    for domain in draft["dns_search"]:
        if domain.value == ".":
            domain.differ("is not set: the project's own domain is searched")
        else:
            draft.add("dns.search", domain.value, domain)
    for key in _FOR_THE_COMMAND:
        draft[key].pass_over("tells Compose's own commands what to do")
    # Ours has one by default, under which an image with s6 does not start.
    draft.put("init", bool(draft["init"].value), draft["init"])
    if grace := draft["stop_grace_period"]:
        draft.put("stopGrace", to_seconds(grace.value), grace)
    if size := draft["shm_size"]:
        draft.put("shmSize", to_amount(size.value), size)
    _convert_mappings(draft)
    _convert_user(draft)
    _convert_isolation(draft)
    _convert_logging(draft, draft["logging"])


def _convert_command(draft: Draft) -> None:
    entrypoint, command = draft["entrypoint"], draft["command"]
    if entrypoint.value:
        draft.copy("command", entrypoint)
    elif entrypoint:  # an empty one takes the image's away
        draft.put("command", command.value or [""], entrypoint, command)
        return
    if command.value:
        draft.copy("args", command)
    else:
        command.pass_over("is empty, so the image's holds")


def _convert_mappings(draft: Draft) -> None:
    for variable in draft["environment"]:
        if isinstance(variable.value, str):
            draft.enter("env", variable.key, variable.value, variable)
        else:
            variable.pass_over("has no value, and none is set where the command runs")
    for setting in draft["sysctls"]:
        draft.enter("sysctls", setting.key, setting.value, setting)
    for host in draft["extra_hosts"]:
        name, _, address = host.value.partition("=")
        if name in draft.spec.get("extraHosts", {}):
            host.refuse(f"is a second address of {name}: a name has one")
        draft.enter("extraHosts", name, address, host)
    for limit in draft["ulimits"]:
        bounds = limit.value if isinstance(limit.value, dict) else {"soft": limit.value, "hard": limit.value}
        amounts = {
            bound: "unlimited" if bounds.get(bound) == -1 else bounds.get(bound, 0) for bound in ("soft", "hard")
        }
        draft.enter("securityContext.rlimits", limit.key, amounts, limit)


def _convert_user(draft: Draft) -> None:
    line = draft["user"]
    for field, name in zip(("runAsUser", "runAsGroup"), str(line.value or "").split(":", 1), strict=False):
        if name:
            draft.put(f"securityContext.{field}", int(name) if is_number(name) else name, line)
    if line.value in ("", ":"):  # as of `$UID:$GID`, which shells do not export
        line.pass_over("is empty, so the image's holds")


def _convert_isolation(draft: Draft) -> None:
    for key, field, own in (("pid", "hostPid", ("",)), ("ipc", "hostIpc", ("", "private", "shareable"))):
        if draft[key].value == "host":
            draft.put(field, True, draft[key])
        else:
            draft[key].allow(*own, otherwise="is not supported: services may run on different nodes; only host is")
    for option in draft["security_opt"]:
        draft.add("securityContext.options", option.value, option)
    for device in draft["devices"]:
        source, target = device["source"], device["target"]
        other = {} if target.value in (None, source.value) else {"containerPath": target.value}
        if "=" in source.value:
            source.refuse("is not supported: name a device by its path, and ask for GPUs by `gpus`")
        draft.add("devices", {"path": source.value, **other}, source, target)
        device["permissions"].allow("rwm", "rw", "mrw", otherwise="is not supported: a device can be read and written")
    for mount in draft["tmpfs"]:
        path, _, options = mount.value.partition(":")
        draft.enter("tmpfs", path.rstrip("/"), options, mount)
    draft["oom_kill_disable"].allow(False, otherwise="is not supported: a task beyond its memory limit is killed")


def _convert_logging(draft: Draft, logging: Line) -> None:
    driver, options = logging["driver"], logging["options"]
    if driver.value in ("journald", "none"):
        driver.differ(f"is not used: {_KEPT_BY_NODES}")
    else:
        driver.allow(*_LOG_FILES, otherwise=f"is not supported: {_KEPT_BY_NODES}; if that will do, `--ignore logging`")
    size, files = options["max-size"], options["max-file"]
    options["compress"].pass_over("changes nothing that can be read")
    for option in options:
        if option.key not in ("max-size", "max-file", "compress"):
            option.differ(f"is not used: {_KEPT_BY_NODES}")
    if not size:
        files.pass_over("needs max-size")
    elif (found := _LOG_SIZE.fullmatch(str(size.value))) and is_number(files.value or 1):
        count = int(files.value or _LOG_FILES.get(driver.value, 1))
        size_bytes = float(found[1]) * 1000 ** " kmg".index(found[2].lower() or " ") * count
        draft.put("logSize", to_amount(int(size_bytes)), size, files)
    else:
        size.refuse("must be a size like 10m, and max-file a number")
