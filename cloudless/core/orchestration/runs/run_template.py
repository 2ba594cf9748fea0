"""Build the task spec of a run from the workload's template."""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.model import RestartCondition, RestartPolicy, Rollout, SecurityContext, TaskSpec, WorkloadSpec
from cloudless.core.model.run import STEP_TIMEOUT_S, PreDeployStep, Run
from cloudless.core.tasks.environment import fill_ports, find_unknown_port, port_variables
from cloudless.core.tasks.task_template import build_task_spec


def build_run_spec(workload: WorkloadSpec, run: Run) -> TaskSpec:
    """Return the spec of a run's task. Only a workload with a schedule keeps its retries and its liveness probe."""
    spec = replace(build_task_spec(workload), readiness_probe=None, args=run.args or workload.args)
    if workload.schedule is None or workload.ports or spec.restart_policy.condition is RestartCondition.ALWAYS:
        spec = replace(spec, restart_policy=RestartPolicy(condition=RestartCondition.NEVER), liveness_probe=None)
    if run.step:
        spec = _apply_step(spec, workload.pre_deploy[run.step - 1])
    if spec.command == ("",) and spec.args:  # The image's entrypoint is cleared.
        spec = replace(spec, command=spec.args, args=())
    return _remove_ports(spec)


def has_idle_timeout(workload: WorkloadSpec, run: Run) -> bool:
    return run.step > 0 and workload.pre_deploy[run.step - 1].has_default_timeout


def get_timeout_s(workload: WorkloadSpec, run: Run) -> float:
    deadline_s = workload.rollout.progress_deadline_s
    if has_idle_timeout(workload, run) and deadline_s != Rollout().progress_deadline_s:
        return max(STEP_TIMEOUT_S, deadline_s)  # The user has granted this time without progress.
    if run.step:
        return workload.pre_deploy[run.step - 1].timeout_s
    return workload.schedule.timeout_s if workload.schedule else 0.0


def _apply_step(spec: TaskSpec, step: PreDeployStep) -> TaskSpec:
    if step.image not in ("", spec.image):
        spec = replace(
            spec, image=step.image, image_digest=step.image_digest, registry_digest=step.registry_digest, command=()
        )
    return replace(
        spec,
        command=step.command or spec.command,
        args=step.args,
        env={**spec.env, **step.env},
        working_dir=step.working_dir or spec.working_dir,
        security_context=_apply_user(spec.security_context, step),
    )


def _apply_user(context: SecurityContext, step: PreDeployStep) -> SecurityContext:
    has_user = step.run_as_user is not None or step.run_as_user_name
    if has_user:
        context = replace(context, run_as_user=step.run_as_user, run_as_user_name=step.run_as_user_name)
    if has_user or step.run_as_group is not None or step.run_as_group_name:
        context = replace(context, run_as_group=step.run_as_group, run_as_group_name=step.run_as_group_name)
    return context


def _remove_ports(spec: TaskSpec) -> TaskSpec:
    """Remove the ports, which belong to the replicas. A reference to a port becomes its fixed number, or 0."""
    numbers = {port.name: port.container_port or port.host_port for port in spec.ports}
    variables = port_variables(numbers)

    def fill(text: str) -> str:
        return text if find_unknown_port(text, numbers) else fill_ports(text, variables)

    return replace(
        spec,
        ports=(),
        container=replace(spec.container, discover_ports=False),
        command=tuple(map(fill, spec.command)),
        args=tuple(map(fill, spec.args)),
        env={name: fill(value) for name, value in spec.env.items()} | variables,
        files=tuple(replace(file, content=fill(file.content)) for file in spec.files),
    )
