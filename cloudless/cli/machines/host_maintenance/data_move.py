"""Move the data of a host's agent to another disk during a planned reboot (`node move-data`).

The host does the work itself (`adapters.data_location`), so the move does not depend on the SSH connection.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Collection
from pathlib import Path, PurePosixPath

from cloudless.adapters.data_location.record import DUE_FILE, REQUESTED, STORE
from cloudless.cli.machines.cluster_hosts import ClusterHost, ClusterHosts, list_hosts, read_location
from cloudless.cli.machines.host_maintenance.host_boot import RECONNECT_INTERVAL_S, find_record, read_boot
from cloudless.cli.machines.host_maintenance.plan import HostPlan
from cloudless.cli.machines.host_maintenance.rolling_reboot import RollingReboot
from cloudless.cli.machines.remote_host import Machine
from cloudless.client.operations.host_maintenance.reboot import is_marked, predict_effects
from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.volumes.volume_lookup import list_volumes
from cloudless.client.transport import cancellation
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.qualified_names import qualified
from cloudless.core.unit_formatting import size
from cloudless.errors import Conflict, Unavailable
from cloudless.rpc.v1.objects_pb2 import FAILOVER_MODE_AUTO

COPY_TIMEOUT_S = 48 * 3600.0
_CHECK_CLUSTER = "run `cloudless status` to check the cluster."


class DataMove:
    """A single run of `node move-data --to`. Call `plan` before `run`. Implements `rolling_reboot.BootStep`."""

    def __init__(self, client: Client, hosts: ClusterHosts, host: ClusterHost, target: str, timeout_s: float) -> None:
        self._client = client
        self._hosts = hosts
        self._host = host
        self._target = target
        self._timeout_s = timeout_s
        self._reboot: RollingReboot | None = None
        self._was_requested = False
        if host.node is None:
            raise Conflict(f"host {host.name} has no agent, so it stores no volumes", hint="select a node")
        self._machine = hosts.connect(host)

    def plan(self) -> HostPlan:
        """Check the host and the new disk, without changing anything."""
        resolve = shlex.join(["realpath", "-m", "--", self._target])
        self._target = _last_line(self._machine.run_script(resolve, f"resolve {self._target}"))
        location = read_location(self._machine)
        is_moved = location.disk == self._target
        if is_moved and not self._is_reboot_unfinished():
            return HostPlan(self._host.name, [f"Change nothing, because the data is already in {self._target}"])
        steps = [] if is_moved or location.is_copying else self._plan_copy()
        self._reboot = RollingReboot(self._client, self._hosts, self._timeout_s, self)
        (plan,) = self._reboot.plan([self._host])
        return HostPlan(plan.name, [*plan.steps, *steps], plan.warnings)

    def run(self) -> tuple[str, str]:
        """Return the status and the user's next step."""
        if self._reboot is not None:
            self._reboot.run()
        self._machine.ssh.open()
        if not self._was_requested and read_location(self._machine).disk != self._target:
            self._reboot_again()
        location = read_location(self._machine)
        if location.disk != self._target:
            raise Conflict(
                f"the data of host {self._host.name} was not moved to {self._target}: {location.error}",
                hint="the tasks are using the old disk; remove the cause and repeat the command",
            )
        deletion = (
            f"check your services, and then delete the old copy in {location.old_copy} with "
            f"`cloudless node move-data {self._host.name} --delete-old`."
        )
        return f"stores its data in {self._target}", deletion if location.old_copy else _CHECK_CLUSTER

    def request(self, machine: Machine) -> list[Path]:
        if read_location(machine).disk == self._target:
            return []
        self._require_no_failover(leaving=())
        _run_step(machine, "--request", self._target)
        self._was_requested = True
        return [DUE_FILE]

    def wait(self, machine: Machine, keep_silent: Callable[[], None]) -> None:
        def poll(is_done: Callable[[str], bool]) -> tuple[bool, None, str]:
            try:
                machine.ssh.open()
                phase = read_location(machine).phase
            except Unavailable as error:
                machine.ssh.close()
                cancellation.sleep(RECONNECT_INTERVAL_S)
                return False, None, f"host {machine.id} is unreachable ({error.message})"
            if not is_done(phase):
                keep_silent()
                cancellation.sleep(RECONNECT_INTERVAL_S)
            activity = "has not started yet" if phase == REQUESTED else f"is {phase} its data"
            return is_done(phase), None, f"the agent of host {machine.id} {activity}"

        wait_for(lambda: poll(lambda phase: phase != REQUESTED), self._timeout_s, f"started: agent {machine.id}")
        wait_for(lambda: poll(lambda phase: not phase), COPY_TIMEOUT_S, f"copied: the data of host {machine.id}")

    def _is_reboot_unfinished(self) -> bool:
        record = find_record(self._machine, expires=not is_marked(self._host.node))
        return record is not None and record.selection == [self._host.name] and record.boot != read_boot(self._machine)

    def _require_no_failover(self, leaving: Collection[str]) -> None:
        """Reject a volume that stays on the node, and whose standby would be promoted while the agent is copying."""
        for volume in list_volumes(self._client):
            name = qualified(volume.namespace, volume.name)
            can_fail_over = volume.protection.failover == FAILOVER_MODE_AUTO and volume.standby.node_id
            if can_fail_over and volume.node_id == self._host.name and name not in leaving:
                raise Conflict(
                    f"volume {name} cannot leave node {self._host.name}, so it could fail over during the copy",
                    hint=f"`cloudless node drain {self._host.name} --dry-run` shows why. Remove the cause, or run "
                    f"`cloudless volume protect {name} --failover manual` until the data has moved",
                )

    def _plan_copy(self) -> list[str]:
        result = json.loads(_run_step(self._machine, "--check", self._target))
        leaving = predict_effects(self._client, self._host.name).volumes
        self._require_no_failover([qualified(volume.namespace, volume.name) for volume in leaving])
        return [
            f"After the boot, copy {size(result['size_bytes'])} from {result['data_dir']} to "
            f"{PurePosixPath(self._target, STORE)} ({size(result['free_bytes'])} free), and verify the copy",
            "Start the node's tasks only then, and keep the old copy",
        ]

    def _reboot_again(self) -> None:
        """Start a new attempt after finishing the reboot of an interrupted run, whose move has failed."""
        host = list_hosts(self._client)[self._host.name]
        self._reboot = RollingReboot(self._client, self._hosts, self._timeout_s, self)
        self._reboot.plan([host])
        self._reboot.run()
        self._machine.ssh.open()


class OldCopyDeletion:
    """A single run of `node move-data --delete-old`."""

    def __init__(self, hosts: ClusterHosts, host: ClusterHost) -> None:
        self._name = host.name
        self._machine = hosts.connect(host)
        self._location = read_location(self._machine)

    def plan(self) -> HostPlan:
        old_copy, current = self._location.old_copy, self._location.content_dir
        if not old_copy:
            return HostPlan(self._name, ["Change nothing, because no move has left an old copy"])
        if not json.loads(_run_step(self._machine))["has_old_copy"]:
            step = f"Delete nothing, and stop tracking the old copy, which is no longer in {old_copy}"
            return HostPlan(self._name, [step], ["if its disk is only unmounted, the data remains there"])
        return HostPlan(self._name, [f"Permanently delete {old_copy}, and keep the current data in {current}"])

    def run(self) -> tuple[str, str]:
        if not self._location.old_copy:
            return "has no old copy of its data", _CHECK_CLUSTER
        _run_step(self._machine, "--delete-old")
        return f"no longer has an old copy in {self._location.old_copy}", _CHECK_CLUSTER


def _run_step(machine: Machine, *arguments: str) -> str:
    result = machine.run(["agent", "move-data", *arguments])
    if result.code:
        message, _, hint = result.err.strip().removeprefix("error: ").partition("\nhint: ")
        raise Conflict(f"host {machine.id}: {message or f'the exit code is {result.code}'}", hint=hint)
    return _last_line(result.out)


def _last_line(output: str) -> str:
    """The output may start with a login banner."""
    return output.strip().rpartition("\n")[2]
