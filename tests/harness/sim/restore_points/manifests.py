"""Build the manifests of the simulated project, in the form that `compose up` gives them.

`web` serves visitors. The project may also have the database `db`, the job `migrate` and a `worker`.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any

from cloudless.core.compose_labels import NAME_ANNOTATION, ONE_OFF_ANNOTATION, PROJECT_LABEL, SERVICE_ANNOTATION
from cloudless.core.model import TaskSpec, WorkloadSpec
from tests.harness.sim.options import DATABASE_VOLUME, RestorePoints

NAMESPACE = "shop"
GOOD, CRASHES, FAILS_MIGRATION, BRIEFLY_READY, NEVER_READY, RECOVERS = BEHAVIORS = (
    "good",
    "crashes",
    "fails-migration",
    "briefly-ready",
    "never-ready",
    "recovers",
)
MIN_READY_S = 2
_ROLLOUT = {
    "maxSurge": 0,
    "maxUnavailable": 1,
    "minReady": MIN_READY_S,
    "progressDeadline": 15,
    "rollbackRelease": True,
    "skipHomePageCheck": True,
}


@dataclass(frozen=True, slots=True)
class Version:
    """An image of the application, and how its programs behave."""

    number: int
    behavior: str = GOOD


def find_version(spec: TaskSpec | WorkloadSpec) -> Version | None:
    """Return None for a service that no release changes."""
    return Version(int(spec.env["VERSION"]), spec.env["BEHAVIOR"]) if "VERSION" in spec.env else None


def build_project(project: RestorePoints, version: Version, setting: int) -> str:
    """A new `setting` replaces the tasks of `web` without a new image."""
    services = {"web": _build_web(project, version, setting)}
    if project.database:
        services["db"] = _build_database(project)
    if project.migrator == "job":
        services["migrate"] = _build_client(project, version, "migrate", "NEVER")
    if project.worker:
        services["worker"] = _build_client(project, version, "work", "ALWAYS")
    if project.worker == "unchanged":
        services["worker"] |= {"image": "registry.example.com/worker:1", "env": {}}
    return "\n---\n".join(_build_manifest(name, spec) for name, spec in services.items())


def build_one_off(project: RestorePoints, version: Version, name: str) -> str:
    spec = _build_client(project, version, "edit", "NEVER")
    del spec["rollout"]
    return _build_manifest(name, spec, {ONE_OFF_ANNOTATION: "true", SERVICE_ANNOTATION: "web"})


def _build_web(project: RestorePoints, version: Version, setting: int) -> dict[str, Any]:
    spec = _build_client(project, version, "serve", "ALWAYS")
    spec["env"]["SETTING"] = str(setting)
    spec["volumes"] = [_build_mount(name) for name in project.volumes]
    spec["ports"] = [{"name": "http", "containerPort": 8000, **({"publish": 8000} if project.publishes_port else {})}]
    spec["ingress"] = [{"host": "shop.example.com", "port": "http"}]
    spec["readinessProbe"] = {"exec": {"command": ["check"]}, "period": 2, "failureThreshold": 2}
    spec["rollout"] = {**_ROLLOUT, "preferStartFirst": True}
    if project.migrator == "step":
        spec["preDeploy"] = [{"args": ["migrate"]}]
    if project.migrator == "job":
        spec["after"].append({"workload": "migrate", "condition": "COMPLETED"})
    return spec


def _build_client(project: RestorePoints, version: Version, command: str, restart: str) -> dict[str, Any]:
    """A client uses the database, or else the application's files."""
    return {
        **_build_service(f"registry.example.com/app:{version.number}", "n1", restart),
        "args": [command],
        "env": {"VERSION": str(version.number), "BEHAVIOR": version.behavior},
        "after": [{"workload": "db", "condition": "READY"}] if project.database else [],
        "volumes": [] if project.database else [_build_mount("files")],
    }


def _build_database(project: RestorePoints) -> dict[str, Any]:
    return {
        **_build_service("mariadb:11", project.database, "ALWAYS"),
        "volumes": [_build_mount(DATABASE_VOLUME)],
        "readinessProbe": {"exec": {"command": ["check"]}, "period": 30},
    }


def _build_service(image: str, node_id: str, restart: str) -> dict[str, Any]:
    preference = {"key": "cloudless.io/node", "operator": "IN", "values": [node_id], "weight": 100}
    return {
        "image": image,
        "resources": {"requests": {"cpu": "50m", "memory": "32Mi"}},
        "placement": {"affinity": {"nodes": {"preferred": [preference]}}},
        "restartPolicy": {"policy": restart},
        "rollout": _ROLLOUT,
        "stopGrace": "1s",
        "discoverPorts": True,
        "networks": ["default"],
    }


def _build_mount(claim: str) -> dict[str, Any]:
    return {"name": claim, "mountPath": f"/{claim}", "persistent": True, "claim": claim}


def _build_manifest(name: str, spec: dict[str, Any], annotations: dict[str, str] | None = None) -> str:
    metadata = {
        "name": name,
        "namespace": NAMESPACE,
        "labels": {PROJECT_LABEL: NAMESPACE},
        "annotations": {NAME_ANNOTATION: NAMESPACE, SERVICE_ANNOTATION: name, **(annotations or {})},
    }
    return json.dumps({"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": metadata, "spec": spec})
