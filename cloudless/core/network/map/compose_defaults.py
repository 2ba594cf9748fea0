"""Derive the network behavior that a Compose service has without a field in its manifest.

As under Docker Compose, the service has the container names `PROJECT-SERVICE-N` and accepts connections before it is
healthy. Both defaults follow from the workload's label and annotations, so they also follow a change of `replicas`.

The service map lists running tasks that are not ready in a separate field, which the proxy ignores. nftables uses
these tasks while a Compose service has no ready task.
"""

from __future__ import annotations

import re
from dataclasses import replace

from cloudless.core.compose_labels import NAME_ANNOTATION, ONE_OFF_ANNOTATION, PROJECT_LABEL, SERVICE_ANNOTATION
from cloudless.core.model import NetworkNames, WorkloadRecord

DEFAULT_NAMES_MAX = 32
_COMPOSE_NAME = re.compile(r"[a-z0-9._-]{1,128}")


def find_project_name(record: WorkloadRecord) -> str:
    """Return the name of the Compose project that a workload belongs to, or "" for other workloads."""
    if record.labels.get(PROJECT_LABEL) != record.namespace:
        return ""
    return _read_name(record, NAME_ANNOTATION, record.namespace)


def resolve_names(record: WorkloadRecord) -> NetworkNames:
    """Return a workload's `networkNames`, including the default container names of a Compose service."""
    names, project = record.spec.service.names, find_project_name(record)
    if not project or ONE_OFF_ANNOTATION in record.annotations or record.spec.container.host_network:
        return names
    service = _read_name(record, SERVICE_ANNOTATION, record.name)
    count = min(max(record.spec.replicas, 1), DEFAULT_NAMES_MAX)
    defaults = (f"{project}-{service}-{number}" for number in range(1, count + 1))
    return replace(names, containers=(*names.containers, *defaults))


def resolve_traffic_before_ready(record: WorkloadRecord) -> bool:
    setting = record.spec.service.traffic_before_ready
    return bool(find_project_name(record)) if setting is None else setting


def _read_name(record: WorkloadRecord, annotation: str, default: str) -> str:
    """Return the name in an annotation, or `default` if the annotation is missing or is not a name.

    Annotations can contain any text, and every node stores a copy of the name for each replica and network.
    """
    name = record.annotations.get(annotation, "").lower()
    return name if _COMPOSE_NAME.fullmatch(name) else default
