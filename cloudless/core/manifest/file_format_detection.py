"""Detect Compose, Kubernetes and Nomad files, and explain how to use them with cloudless."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from cloudless.core.text.field_reader import quote

_MIGRATION_GUIDE_HINT = "see docs/guides/manifests.md"
_COMPOSE_KEYS = {"version", "name", "services", "networks", "volumes", "configs", "secrets", "include"}
_LISTED_SERVICES_MAX = 5

FOREIGN_FIELDS: Mapping[str, str] = {
    "affinity": "placement.affinity",
    "cap_add": "securityContext.capabilities.add",
    "cap_drop": "securityContext.capabilities.drop",
    "configs": "files",
    "count": "replicas",
    "cpus": "resources.limits.cpu",
    "depends_on": "after",
    "entrypoint": "command",
    "environment": "env",
    "expose": "ports",
    "group_add": "securityContext.supplementalGroups",
    "healthcheck": "livenessProbe or readinessProbe",
    "ipc": "hostIpc",
    "labels": "metadata.labels or containerLabels",
    "mem_limit": "resources.limits.memory",
    "node_selector": "placement.nodeSelector",
    "pid": "hostPid",
    "privileged": "securityContext.privileged",
    "read_only": "securityContext.readOnlyRoot",
    "restart": "restartPolicy",
    "routes": "ingress",
    "security_opt": "securityContext.options",
    "stop_grace_period": "stopGrace",
    "termination_grace_period_seconds": "stopGrace",
    "tolerations": "placement.tolerations",
    "user": "securityContext.runAsUser",
}
"""Maps field names from Compose, Kubernetes and Nomad to the equivalent fields in `spec`."""


def detect_foreign_format(document: dict[object, object], own_versions: Iterable[str]) -> str:
    """Return an error message if `document` is a Compose, Kubernetes or Nomad file. Return "" if it may be a cloudless
    manifest.
    """
    version, kind = document.get("apiVersion"), document.get("kind")
    is_kind = isinstance(kind, str) and kind[:1].isupper() and "workload" not in kind.lower()
    if is_kind and isinstance(version, str) and version not in own_versions:
        return f"is a Kubernetes {quote(kind)[1:-1]}: {_kubernetes_hint(str(kind))}"
    if kind is not None or version is not None:
        return ""
    services = document.get("services")
    if isinstance(services, dict) or _is_old_compose(document):
        names = [
            quote(name)[1:-1]
            for name in (services if isinstance(services, dict) else document)
            if isinstance(name, str)
        ]
        listed = ", ".join(names[:_LISTED_SERVICES_MAX]) + (", …" if len(names) > _LISTED_SERVICES_MAX else "")
        return f"this file is a Compose file; use `cloudless compose up` to run its services ({listed}) as workloads"
    if document and all(
        isinstance(name, str) and (name in _COMPOSE_KEYS or name.startswith("x-")) for name in document
    ):
        return f"this file looks like part of a Compose file, but it defines no services; {_MIGRATION_GUIDE_HINT}"
    if any(name in document for name in ("job", "Job", "TaskGroups")):
        return (
            "is a Nomad job file, which is not supported; convert each task group to a Workload manifest "
            f"({_MIGRATION_GUIDE_HINT})"
        )
    return ""


def _kubernetes_hint(kind: str) -> str:
    if kind in ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "Pod", "Job", "CronJob", "List"):
        return f"rewrite the containers of this Kubernetes object as cloudless workloads; {_MIGRATION_GUIDE_HINT}"
    if kind in ("Service", "Endpoints"):
        return (
            "cloudless does not need Service objects, because each workload has its own DNS name; declare the ports "
            f"in spec.ports instead; {_MIGRATION_GUIDE_HINT}"
        )
    if kind in ("Ingress", "IngressRoute", "HTTPRoute", "GRPCRoute"):
        return (
            "move the hosts and paths of this Kubernetes object to the workload's spec.ingress field; "
            f"{_MIGRATION_GUIDE_HINT}"
        )
    if kind in ("Secret", "ConfigMap"):
        command = "secret" if kind == "Secret" else "config"
        return (
            f"run `cloudless {command} set NAME -f FILE` to store each value from this Kubernetes object; "
            f"{_MIGRATION_GUIDE_HINT}"
        )
    return f"cloudless supports only the Workload kind; {_MIGRATION_GUIDE_HINT}"


def _is_old_compose(document: dict[object, object]) -> bool:
    """Return whether a document looks like a version 1 Compose file. In that format, every top-level entry is a
    service.
    """
    return bool(document) and all(
        isinstance(service, dict) and ("image" in service or "build" in service) for service in document.values()
    )
