"""Convert the restarts and starts of a Compose deployment to the message that accompanies its apply."""

from __future__ import annotations

from cloudless.core.compose.plan.observed_state import ObservedProject
from cloudless.core.compose.plan.steps import RestartReason, StartupPlan
from cloudless.rpc.v1.workload_pb2 import ComposeStartup, ServiceRestart


def build_startup(observed: ObservedProject, plan: StartupPlan) -> ComposeStartup:
    restarts = [
        ServiceRestart(
            workload=observed.services[step.service].record.name,
            new_values=step.reason is RestartReason.NEW_VALUES,
            recreate=step.recreate,
        )
        for step in plan.restarts
    ]
    return ComposeStartup(restarts=restarts, starts=[observed.services[service].record.name for service in plan.starts])
