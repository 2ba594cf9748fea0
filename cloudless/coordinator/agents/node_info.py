"""Validate the node information that an agent reports.

Every coordinator keeps this information in memory, so its size is limited and invalid values are rejected.
"""

from __future__ import annotations

import dataclasses

from cloudless.core.model import HeldVolume, NodeCondition, NodeInfo, NodeNetwork
from cloudless.core.model.network.encryption import NodeTunnel
from cloudless.core.model.network.service_fault import FAULT_TASKS_MAX, SERVICE_FAULTS_MAX, ServiceFault
from cloudless.core.model.node_condition import CONTAINERS_MAX, DiskDiagnosis
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.network.proxy.route_digests import REPORT_LENGTH_MAX
from cloudless.core.volumes.names import NODE_TRASH_MAX, NODE_VOLUMES_MAX, is_valid_name
from cloudless.errors import FieldViolation, InvalidSpec

LABELS_MAX = 64
LABEL_LENGTH_MAX = 253
TEXT_LENGTH_MAX = 1_024
"""Maximum length of a string in the node information, which every coordinator keeps in memory."""
CAPABILITIES_MAX = 128
DEVICES_MAX = 256
NETWORK_ITEMS_MAX = 32
CONDITIONS_MAX = 32
TUNNEL_PEERS_MAX = 512


def _is_valid_volume(volume: HeldVolume) -> bool:
    return is_valid_name(volume.name) and all(map(NAME_PATTERN.fullmatch, (volume.id, volume.namespace)))


def validate_node_info(info: NodeInfo) -> None:
    """Validate node information, and raise InvalidSpec with a list of all problems."""
    problems = []
    if not NAME_PATTERN.fullmatch(info.id):
        problems.append(FieldViolation("info.id", "must consist of 1 to 63 characters from a-z, 0-9, '-' and '.'"))
    amounts = info.capacity
    if min(amounts.cpu_millicores, amounts.memory_mb, amounts.storage_mb, amounts.bandwidth_mbps, amounts.gpus) < 0:
        problems.append(FieldViolation("info.capacity", "must not be negative"))
    if not 0 <= info.memory_used_percent <= 100:
        problems.append(FieldViolation("info.memory_used_percent", "must be from 0 to 100"))
    if len(info.labels) > LABELS_MAX:
        problems.append(
            FieldViolation("info.labels", f"must have at most {LABELS_MAX} labels, but has {len(info.labels)}")
        )
    elif any(max(len(name), len(value)) > LABEL_LENGTH_MAX for name, value in info.labels.items()):
        problems.append(
            FieldViolation("info.labels", f"label names and values must be at most {LABEL_LENGTH_MAX} characters long")
        )
    for field in dataclasses.fields(info):
        value = getattr(info, field.name)
        if isinstance(value, str) and len(value) > TEXT_LENGTH_MAX:
            problems.append(FieldViolation(f"info.{field.name}", f"must be at most {TEXT_LENGTH_MAX} characters long"))
    if len(info.volumes) > NODE_VOLUMES_MAX:
        problems.append(
            FieldViolation(
                "info.volumes", f"must list at most {NODE_VOLUMES_MAX} volumes, but lists {len(info.volumes)}"
            )
        )
    elif not all(map(_is_valid_volume, info.volumes)):
        problems.append(FieldViolation("info.volumes", "each volume must have a valid ID, namespace and name"))
    if len(info.trash) > NODE_TRASH_MAX:
        problems.append(
            FieldViolation("info.trash", f"must list at most {NODE_TRASH_MAX} volumes, but lists {len(info.trash)}")
        )
    elif not all(
        _is_valid_volume(entry.volume) and len(entry.purge_reason) <= LABEL_LENGTH_MAX for entry in info.trash
    ):
        problem = (
            "each deleted volume must have a valid ID, namespace and name, and a purge reason of at most "
            f"{LABEL_LENGTH_MAX} characters"
        )
        problems.append(FieldViolation("info.trash", problem))
    capabilities = (*info.executors, *info.capabilities, *info.unable, *info.unable.values())
    if len(capabilities) > CAPABILITIES_MAX or any(len(capability) > TEXT_LENGTH_MAX for capability in capabilities):
        problem = (
            f"must list at most {CAPABILITIES_MAX} executors and capabilities, each at most {TEXT_LENGTH_MAX} "
            "characters long"
        )
        problems.append(FieldViolation("info.capabilities", problem))
    if len(info.devices) > DEVICES_MAX or any(len(path) > LABEL_LENGTH_MAX for path in info.devices):
        problem = f"must list at most {DEVICES_MAX} devices, each at most {LABEL_LENGTH_MAX} characters long"
        problems.append(FieldViolation("info.devices", problem))
    if problems:
        raise InvalidSpec(problems)


def truncate_network_status(network: NodeNetwork) -> NodeNetwork:
    """Truncate the network status that a node reports, so that it stays within the size limits.

    The status quotes the output of other programs, and overly long output must not cause the session to be rejected.
    """
    port_faults = sorted(network.port_faults.items())[:NETWORK_ITEMS_MAX]
    return dataclasses.replace(
        network,
        kernel_fault=network.kernel_fault[:TEXT_LENGTH_MAX],
        names_fault=network.names_fault[:TEXT_LENGTH_MAX],
        proxy_fault=network.proxy_fault[:TEXT_LENGTH_MAX],
        console_host=network.console_host[:LABEL_LENGTH_MAX],
        maintenance_digest=network.maintenance_digest[:LABEL_LENGTH_MAX],
        loaded_digests=network.loaded_digests if len(network.loaded_digests or "") <= REPORT_LENGTH_MAX else None,
        port_faults={port[:LABEL_LENGTH_MAX]: error[:TEXT_LENGTH_MAX] for port, error in port_faults},
        firewall_cures=_drop_oversized(network.firewall_cures),
        addresses=_drop_oversized(network.addresses),
        service_faults=tuple(map(_truncate_fault, network.service_faults[:SERVICE_FAULTS_MAX])),
        tunnel=network.tunnel and _truncate_tunnel(network.tunnel),
    )


def _truncate_tunnel(tunnel: NodeTunnel) -> NodeTunnel:
    faults = sorted(tunnel.faults.items())[:NETWORK_ITEMS_MAX]
    return dataclasses.replace(
        tunnel,
        public_key=tunnel.public_key[:LABEL_LENGTH_MAX],
        control_ports=tunnel.control_ports[:NETWORK_ITEMS_MAX],
        error=tunnel.error[:TEXT_LENGTH_MAX],
        connected=tuple(filter(NAME_PATTERN.fullmatch, tunnel.connected[:TUNNEL_PEERS_MAX])),
        faults={node_id[:LABEL_LENGTH_MAX]: fault[:LABEL_LENGTH_MAX] for node_id, fault in faults},
    )


def _truncate_fault(fault: ServiceFault) -> ServiceFault:
    return dataclasses.replace(
        fault,
        workload=fault.workload[:LABEL_LENGTH_MAX],
        reason=fault.reason[:LABEL_LENGTH_MAX],
        tasks=tuple(task_id[:LABEL_LENGTH_MAX] for task_id in fault.tasks[:FAULT_TASKS_MAX]),
        route=fault.route[:TEXT_LENGTH_MAX],
        port=fault.port[:LABEL_LENGTH_MAX],
        message=fault.message[:LABEL_LENGTH_MAX],
        hint=fault.hint[:LABEL_LENGTH_MAX],
    )


def truncate_conditions(conditions: tuple[NodeCondition, ...]) -> tuple[NodeCondition, ...]:
    """Truncate the conditions that a node reports. Like the network status, they quote the output of other programs."""
    return tuple(
        dataclasses.replace(
            condition,
            kind=condition.kind[:LABEL_LENGTH_MAX],
            message=condition.message[:TEXT_LENGTH_MAX],
            fix=condition.fix[:TEXT_LENGTH_MAX],
            disk=condition.disk and _truncate_diagnosis(condition.disk),
            memory=condition.memory
            and dataclasses.replace(condition.memory, workload=condition.memory.workload[:LABEL_LENGTH_MAX]),
        )
        for condition in conditions[:CONDITIONS_MAX]
    )


def _truncate_diagnosis(diagnosis: DiskDiagnosis) -> DiskDiagnosis:
    containers = sorted(diagnosis.container_bytes.items())[:CONTAINERS_MAX]
    return dataclasses.replace(
        diagnosis,
        kind=diagnosis.kind[:LABEL_LENGTH_MAX],
        subject=diagnosis.subject[:LABEL_LENGTH_MAX],
        container_bytes={task_id[:LABEL_LENGTH_MAX]: size_bytes for task_id, size_bytes in containers},
    )


def _drop_oversized(values: tuple[str, ...]) -> tuple[str, ...]:
    """Truncate an agent-reported list of strings to the maximum number of items, and drop the strings that are too
    long.

    A truncated command or address would be worse than a missing one.
    """
    return tuple(value for value in values[:NETWORK_ITEMS_MAX] if len(value) <= TEXT_LENGTH_MAX)
