"""Check what no field of a specification can tell alone."""

from __future__ import annotations

from cloudless.core.manifest.container import check_container
from cloudless.core.manifest.files import is_name, is_path
from cloudless.core.model import (
    ExecutorKind,
    ImagePullPolicy,
    PortProtocol,
    Probe,
    ProbeKind,
    RolloutStrategy,
    SpreadTopology,
    WorkloadMode,
    WorkloadSpec,
)
from cloudless.core.tasks.environment import SECRETS_IN_CONTAINERS, find_unknown_port, port_variable
from cloudless.core.tasks.image_name import find_fault
from cloudless.core.tasks.network_drives import LOCAL, SLOT, list_places, writes_alone
from cloudless.core.text.fields import Fields, quote

TEMPLATE_BYTES_MAX = 65_536
"""Of all texts of a task's template together: it is stored once per task."""


def check_together(spec: WorkloadSpec, fields: Fields) -> None:
    """Add what does not fit together to the problems of `fields`."""
    _check_executor(spec, fields)
    _check_size(spec, fields)
    _check_port_references(spec, fields)
    _check_file_paths(spec, fields)
    _check_mount_points(spec, fields)
    check_container(spec, fields)
    for index, use in enumerate(spec.secrets):
        if use.env and use.env in spec.env:
            fields.problems.add(fields.at(f"secrets[{index}].env"), f"{use.env} is already set in env")
        if use.driver_option:
            _check_driver_option(spec, use.driver_option, fields.at(f"secrets[{index}].driverOption"), fields)
    _check_volumes(spec, fields)
    if spec.service.aliases and not spec.ports and not spec.container.discover_ports:
        message = "need a port in spec.ports, or discoverPorts: only workloads with ports have an address"
        fields.problems.add(fields.at("aliases"), message)
    for name, probe in (("livenessProbe", spec.liveness_probe), ("readinessProbe", spec.readiness_probe)):
        if probe is not None and probe.kind is not ProbeKind.EXEC:
            _check_probe_port(spec, probe, f"{fields.at(name)}.{probe.kind.value}.port", fields)
    if spec.liveness_probe is not None and spec.liveness_probe.success_threshold != 1:
        path = fields.at("livenessProbe.successThreshold")
        fields.problems.add(path, "must be 1: a failed task is not probed again but restarted")
    if spec.mode is WorkloadMode.PER_NODE and spec.placement.spread_topology is not SpreadTopology.NONE:
        path = fields.at("placement.spreadTopology")
        fields.problems.add(path, "cannot be combined with mode PER_NODE: each suitable node runs one task")
    if spec.mode is WorkloadMode.PER_NODE and spec.rollout.strategy is RolloutStrategy.BLUE_GREEN:
        path = fields.at("rollout.strategy")
        fields.problems.add(
            path, "BLUE_GREEN cannot be combined with mode PER_NODE, which never runs two tasks on a node"
        )


def _check_volumes(spec: WorkloadSpec, fields: Fields) -> None:
    """Refuse persistent volumes where slots do not stay on their nodes, or have two tasks at a time."""
    for index, volume in enumerate(spec.volumes):
        if volume.persistent and spec.mode is WorkloadMode.PER_NODE:
            message = "cannot be combined with mode PER_NODE: use hostPath, which keeps data on each node"
            fields.problems.add(fields.at(f"volumes[{index}].persistent"), message)
        alone = volume.exclusive or writes_alone(volume)
        if writes_alone(volume):
            _check_one_writer(spec, index, fields)
        if alone and spec.rollout.strategy is RolloutStrategy.BLUE_GREEN:
            message = "BLUE_GREEN runs old and new tasks side by side, which cannot both have a persistent volume"
            fields.problems.add(fields.at("rollout.strategy"), f"{message}; use ROLLING_UPDATE")
            return


def _check_driver_option(spec: WorkloadSpec, written: str, path: str, fields: Fields) -> None:
    """Refuse a secret for an option that no volume has."""
    name, _, option = written.partition(".")
    volume = next((volume for volume in spec.volumes if volume.name == name and volume.driver), None)
    if volume is None:
        fields.problems.add(path, f"{quote(name)} is not the name of a volume with a driver")
    elif volume.driver == LOCAL and option != "o":
        fields.problems.add(path, f"must be {name}.o: the driver local takes user and password there")


def _check_one_writer(spec: WorkloadSpec, index: int, fields: Fields) -> None:
    """Refuse several tasks that would write to one place of a network drive, unless they share it."""
    path = fields.at(f"volumes[{index}].shared")
    if spec.mode is WorkloadMode.PER_NODE:
        fields.problems.add(path, "must be true with mode PER_NODE, whose tasks all write to the network drive")
    elif spec.replicas > 1 and not list_places(spec.volumes[index], 0).isdisjoint(list_places(spec.volumes[index], 1)):
        message = f"{spec.replicas} replicas would write to one place: set it to true if they can do that, or give each"
        fields.problems.add(path, f"{message} its own by {SLOT}")


def _check_executor(spec: WorkloadSpec, fields: Fields) -> None:
    problems = fields.problems
    if spec.executor is ExecutorKind.DOCKER:
        if not spec.image:
            problems.add(fields.at("image"), "is required by the docker executor")
        elif fault := find_fault(spec.image):
            problems.add(fields.at("image"), fault)
        return
    if spec.init:
        problems.add(
            fields.at("init"), "is supported by the docker executor only: a process has its agent's supervisor"
        )
    if not (spec.command and spec.command[0]) and not problems.has(fields.at("command")):
        problems.add(fields.at("command"), "is required by the process executor: the program and its arguments")
    if spec.image:
        problems.add(fields.at("image"), "is supported by the docker executor only")
    if spec.image_pull_policy is not ImagePullPolicy.IF_NOT_PRESENT:
        problems.add(fields.at("imagePullPolicy"), "is supported by the docker executor only")
    for index, port in enumerate(spec.ports):
        if port.container_port:
            message = "is supported by the docker executor only: a process listens on the node's own port"
            problems.add(fields.at(f"ports[{index}].containerPort"), message)


def _check_file_paths(spec: WorkloadSpec, fields: Fields) -> None:
    in_container = spec.executor is ExecutorKind.DOCKER
    for index, file in enumerate(spec.files):
        path = fields.at(f"files[{index}].path")
        if in_container and is_name(file.path):
            fields.problems.add(path, f"must be where the container has it, like /etc/{file.path}")
        elif not in_container and is_path(file.path):
            name = file.path.rpartition("/")[2]
            message = f"a process sees the node's own files: write {name}, and find it as $(CLOUDLESS_FILES)/{name}"
            fields.problems.add(path, message)


def _check_mount_points(spec: WorkloadSpec, fields: Fields) -> None:
    """Refuse a tmpfs or a secret where the container has something else."""
    taken = {volume.mount_path: "a volume" for volume in spec.volumes} | {file.path: "a file" for file in spec.files}
    taken |= {f"{SECRETS_IN_CONTAINERS}/{use.file}": "another secret" for use in spec.secrets if use.file}
    asked = [(f"tmpfs.{path}", path, "a tmpfs") for path in spec.container.tmpfs]
    asked += [
        (f"secrets[{index}].path", use.path, "another secret") for index, use in enumerate(spec.secrets) if use.path
    ]
    for field, path, what in asked:
        if path in taken:
            fields.problems.add(fields.at(field), f"{quote(path)} is already used by {taken[path]}")
        taken[path] = what


def _check_size(spec: WorkloadSpec, fields: Fields) -> None:
    texts = [spec.image, *spec.command, *spec.args, *spec.env.keys(), *spec.env.values()]
    for probe in (spec.liveness_probe, spec.readiness_probe):
        texts += (*probe.command, probe.path) if probe is not None else ()
    for volume in spec.volumes:
        texts += (volume.name, volume.mount_path, volume.host_path, volume.network_drive, volume.volume_name)
        texts += (volume.sub_path, *volume.driver_options.keys(), *volume.driver_options.values())
    for file in spec.files:
        texts += (file.path, file.content)
    texts += (use.path for use in spec.secrets)
    for mapping in (spec.container.labels, spec.container.sysctls, spec.container.extra_hosts, spec.container.tmpfs):
        texts += (*mapping.keys(), *mapping.values())
    size = sum(len(text.encode()) for text in texts)
    if size > TEMPLATE_BYTES_MAX:
        message = (
            f"image, command, args, env, probes, volumes, files and container settings have {size} bytes; "
            f"the limit is {TEMPLATE_BYTES_MAX}"
        )
        fields.problems.add(fields.path, message)


def _check_port_references(spec: WorkloadSpec, fields: Fields) -> None:
    """Refuse `$(CLOUDLESS_PORT_…)` of a port that is not declared: no task with it could start."""
    texts = [(f"command[{index}]", text) for index, text in enumerate(spec.command)]
    texts += [(f"args[{index}]", text) for index, text in enumerate(spec.args)]
    texts += [(f"env.{name}", text) for name, text in spec.env.items()]
    for name, probe in (("livenessProbe", spec.liveness_probe), ("readinessProbe", spec.readiness_probe)):
        texts += [(f"{name}.exec.command", text) for text in (probe.command if probe is not None else ())]
    texts += [(f"files[{index}].content", file.content) for index, file in enumerate(spec.files)]
    names = [port.name for port in spec.ports]
    for path, text in texts:
        if unknown := find_unknown_port(text, names):
            known = ", ".join(f"$({port_variable(name)})" for name in names[:10])
            declared = f"there is {known}" if known else "no port is declared"
            fields.problems.add(fields.at(path), f"{quote(unknown)} names no port of the task; {declared}")


def _check_probe_port(spec: WorkloadSpec, probe: Probe, path: str, fields: Fields) -> None:
    named = next((port for port in spec.ports if port.name == probe.port), None)
    if not probe.port:
        return  # said already, where it was read
    if named is None:
        declared = ", ".join(port.name for port in spec.ports[:10])
        known = f"the declared ports are {declared}" if declared else "no port is declared"
        fields.problems.add(path, f"{quote(probe.port)} is not the name of a declared port; {known}")
    elif named.protocol is PortProtocol.UDP:
        fields.problems.add(path, f"{quote(probe.port)} is a udp port, which cannot be probed")
