"""Carry out an upgrade, and stop at the first failure.

No service restarts until every host has the new build. The progress is read from the hosts, so any administrator can
continue an interrupted upgrade. Planning waits for the switches that an interrupted run has left running.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from cloudless import __version__
from cloudless.adapters.caddy.update_request import UpdateMethod, UpdateOutcome
from cloudless.cli.machines.install_bundle import Bundle
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.upgrade.cluster_state import ClusterState, Service, observe_cluster
from cloudless.cli.machines.upgrade.plan import UpgradePlan, plan_upgrade, require_no_downgrade
from cloudless.cli.machines.upgrade.remote_switch import (
    list_current_roles,
    list_outdated_roles,
    stage_bundle,
    switch_service,
    update_program,
)
from cloudless.cli.machines.upgrade.repair import list_stopped_hosts
from cloudless.client.operations.polling import wait_for
from cloudless.client.transport.sync_client import Client
from cloudless.errors import CloudlessError, Conflict, StartupError, WaitTimeout

CONCURRENT_HOSTS_MAX = 8


@dataclass(frozen=True, slots=True, kw_only=True)
class RollingUpgrade:
    """An upgrade of `machines`, which are keyed by host name. `timeout_s` limits each wait for a healthy cluster."""

    client: Client
    machines: Mapping[str, Machine]
    bundle: Bundle
    timeout_s: float
    allow_task_restart: bool = False

    def list_broken_hosts(self) -> list[Machine]:
        """Return the hosts that must be repaired before the cluster can be healthy."""
        if not any(machine.host and machine.host.is_broken for machine in self.machines.values()):
            return []
        state = observe_cluster(self.client)
        require_no_downgrade(state)
        stopped = list_stopped_hosts(state, self.machines)
        skipped_voters = (voter for voter in state.voters if voter.host not in self.machines)
        if stopped and any(state.versions.get(voter, __version__) != __version__ for voter in skipped_voters):
            raise Conflict(
                "a repair would leave the selected hosts newer than the other coordinators",
                hint="run `cloudless upgrade` without host names, or use the CLI of the cluster's version",
            )
        return stopped

    def plan(self) -> UpgradePlan:
        current = {name: list_current_roles(machine, self.bundle) for name, machine in self.machines.items()}
        state = self._wait_until_healthy()
        require_no_downgrade(state)
        services = [Service(name, role) for name, host in state.hosts.items() if name in current for role in host.ids]
        pending = [service for service in services if service.role not in current[service.host]]
        updates = self._list_outdated(service for service in services if service not in pending)
        return replace(plan_upgrade(state, pending, self.machines), updates=state.sort(updates))

    def run(self, plan: UpgradePlan) -> None:
        self._upload([self.machines[name] for name in plan.hosts])
        pending, state = plan.restarts, self._wait_until_healthy()
        while pending:
            service, *pending = state.sort(pending)  # The leaders may have changed.
            machine = self.machines[service.host]
            machine.ssh.open()
            machine.report(f"restarting the {service.role}")
            fence_s = math.inf if self.allow_task_restart else state.get_fence_s(service)
            switch_service(machine, self.bundle, service.role, fence_s, rollback=state.can_roll_back(service))
            state = self._wait_until_healthy(service, before=state)

    def update_programs(self, plan: UpgradePlan, may_interrupt: Callable[[Service], bool]) -> list[Service]:
        """Update etcd and Caddy after the plan's restarts. Return the services that keep an outdated version."""
        pending, kept = [*plan.updates, *self._list_outdated(plan.restarts)], []
        state = self._wait_until_healthy()
        while pending:
            service, *pending = state.sort(pending)
            outcome = self._update(service, state, UpdateMethod.HANDOVER)
            if outcome is UpdateOutcome.NEEDS_RESTART and may_interrupt(service):
                outcome = self._update(service, state, UpdateMethod.RESTART)
            if outcome is UpdateOutcome.FAILED:
                raise StartupError(
                    f"the upgrade stopped at {service.program} on {service.host}; see its output above",
                    hint="fix the problem and run this command again. To keep the old version, set "
                    f"CLOUDLESS_{service.program.upper()}_BIN in /etc/cloudless/{service.role}.env on the host",
                )
            if outcome is not UpdateOutcome.UPDATED:
                kept.append(service)
            state = self._wait_until_healthy(before=state)
        return kept

    def _update(self, service: Service, state: ClusterState, method: UpdateMethod) -> UpdateOutcome:
        machine = self.machines[service.host]
        machine.ssh.open()
        machine.report(f"updating {service.program}")
        fence_s = math.inf if self.allow_task_restart else state.get_fence_s(service)
        return update_program(machine, self.bundle, service.role, fence_s, method)

    def _list_outdated(self, services: Iterable[Service]) -> list[Service]:
        candidates = set(services)
        outdated: list[Service] = []
        for name in sorted({service.host for service in candidates}):
            self.machines[name].ssh.open()
            outdated += (Service(name, role) for role in list_outdated_roles(self.machines[name]))
        return [service for service in outdated if service in candidates]

    def _upload(self, machines: list[Machine]) -> None:
        def upload(machine: Machine) -> None:
            try:
                stage_bundle(machine, self.bundle)
            except CloudlessError as error:
                machine.fail(error)

        for machine in machines:
            machine.ssh.open()  # An idle connection closes, and a new one may prompt for a password.
        with ThreadPoolExecutor(CONCURRENT_HOSTS_MAX) as pool:
            list(pool.map(upload, machines))
        if failed := [machine.ssh.target for machine in machines if machine.error]:
            raise StartupError(
                f"cannot install the new version on {', '.join(failed)}; no service was restarted",
                hint="fix the errors shown above and run this command again",
            )

    def _wait_until_healthy(self, upgraded: Service | None = None, before: ClusterState | None = None) -> ClusterState:
        def poll() -> tuple[bool, ClusterState, str]:
            state = observe_cluster(self.client)
            blockers = [*state.list_blockers(self.machines), *state.list_regressions(before or state)]
            if upgraded and state.versions.get(upgraded, __version__) != __version__:
                blockers.append(f"{upgraded} still reports version {state.versions[upgraded]}")
            return not blockers, state, "; ".join(blockers)

        try:
            return wait_for(poll, self.timeout_s, "healthy: the cluster")
        except WaitTimeout as error:
            error.hint = (
                "run `cloudless doctor`, fix the problem, and run this command again. To reinstall a service that "
                "does not start, use `cloudless node add`"
            )
            raise
