"""Convert API responses to the observed state that the Compose planner takes."""

from __future__ import annotations

from cloudless.client.compose.deployed_project import DeployedProject, read_deployed_project
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.plan.observed_state import ObservedProject, ObservedWorkload
from cloudless.core.compose.plan.project_workloads import ProjectWorkloads
from cloudless.core.model import WorkloadRecord
from cloudless.rpc import codec
from cloudless.rpc.v1.workload_pb2 import Workload


def read_observed_project(client: Client, namespace: str) -> ObservedProject:
    return to_observed_project(read_deployed_project(client, namespace))


def to_observed_project(deployed: DeployedProject) -> ObservedProject:
    return ProjectWorkloads(
        namespace=deployed.namespace,
        services={service: to_observed_workload(workload) for service, workload in deployed.services.items()},
        one_offs=tuple(map(to_observed_workload, deployed.one_offs)),
        foreign=tuple(map(to_observed_workload, deployed.foreign)),
    )


def to_observed_workload(workload: Workload) -> ObservedWorkload:
    summary = workload.summary
    return ObservedWorkload(
        record=codec.from_message(workload.record, WorkloadRecord),
        state=summary.state,
        active=summary.active,
        exited=summary.completed + summary.failed,
        prefetch_failures=summary.prefetch_failures,
        has_failed_pre_deploy=bool(summary.runs.pre_deploy_error),
    )
