"""Reboot hosts one at a time (`node reboot`). The first failure ends the run.

The steps for each host are:

1. Wait until the cluster is healthy, and check that the quorum survives.
2. Save a record on the host, cordon the node, and move its stateless tasks and protected volumes.
3. Reboot the host. Its agent stops the remaining tasks, and starts them again after the boot.
4. Restore the cordon state, and wait until the cluster is as healthy as before.

The records are deleted only after the last host, so a repeated command skips the hosts that have been rebooted.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Protocol

from cloudless.cli.machines.cluster_hosts import ClusterHost, ClusterHosts
from cloudless.cli.machines.host_maintenance import host_boot
from cloudless.cli.machines.host_maintenance.host_boot import RebootRecord
from cloudless.cli.machines.host_maintenance.plan import HostPlan, explain_failure, format_names
from cloudless.cli.machines.remote_host import Machine
from cloudless.client.operations.cluster.status import get_status, transfer_leadership
from cloudless.client.operations.host_maintenance import health, reboot
from cloudless.client.operations.host_maintenance.evacuation import name_workloads
from cloudless.client.operations.host_maintenance.host_silence import HostSilence
from cloudless.client.operations.nodes import get_node, list_nodes
from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.volumes.volume_lookup import list_volumes
from cloudless.client.progress import report
from cloudless.client.transport import cancellation
from cloudless.client.transport.sync_client import Client
from cloudless.core.monitoring.loss_report import STOPS
from cloudless.core.orchestration.condition_evictions import has_unmanaged_data
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.data_directory_selection import COPY
from cloudless.errors import CloudlessError, Conflict, Unavailable
from cloudless.rpc.v1.objects_pb2 import FAILOVER_MODE_AUTO


class BootStep(Protocol):
    """Work that a host does after its boot, before its agent connects."""

    def request(self, machine: Machine) -> list[Path]:
        """Prepare the work, and return the marker files that make it due."""
        ...

    def wait(self, machine: Machine, keep_silent: Callable[[], None]) -> None: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class _Target:
    """A connected host. `record` is from an interrupted run, and `is_requested` is set once its reboot has started."""

    host: ClusterHost
    machine: Machine
    record: RebootRecord | None
    is_requested: bool


class RollingReboot:
    """A single run of `node reboot`. Call `plan` before `run`."""

    def __init__(self, client: Client, hosts: ClusterHosts, timeout_s: float, step: BootStep | None = None) -> None:
        self._step = step
        self._client = client
        self._hosts = hosts
        self._timeout_s = timeout_s
        self._targets: list[_Target] = []
        self._selection: list[str] = []
        self._baseline: health.Baseline = {}

    def plan(self, selected: Sequence[ClusterHost]) -> list[HostPlan]:
        """Connect to all hosts and check them, without changing anything."""
        self._selection = sorted(host.name for host in selected)
        self._require_no_other_reboot(self._selection)
        leader = get_status(self._client).header.leader_id
        # A volume that moves to a host before that host's reboot must move again, which stops its tasks again.
        primaries = {v.node_id for v in list_volumes(self._client) if v.HasField("protection") and v.state != COPY}
        self._targets = sorted(
            map(self._connect, selected),
            key=lambda t: (
                not reboot.is_marked(t.host.node),
                not t.is_requested,
                t.host.name in primaries,
                leader in t.host.ids.values(),
            ),
        )
        defects = health.list_defects(self._client)
        records = [target.record for target in self._targets if target.record]
        self._baseline = records[0].baseline if records else health.build_baseline(defects)
        is_resumed = any(target.is_requested for target in self._targets)
        plans = [self._plan_host(target, is_resumed=is_resumed) for target in self._targets]
        plans[0].warnings.extend(health.describe_tolerated(defects, self._baseline))
        return plans

    def run(self) -> None:
        for target in self._targets:
            with (
                explain_failure(f"the run stopped at host {target.host.name}; repeat the command to continue"),
                self._build_silence(target.host),
            ):
                record = target.record if target.record and target.is_requested else self._start_reboot(target)
                self._finish_reboot(target, record)
        for target in self._targets:
            target.machine.ssh.open()
            host_boot.delete_record(target.machine)

    def _build_silence(self, host: ClusterHost) -> HostSilence:
        return HostSilence(self._client, host.ids.values(), f"host {host.name} is being rebooted")

    def _connect(self, host: ClusterHost) -> _Target:
        def poll() -> tuple[bool, Machine, str]:
            try:
                return True, self._hosts.connect(host), ""
            except Unavailable:
                cancellation.sleep(host_boot.RECONNECT_INTERVAL_S)
                raise

        if reboot.is_marked(host.node):
            with explain_failure(f"to stop waiting for the host, run `cloudless node uncordon {host.name}`"):
                machine = wait_for(poll, self._timeout_s, f"reachable: host {host.name}")
        else:
            machine = self._hosts.connect(host)
        # The work of a boot step can take days, and must be finished instead of repeated.
        record = host_boot.find_record(machine, expires=not (self._step and reboot.is_marked(host.node)))
        if record and record.selection != self._selection and not reboot.is_marked(host.node):
            record = None
        is_requested = record is not None and (
            host_boot.read_boot(machine) != record.boot or host_boot.is_shutting_down(machine)
        )
        return _Target(host=host, machine=machine, record=record, is_requested=is_requested)

    def _require_no_other_reboot(self, names: Sequence[str]) -> None:
        for node in list_nodes(self._client):
            if reboot.is_marked(node) and node.id not in names:
                raise Conflict(
                    f"the reboot of node {node.id} has not finished",
                    hint=f"finish it with `cloudless node reboot {node.id}`, or cancel it with `cloudless node "
                    f"uncordon {node.id}`",
                )

    def _plan_host(self, target: _Target, *, is_resumed: bool) -> HostPlan:
        host = target.host
        if target.is_requested:
            return HostPlan(host.name, ["An interrupted run has already rebooted this host. Wait until it is healthy."])
        _require_working_agent(host)
        effects = reboot.predict_effects(self._client, host.name) if host.node else reboot.RebootEffects()
        volumes = (qualified(volume.namespace, volume.name) for volume in effects.volumes)
        steps = [
            *format_names("Move these volumes, which briefly stops their containers: {}", volumes),
            *format_names("Move the tasks of {}", name_workloads(effects.moving)),
            *format_names("Stop the tasks of {} until the host is back", name_workloads(effects.staying)),
            f"Reboot {target.machine.ssh.target}, and wait for the coordinators, workloads and standbys",
        ]
        warnings = format_names(
            "the tasks of {} move without their data in host paths and anonymous volumes",
            name_workloads(filter(has_unmanaged_data, effects.moving)),
        )
        try:
            warnings += self._check_quorum(target)
        except Conflict:
            if not is_resumed:  # Otherwise, a coordinator may still be starting. The check is repeated later.
                raise
        warnings += [volume.reason for volume in effects.volumes if volume.reason]
        return HostPlan(host.name, steps, warnings)

    def _check_quorum(self, target: _Target) -> list[str]:
        """Return the warnings for an unavoidable loss of the quorum. Raises Conflict if the loss is avoidable."""
        assert target.machine.host is not None
        others = [name for name in target.machine.host.installed.values() if name in self._hosts.hosts]
        loss = reboot.check_quorum(self._client, list(dict.fromkeys([*target.host.ids.values(), *others])))
        if loss.quorum.survives:
            return []
        stopped = (qualified(task.namespace, task.workload) for task in loss.tasks if task.outcome == STOPS)
        fenced = self._list_leaving_fenced_volumes(target.host)
        return [
            "with fewer than three coordinators, the cluster accepts no commands until the host is back",
            *format_names("the tasks of {} on other nodes also stop, because they require a quorum", stopped),
            *format_names("the tasks that use {} stop even after the move, because they require a quorum", fenced),
        ]

    def _list_leaving_fenced_volumes(self, host: ClusterHost) -> list[str]:
        """Return the volumes with automatic failover that move to another node before the reboot."""
        if host.node is None:
            return []
        leaving = {(v.namespace, v.name) for v in reboot.predict_effects(self._client, host.name).volumes}
        automatic = {
            (v.namespace, v.name) for v in list_volumes(self._client) if v.protection.failover == FAILOVER_MODE_AUTO
        }
        return [qualified(*volume) for volume in sorted(leaving & automatic)]

    def _start_reboot(self, target: _Target) -> RebootRecord:
        host, machine = target.host, target.machine
        report(f"preparing host {host.name}")
        if not reboot.is_marked(host.node):  # The cordon of an interrupted run makes the node's standbys unusable.
            health.wait_healthy(self._client, self._baseline, self._timeout_s)
        self._require_no_other_reboot([host.name])
        self._check_quorum(target)
        machine.ssh.open()
        incarnation = get_node(self._client, host.name).info.incarnation if host.node else 0
        record = RebootRecord(
            boot=host_boot.read_boot(machine),
            incarnation=incarnation,
            baseline=self._baseline,
            selection=self._selection,
        )
        host_boot.save_record(machine, record)
        try:
            self._evacuate_and_reboot(target)
        except CloudlessError:
            with suppress(CloudlessError):  # The original error is more useful.
                if host.node:
                    reboot.restore_cordon(self._client, host.name)
                host_boot.delete_record(machine)
            raise
        return record

    def _evacuate_and_reboot(self, target: _Target) -> None:
        host = target.host
        if host.node:
            reboot.evacuate_node(self._client, host.name, self._baseline, self._timeout_s)
        self._require_no_other_reboot([host.name])
        self._build_silence(host).renew()
        keeps_quorum = not self._check_quorum(target)
        if keeps_quorum and host.member and get_status(self._client).header.leader_id == host.member.name:
            transfer_leadership(self._client)
        target.machine.ssh.open()
        marker_files = self._step.request(target.machine) if self._step else []
        report(f"rebooting host {host.name}")
        host_boot.request_reboot(target.machine, marker_files)

    def _finish_reboot(self, target: _Target, record: RebootRecord) -> None:
        host = target.host
        host_boot.wait_for_boot(target.machine, record.boot, self._timeout_s)
        if self._step:
            self._step.wait(target.machine, partial(self._build_silence(host).renew, quiet=True))
        if host.node:
            reboot.wait_for_agent(self._client, host.name, record.incarnation, self._timeout_s)
            reboot.restore_cordon(self._client, host.name)
        health.wait_healthy(self._client, self._baseline, self._timeout_s)
        report(f"host {host.name} is back")


def _require_working_agent(host: ClusterHost) -> None:
    if host.node is None:
        return
    if host.node.phase in ("OFFLINE", "ENROLLING"):
        raise Conflict(
            f"cannot reboot host {host.name} safely, because its agent is offline and cannot stop or move its tasks",
            hint="start the agent with `systemctl start cloudless-agent` on the host, or select only the other hosts",
        )
