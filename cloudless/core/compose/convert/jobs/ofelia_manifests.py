"""Build the scheduled workload of an ofelia job.

A `job-exec` job runs inside the container of its service, and a `job-run` job runs in a new container.
"""

from __future__ import annotations

from typing import Any

from cloudless.core.compose.compose_terms import to_compose_terms
from cloudless.core.compose.convert.container import parse_user
from cloudless.core.compose.convert.jobs.ofelia_labels import OfeliaJob
from cloudless.core.compose.convert.network import NO_NETWORK
from cloudless.core.compose.convert.traefik.labels import is_true
from cloudless.core.compose.convert.traefik.own_traefik import KEEP_KEY
from cloudless.core.compose.names import SERVICE_ANNOTATION
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.manifest.document import parse_manifest
from cloudless.errors import InvalidSpec


def build_exec_manifest(job: OfeliaJob, owner: dict[str, Any]) -> dict[str, Any]:
    """Return the manifest of a `job-exec` job, and remove the job's labels from the valid manifest `owner`.

    Without the labels, an ofelia in another project does not run the job a second time.
    """
    for label in job.labels.values():
        (owner["spec"].get("containerLabels") or {}).pop(label.key, None)
    spec = {
        "image": owner["spec"].get("image"),
        "command": job.command,
        "replicas": 0 if owner["spec"].get("replicas") == 0 else 1,
        "sidecarOf": {"workload": owner["metadata"]["name"], "exec": True},
    }
    if tolerations := (owner["spec"].get("placement") or {}).get("tolerations"):
        spec["placement"] = {"tolerations": tolerations}
    return _build_manifest(job, owner["metadata"]["namespace"], spec)


def build_run_manifest(job: OfeliaJob, namespace: str) -> dict[str, Any]:
    """Return the manifest of a `job-run` job. As with ofelia, its container is in none of the project's networks."""
    return _build_manifest(job, namespace, {"image": job.image, "args": job.command, "replicas": 1})


def _build_manifest(job: OfeliaJob, namespace: str, spec: dict[str, Any]) -> dict[str, Any]:
    manifest = {
        "apiVersion": "cloudless/v1",
        "kind": "Workload",
        "metadata": {
            "name": job.name,
            "namespace": namespace,
            "labels": {PROJECT_LABEL: namespace},
            "annotations": {SERVICE_ANNOTATION: job.name},
        },
        "spec": {
            **spec,
            "env": job.env,
            "securityContext": parse_user(job.user),
            "tty": is_true(job.labels.get("tty")),
            "schedule": job.schedule,
            "networks": [NO_NETWORK],
        },
    }
    _report_conversion(job, manifest)
    return manifest


def _report_conversion(job: OfeliaJob, manifest: dict[str, Any]) -> None:
    for label in job.labels.values():
        label.mark_minor_difference(f"becomes part of the scheduled service {job.name}")
    job.labels["schedule"].mark_different(
        f"the job becomes the service {job.name} with the schedule `{job.schedule['cron']}` "
        f"({job.schedule['timeZone']})"
    )
    try:
        parse_manifest(manifest)
    except InvalidSpec as error:
        problem = error.problems[0]
        job.labels["image" if job.image else "command"].reject(
            f"the job is invalid: {to_compose_terms(str(problem))}; to use "
            f"ofelia instead, add `{KEEP_KEY}: true` to the service"
        )
