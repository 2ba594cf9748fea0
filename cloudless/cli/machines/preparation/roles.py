"""Choose the hosts that run a coordinator: one below three hosts, and three from then on.

Two coordinators tolerate no more failures than one.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from cloudless.cli.install.options import read_settings, split_settings
from cloudless.cli.machines.preparation.plan import ROLES, HostPlan, Plan
from cloudless.cli.machines.remote_install import AGENT, COORDINATOR, ProvisionRequest

COORDINATORS = 3


def assign_initial_roles(plan: Plan) -> None:
    """Leave only an agent on the hosts of a new cluster that are not needed as coordinators."""
    count = COORDINATORS if len(plan.hosts) >= COORDINATORS else 1
    for host in sorted(plan.hosts, key=lambda host: COORDINATOR not in host.installed_roles)[count:]:
        if host.request and COORDINATOR not in host.installed_roles:
            for_agent = split_settings(read_settings(host.request.settings, ROLES))[1]
            settings = tuple(f"{name}={value}" for name, value in for_agent.items())
            host.request = replace(host.request, role=AGENT, with_agent=False, settings=settings)


def add_coordinators(plan: Plan, outdated: Collection[str]) -> None:
    """Complete three coordinators if there are enough hosts. `outdated` names the hosts that run another version."""
    for host in plan.joining:  # An interrupted command may have installed only the coordinator.
        if host.installed_roles == {COORDINATOR} and COORDINATOR not in host.advertised:
            _promote(host)
    missing = COORDINATORS - len(plan.coordinators)
    if missing <= 0 or len(plan.hosts) < COORDINATORS:
        return
    candidates = [host for host in plan.hosts if COORDINATOR not in host.roles and _can_promote(host)]
    if outdated:
        plan.warnings.append(
            f"no coordinators are added, because these hosts run another version: {', '.join(outdated)}. Run "
            "`cloudless upgrade`, and repeat this command"
        )
    elif len(candidates) < missing:
        plan.warnings.append(
            "the cluster keeps fewer than three coordinators; add them with `cloudless node add --prepare "
            "--coordinator HOST…`"
        )
    else:
        for host in sorted(candidates, key=lambda host: host.request is None)[:missing]:
            _promote(host)


def _can_promote(host: HostPlan) -> bool:
    """Exclude a host with an option that would apply to the coordinator instead of the agent, such as DATA_DIR."""
    if host.request is None:
        return host.machine is not None
    settings = read_settings(host.request.settings, ROLES)
    return not host.request.address and split_settings(settings)[1] == settings


def _promote(host: HostPlan) -> None:
    request = host.request or ProvisionRequest()
    host.request = replace(request, role=COORDINATOR, with_agent=host.request is not None, name=host.name)
