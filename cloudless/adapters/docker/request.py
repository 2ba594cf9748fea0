"""What the engine is asked to create for an attempt: a pure function from the request to the engine's own document.

The document is that of `POST /containers/create` of the Engine API. Everything of a task's specification that matters
to a container is translated here and nowhere else.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from typing import Any

from cloudless.core.model import Device, Limits, Port, SecurityContext, Volume
from cloudless.core.network.names.resolver import merge_resolvers
from cloudless.core.tasks.environment import (
    build_variables,
    fill_directories,
    fill_ports,
    inside_ports,
    port_variables,
)
from cloudless.core.tasks.gpus import Gpu, GpuVendor
from cloudless.errors import Permanent
from cloudless.ports import ExecRequest, StartRequest

LABEL_TASK = "cloudless.task"
LABEL_ATTEMPT = "cloudless.attempt"
LABEL_AGENT = "cloudless.agent_id"
LABEL_PORTS = "cloudless.ports"
LABEL_VOLUME = "cloudless.volume."
"""Followed by the id of a persistent volume that no other task may have meanwhile."""
_LABEL_PREFIX = "cloudless."

LABEL_TTY = "cloudless.tty"
LOG_SIZE_MB = 20
MIB = 1024 * 1024
CPU_PERIOD_US = 100_000
CPU_QUOTA_MIN_US = 1_000
"""The kernel refuses less."""

_ALL_SYSTEM_PATHS = "systempaths=unconfined"
_TASK_ID = re.compile(r"[A-Za-z0-9_-][A-Za-z0-9._-]{0,127}")


def container_name(task_id: str, attempt: int) -> str:
    """Return the name that only this attempt's container has. Raises Permanent for what can be no task's id."""
    if not _TASK_ID.fullmatch(task_id):
        raise Permanent(f"{task_id!r} cannot be a task's id")
    return f"cloudless-{task_id}-{attempt}"


def volume_name(task_id: str, volume: str) -> str:
    """Return the name of a task's own volume."""
    return f"cloudless-{task_id}-{volume}"


def build_create(request: StartRequest, agent_id: str) -> dict[str, Any]:
    """Return the create document of an attempt of this agent. Raises Permanent for what no container can be."""
    spec = request.spec
    if not spec.image:
        raise Permanent("the task has no image", hint="the docker executor runs spec.image")
    inside = inside_ports(spec.ports, request.ports)
    environment = build_variables(request.task_id, spec.env, request.env, inside)
    variables = port_variables(inside)
    document: dict[str, Any] = {
        "Image": spec.image,
        "Env": [f"{name}={value}" for name, value in environment.items()],
        "Labels": _labels(request, agent_id),
        "ExposedPorts": {inner: {} for inner in _bindings(spec.ports, request.ports)},
        "StopTimeout": max(0, round(spec.stop_grace_s)),
        "HostConfig": _host_config(request, agent_id),
    }
    # As with other orchestrators: `command` replaces the image's entrypoint, `args` what it is given.
    if spec.command == ("",) and not spec.args:
        document["Entrypoint"] = []  # with [""] the engine would forget the image's command too
    elif spec.command:
        document["Entrypoint"] = [fill_directories(fill_ports(word, variables), request.env) for word in spec.command]
    if spec.args:
        document["Cmd"] = [fill_directories(fill_ports(word, variables), request.env) for word in spec.args]
    if request.networks:
        network, aliases = next(iter(request.networks.items()))
        fixed = {"IPAMConfig": {"IPv4Address": request.address}} if request.address else {}
        document["NetworkingConfig"] = {"EndpointsConfig": {network: {"Aliases": list(aliases), **fixed}}}
    optional = {
        "User": _user(spec.security_context),
        "WorkingDir": spec.working_dir,
        "StopSignal": spec.stop_signal,
        "Hostname": spec.container.hostname,
        "Tty": spec.container.tty,
        "OpenStdin": spec.container.stdin,
    }
    return {**document, **{name: value for name, value in optional.items() if value}}


def build_exec(request: ExecRequest) -> list[str]:
    """Return the words of a command inside the container, with port references replaced. Raises Permanent."""
    variables = port_variables(inside_ports(request.attempt.spec.ports, request.attempt.ports))
    words = [fill_directories(fill_ports(word, variables), request.attempt.env) for word in request.command]
    if not words or not words[0] or any("\0" in word for word in words):
        raise Permanent(f"{' '.join(words)!r} cannot be a command")
    return words


def _host_config(request: StartRequest, agent_id: str) -> dict[str, Any]:
    spec = request.spec
    security = spec.security_context
    config: dict[str, Any] = {
        # Who restarts what is decided by the agent alone.
        "RestartPolicy": {"Name": "no"},
        "LogConfig": _log_config(spec.log_size_mb or LOG_SIZE_MB),
        "PortBindings": {} if spec.container.host_network else _bindings(spec.ports, request.ports),
        "ReadonlyRootfs": security.read_only_root,
        "CapAdd": list(security.add_capabilities),
        "CapDrop": list(security.drop_capabilities),
        "Ulimits": [{"Name": one.name, "Soft": one.soft, "Hard": one.hard} for one in security.rlimits],
        "Mounts": [_mount(volume, request, agent_id) for volume in spec.volumes],
        **_limits(spec.limits),
        **_settings(request),
        **_confinement(security),
    }
    if security.privileged:
        config["Privileged"] = True
    if spec.requests.cpu_millicores:
        # A share in relation to others when the processors are short; 1024 is one core's worth.
        config["CpuShares"] = max(2, spec.requests.cpu_millicores * 1024 // 1000)
    for given in request.given:
        for name, target in given.targets.items():
            source = f"{given.directory}/{name}".removesuffix("/")
            config["Mounts"].append({"Type": "bind", "Source": source, "Target": target, "ReadOnly": True})
    _add_gpus(config, request.gpus)
    if security.private_tmp:
        config["Tmpfs"] = {"/tmp": "mode=1777", **spec.container.tmpfs}
    return config


def _log_config(size_mb: int) -> dict[str, Any]:
    """Return a driver whose output can be read back, bounded as that of processes: one file and an older one."""
    return {"Type": "json-file", "Config": {"max-size": f"{size_mb * 512}k", "max-file": "2"}}


def _settings(request: StartRequest) -> dict[str, Any]:
    """Return what differs from the engine's own defaults."""
    container = request.spec.container
    dns = merge_resolvers(request.resolver, container) if request.resolver else container.dns
    config = {
        "ExtraHosts": [f"{name}:{address}" for name, address in sorted(container.extra_hosts.items())],
        "Dns": list(dns.servers),
        "DnsSearch": list(dns.search),
        "DnsOptions": list(dns.options),
        "ShmSize": container.shm_mb * MIB,
        "Sysctls": dict(container.sysctls),
        "Devices": [_device(device) for device in container.devices],
        "NetworkMode": "host" if container.host_network else next(iter(request.networks), ""),
        "PidMode": "host" if container.host_pid else "",
        "IpcMode": "host" if container.host_ipc else "",
        "Tmpfs": dict(container.tmpfs),
        "GroupAdd": list(request.spec.security_context.supplemental_groups),
    }
    return {name: value for name, value in config.items() if value}


def _confinement(security: SecurityContext) -> dict[str, Any]:
    """Return the security options. One of them only Docker's client knows, which makes two empty lists of it."""
    options = [option for option in security.options if option != _ALL_SYSTEM_PATHS]
    unmasked: dict[str, Any] = {"MaskedPaths": [], "ReadonlyPaths": []} if _ALL_SYSTEM_PATHS in security.options else {}
    return unmasked | ({"SecurityOpt": options} if options else {})


def _device(device: Device) -> dict[str, str]:
    inside = device.container_path or device.path
    return {"PathOnHost": device.path, "PathInContainer": inside, "CgroupPermissions": "rwm"}


def _add_gpus(config: dict[str, Any], gpus: Sequence[Gpu]) -> None:
    """Hand GPUs over: NVIDIA's by the engine, which brings their libraries along, AMD's as plain devices."""
    if nvidia := [gpu.id for gpu in gpus if gpu.vendor is GpuVendor.NVIDIA]:
        config["DeviceRequests"] = [{"Driver": "nvidia", "DeviceIDs": nvidia, "Capabilities": [["gpu"]]}]
    others = [gpu for gpu in gpus if gpu.vendor is not GpuVendor.NVIDIA]
    if others:
        paths = sorted({path for gpu in others for path in gpu.devices})
        config["Devices"] = [*config.get("Devices", ()), *(_device(Device(path=path)) for path in paths)]
        # As numbers: the image may have no such groups, or others of these names.
        groups = sorted({group for gpu in others for group in gpu.groups})
        config["GroupAdd"] = [*config.get("GroupAdd", ()), *map(str, groups)]


def _limits(limits: Limits) -> dict[str, Any]:
    config: dict[str, Any] = {}
    if limits.cpu_millicores:
        # Not as `NanoCpus`: of those the engine refuses more than the node has, though they would be no limit.
        quota_us = max(CPU_QUOTA_MIN_US, limits.cpu_millicores * CPU_PERIOD_US // 1000)
        config |= {"CpuPeriod": CPU_PERIOD_US, "CpuQuota": quota_us}
    if limits.memory_mb:
        # As much with swap as without: no swap, which would only make the end slower.
        config["Memory"] = config["MemorySwap"] = limits.memory_mb * MIB
    if limits.pids:
        config["PidsLimit"] = limits.pids
    return config


def exclusive_volumes(request: StartRequest) -> tuple[str, ...]:
    """Return the ids of the persistent volumes that the task has to itself, and its locks on claims."""
    alone = {volume.name for volume in request.spec.volumes if not volume.shared and not volume.claim}
    ids = (path.name for name, path in sorted(request.volumes.items()) if name in alone)
    return (*ids, *sorted(set(request.locks.values())))


def _mount(volume: Volume, request: StartRequest, agent_id: str) -> dict[str, Any]:
    mount: dict[str, Any] = {"Target": volume.mount_path, "ReadOnly": volume.read_only}
    if volume.host_path:
        passed_on = {"BindOptions": {"Propagation": volume.propagation}} if volume.propagation else {}
        return {**mount, "Type": "bind", "Source": volume.host_path, **passed_on}
    if source := request.sources.get(volume.name) or request.volumes.get(volume.name):
        return {**mount, "Type": "bind", "Source": str(source)}
    no_copy = {"NoCopy": True} if volume.no_copy else {}
    if volume.volume_name:
        driver = {"Name": volume.driver, "Options": dict(volume.driver_options)}
        how = {"DriverConfig": driver} if volume.driver else {}
        return {**mount, "Type": "volume", "Source": volume.volume_name, "VolumeOptions": how | no_copy}
    task_id = request.task_id
    options: dict[str, Any] = {"Labels": {LABEL_TASK: task_id, LABEL_AGENT: agent_id}, **no_copy}
    if volume.size_mb:
        # The only bound that every file system knows: a volume in memory.
        size = {"type": "tmpfs", "device": "tmpfs", "o": f"size={volume.size_mb}m,mode=1777"}
        options["DriverConfig"] = {"Name": "local", "Options": size}
    return {**mount, "Type": "volume", "Source": volume_name(task_id, volume.name), "VolumeOptions": options}


def _user(security: SecurityContext) -> str:
    group = security.run_as_group_name or security.run_as_group
    if not security.names_user:
        if group is not None:
            raise Permanent("runAsGroup needs runAsUser with the docker executor")
        return ""
    return f"{security.run_as_user_name or security.run_as_user}" + ("" if group is None else f":{group}")


def _labels(request: StartRequest, agent_id: str) -> dict[str, str]:
    return {
        **request.spec.container.labels,
        **{_LABEL_PREFIX + name: value for name, value in request.labels.items()},
        **{LABEL_VOLUME + volume_id: "" for volume_id in exclusive_volumes(request)},
        LABEL_TASK: request.task_id,
        LABEL_ATTEMPT: str(request.attempt),
        LABEL_AGENT: agent_id,
        **({LABEL_TTY: "true"} if request.spec.container.tty else {}),
        LABEL_PORTS: json.dumps(dict(request.ports), sort_keys=True),
    }


def _bindings(ports: tuple[Port, ...], outside: Mapping[str, int]) -> dict[str, list[dict[str, str]]]:
    """Return the engine's port map: "80/tcp" → the host's numbers."""
    protocols = {port.name: port.protocol.value for port in ports}
    bindings: dict[str, list[dict[str, str]]] = {}
    for name, inner in inside_ports(ports, outside).items():
        bindings.setdefault(f"{inner}/{protocols.get(name, 'tcp')}", []).append({"HostPort": str(outside[name])})
    return bindings
