"""Build the scheduled workload of an ofelia job.

ofelia runs the command inside the service's container. Here, each run is a sidecar of that container, with the same
image, environment and mounts. The run has its own logs and exit code, and also its own root file system.
"""

from __future__ import annotations

import copy
from typing import Any

from cloudless.core.compose.convert.container import parse_user
from cloudless.core.compose.convert.jobs.ofelia_labels import OfeliaJob
from cloudless.core.compose.convert.network import NO_NETWORK
from cloudless.core.compose.convert.traefik.labels import is_true
from cloudless.core.compose.convert.traefik.own_traefik import KEEP_KEY
from cloudless.core.compose.names import SERVICE_ANNOTATION
from cloudless.core.manifest.document import parse_manifest
from cloudless.errors import InvalidSpec

_INHERITED_FIELDS = (
    "image",
    "imagePullPolicy",
    "env",
    "workingDir",
    "volumes",
    "secrets",
    "files",
    "tmpfs",
    "devices",
    "securityContext",
)
_NEW_CONTAINER = (
    "the command runs in a new container that shares the service's mounts, network and processes, but not the files "
    f"and Unix sockets that the service creates outside its mounts; to use ofelia instead, add `{KEEP_KEY}: true` to "
    "the service"
)


def build_job_manifest(job: OfeliaJob, owner: dict[str, Any]) -> dict[str, Any]:
    """Return the job's manifest, and remove the job's labels from the valid manifest `owner`.

    Without the labels, an ofelia in another project does not run the job a second time.
    """
    for label in job.labels.values():
        (owner["spec"].get("containerLabels") or {}).pop(label.key, None)
        label.mark_minor_difference(f"becomes part of the scheduled service {job.name}")
    job.labels["command"].mark_different(_NEW_CONTAINER)
    job.labels["schedule"].mark_different(
        f"the job becomes the service {job.name} with the schedule `{job.schedule['cron']}` "
        f"({job.schedule['timeZone']})"
    )
    manifest = copy.deepcopy(owner)
    manifest["spec"] = _build_spec(job, manifest["spec"], owner["metadata"]["name"])
    manifest["metadata"]["name"] = manifest["metadata"]["annotations"][SERVICE_ANNOTATION] = job.name
    try:
        parse_manifest(manifest)
    except InvalidSpec as error:
        problem = error.problems[0]
        job.labels["command"].reject(
            f"the job is converted to the manifest field {problem.field}, which is invalid: {problem.message}; to use "
            f"ofelia instead, add `{KEEP_KEY}: true` to the service"
        )
    return manifest


def _build_spec(job: OfeliaJob, owner_spec: dict[str, Any], owner_name: str) -> dict[str, Any]:
    spec = {field: owner_spec[field] for field in _INHERITED_FIELDS if owner_spec.get(field)}
    spec.setdefault("securityContext", {}).pop("runAsGroup", None)
    spec["securityContext"] |= parse_user(job.user)
    return spec | {
        "command": job.command,
        "env": {**spec.get("env", {}), **job.env},
        "tty": is_true(job.labels.get("tty")),
        "init": False,
        "noHealthcheck": True,
        "replicas": 0 if owner_spec.get("replicas") == 0 else 1,
        "schedule": job.schedule,
        "sidecarOf": {"workload": owner_name, "network": True, "pid": True},
        "networks": [NO_NETWORK],
    }
