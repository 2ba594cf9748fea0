"""Extract the task template from a workload spec.

The template contains the settings that an agent needs or that cannot change while a task runs. Changing any of them
replaces the tasks:

- what runs: image, command, ports, volumes, secrets and files;
- its limits: requests, limits and security;
- how the agent monitors and stops it: probes, restart policy, init, kill_mode, stop_grace_s and stop_after_s;
- what runs before it: pre_deploy, which only the leader needs.

The other settings are used only by the leader and do not affect running tasks:

- scheduling: mode, replicas, placement, priority, after and schedule;
- how updates are applied: rollout;
- the handling of unreachable nodes: lost_after_s, reconcile and the `protect` setting of volumes;
- how clients reach the workload: service.

A field that is missing from an older stored record is read as its default, so an upgrade never changes a template.
"""

from __future__ import annotations

from dataclasses import fields, replace

from cloudless.core.model import TaskSpec, WorkloadSpec
from cloudless.core.tasks.port_matching import fit_service


def build_task_spec(spec: WorkloadSpec) -> TaskSpec:
    """Return the task spec that an agent needs to run one task of the workload."""
    return TaskSpec(
        executor=spec.executor,
        image=spec.image,
        command=spec.command,
        args=spec.args,
        env=spec.env,
        ports=spec.ports,
        requests=spec.requests,
        restart_policy=spec.restart_policy,
        stop_grace_s=spec.stop_grace_s,
        liveness_probe=spec.liveness_probe,
        readiness_probe=spec.readiness_probe,
        volumes=tuple(replace(volume, protect=None) if volume.protect else volume for volume in spec.volumes),
        limits=spec.limits,
        security_context=spec.security_context,
        image_pull_policy=spec.image_pull_policy,
        stop_after_s=spec.stop_after_s,
        init=spec.init,
        kill_mode=spec.kill_mode,
        secrets=spec.secrets,
        files=spec.files,
        working_dir=spec.working_dir,
        stop_signal=spec.stop_signal,
        log_size_mb=spec.log_size_mb,
        container=spec.container,
        gives_gpus=spec.gives_gpus,
        image_digest=spec.image_digest,
        registry_digest=spec.registry_digest,
    )


def same_task_template(before: WorkloadSpec, after: WorkloadSpec) -> bool:
    """Return whether two workload specs have the same task template. If they do, existing tasks can keep running."""
    return build_task_spec(before) == build_task_spec(after) and before.pre_deploy == after.pre_deploy


def with_template(spec: WorkloadSpec, template: WorkloadSpec) -> WorkloadSpec:
    """Copy the task template from one workload spec into another, and return the result.

    Routes and service port numbers are adapted to the restored ports. All other settings are unchanged.
    """
    names = ("pre_deploy", *(field.name for field in fields(TaskSpec) if field.name != "unknown_fields"))
    return replace(spec, service=fit_service(spec, template), **{name: getattr(template, name) for name in names})
