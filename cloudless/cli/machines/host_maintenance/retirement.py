"""Take a host out of the cluster permanently (`node retire`).

The steps are:

1. Move the unprotected volumes and the backups, drain the node, and wait until the cluster no longer needs it.
2. Check again that nothing is left. Up to this point, `node uncordon` returns the host to service.
3. Uninstall the agent, remove the host's address from the other hosts, remove the coordinator from the cluster, and
   revoke both identities.
4. Uninstall the coordinator, close the other hosts' firewalls, and remove the node.
5. Remove the program, and the data if requested.

Every step is idempotent and is derived from the current state. A dead host skips the steps that need SSH.
"""

from __future__ import annotations

import json
import shlex
from contextlib import suppress
from dataclasses import dataclass, replace

from cloudless.cli.install.service_paths import AGENT, COORDINATOR
from cloudless.cli.machines.cluster_hosts import ClusterHost, ClusterHosts, DataDiskMissing, list_hosts, read_setting
from cloudless.cli.machines.host_maintenance import host_cleanup
from cloudless.cli.machines.host_maintenance import retirement_plan as checks
from cloudless.cli.machines.host_maintenance.backup_transfer import copy_state_backups, move_backups
from cloudless.cli.machines.host_maintenance.plan import HostPlan, explain_failure, format_names
from cloudless.cli.machines.host_maintenance.retired_access import list_host_logins, replace_in_contexts
from cloudless.cli.machines.host_maintenance.retired_addresses import remove_from_hosts
from cloudless.cli.machines.host_maintenance.unmanaged_data import list_data_owners
from cloudless.cli.machines.preparation.firewall import remove_peer_rules
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.options.client_options import Options
from cloudless.client.operations.host_maintenance import health, retirement
from cloudless.client.operations.host_maintenance.host_silence import HostSilence
from cloudless.client.operations.host_maintenance.node_contents import NodeContents, read_contents
from cloudless.client.operations.identity.identities import list_identities, revoke_identity
from cloudless.client.operations.network.public_dns import wait_withdrawn
from cloudless.client.operations.node_drain import wait_drained
from cloudless.client.operations.nodes import cordon_node, drain_node
from cloudless.client.progress import report, warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.cluster.seeds.addresses import split_address
from cloudless.errors import CloudlessError, Conflict, NotFound, Unavailable

BASELINE_FILE = "/run/cloudless-retire"
"""This file can be written even if the host's disk is full."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RetirementRequest:
    name: str
    delete_data: bool
    abandon_data: bool
    timeout_s: float


class HostRetirement:
    """A single run of `node retire`. Call `plan` before `run`."""

    def __init__(self, options: Options, client: Client, hosts: ClusterHosts, request: RetirementRequest) -> None:
        self._options = options
        self._client = client
        self._hosts = hosts
        self._request = request
        self._host = self._get_host()
        self._others = [host for host in hosts.hosts.values() if host.name != self._host.name]
        self._machine: Machine | None = None
        self._services = self._host.ids
        self._directories: list[str] = []
        self._logins: list[str] = []
        self._standbys: list[str] = []
        self._baseline: health.Baseline = {}
        self._silence = HostSilence(client, self._host.ids.values(), f"host {self._host.name} is being retired")

    def plan(self) -> HostPlan:
        """Check the host and the cluster without changing anything. Raises Conflict if the host cannot be retired."""
        ssh_warnings = self._connect()
        contents, has_ssh = self._read_contents(), self._machine is not None
        plan = checks.plan_departure(
            self._client, self._host, contents, has_ssh=has_ssh, abandon_data=self._request.abandon_data
        )
        self._standbys = list(map(health.name_standby, contents.standbys))
        plan.warnings.extend(ssh_warnings)
        self._require_other_access()
        if self._machine and checks.is_agent_online(self._host):
            self._plan_baseline(plan, self._machine, contents)
        if self._machine and self._host.member:
            plan.steps.append("Copy the host's backups of the cluster state to another coordinator")
        if self._host.ids:
            plan.steps.append("Remove the host from the cluster and from the settings and firewalls of the other hosts")
        plan.steps.append("Revoke the host's certificates")
        if self._machine:
            self._plan_cleanup(plan, self._machine, contents)
        return plan

    def run(self) -> None:
        with self._silence:
            self._retire()

    def _retire(self) -> None:
        name, timeout_s = self._host.name, self._request.timeout_s
        with explain_failure(f"repeat the command to continue, or keep the host with `cloudless node uncordon {name}`"):
            self._empty_node()
            if self._machine and self._host.member:
                copy_state_backups(self._hosts, self._machine, self._others)
            self._require_empty()
        with explain_failure("repeat the command to continue"):
            self._silence.renew()
            self._remove_from_cluster()
            if self._machine:
                self._machine.ssh.open()
                host_cleanup.remove_program(self._machine, self._directories)
                if self._request.delete_data:
                    host_cleanup.delete_data(self._machine, self._services, self._directories)
            retirement.wait_standbys_replaced(self._client, name, self._standbys, timeout_s)

    def describe_next_step(self) -> str:
        commands = " and ".join(f"`cloudless user remove {name}`" for name in self._logins)
        return (f"revoke the logins on the host with {commands}. Then " if commands else "") + self._describe_disposal()

    def _describe_disposal(self) -> str:
        if self._machine is None:
            return "run `cloudless status`. If the host still exists, power it off and erase its disk."
        if self._request.delete_data:
            return "remove the host's address from DNS, and power the host off."
        return (
            "remove the host's address from DNS. Its disk still contains data and keys; delete them with "
            f"`cloudless node retire {self._host.name} --delete-data`."
        )

    def _get_host(self) -> ClusterHost:
        """Look up the host. A host that has already been removed is still known by its identities."""
        name = self._request.name
        try:
            return self._hosts.select([name])[0]
        except NotFound:
            identities = (entry for role in (AGENT, COORDINATOR) for entry in list_identities(self._client, role))
            if all(identity.record.name != name for identity in identities):
                raise
            return ClusterHost(name=name)

    def _connect(self) -> list[str]:
        """Connect to the host, or return a warning if it is dead."""
        try:
            self._machine = machine = self._hosts.connect(self._host)
        except (Unavailable, Conflict) as error:
            if checks.is_running(self._host) or (self._request.delete_data and isinstance(error, DataDiskMissing)):
                raise
            if self._request.delete_data and (self._host.ids or isinstance(error, Unavailable)):
                error.hint = "the data of this host cannot be deleted without SSH access; omit --delete-data"
                raise
            return [f"nothing is stopped, uninstalled or deleted on the host: {error.message}"]
        self._services = self._exclude_other_hosts(self._hosts.list_services(machine))
        self._directories = host_cleanup.list_data_directories(machine, self._services)
        if not self._host.address and (address := read_setting(machine, COORDINATOR, "ADVERTISE_ADDR")):
            self._host = replace(self._host, address=split_address(address)[0])
        return []

    def _read_contents(self) -> NodeContents:
        owners = list_data_owners(self._client, self._host.name, self._machine) if self._host.node else []
        return replace(read_contents(self._client, self._host.name), data_owners=owners)

    def _require_other_access(self) -> None:
        member = self._host.member
        if member and set(retirement.probe_coordinators(self._options, self._client)) == {member.name}:
            raise Conflict(
                f"cannot retire host {self._host.name}, because it runs the only coordinator that this machine reaches",
                hint="open the API port of another coordinator to this machine, and select it with -c HOST:PORT",
            )

    def _plan_baseline(self, plan: HostPlan, machine: Machine, contents: NodeContents) -> None:
        node, defects = self._host.node, health.list_defects(self._client)
        self._baseline = health.build_baseline(defects)
        if (node and node.spec.cordoned) or any(volume.state == "MOVING" for volume in contents.volumes):
            self._baseline = _restrict_to_saved(machine, self._baseline)
        plan.warnings.extend(health.describe_tolerated(defects, self._baseline))

    def _plan_cleanup(self, plan: HostPlan, machine: Machine, contents: NodeContents) -> None:
        plan.steps.append(f"Uninstall cloudless on {machine.ssh.target}")
        if self._request.delete_data:
            host_cleanup.require_deletable(self._directories)
        action = "Permanently delete" if self._request.delete_data else "Keep"
        plan.steps.extend(format_names(action + " the data in {}", self._directories))
        self._logins = list_host_logins(self._options, self._client, machine)
        plan.warnings.extend(format_names("these users stay signed in on the host: {}", self._logins))
        leftovers = checks.name_volumes(contents.leftovers)
        plan.warnings.extend(format_names("the old or deleted copies of these volumes are not moved: {}", leftovers))

    def _empty_node(self) -> None:
        client, name, timeout_s = self._client, self._host.name, self._request.timeout_s
        if self._machine is None or not checks.is_agent_online(self._host):
            return self._move_backups()
        self._machine.ssh.open()
        _save_baseline(self._machine, self._baseline)
        # These moves precede the cordon, so that a task can start again here if its move fails. The backups precede
        # the drain, which would start new repositories instead of continuing the existing ones.
        retirement.move_unprotected_volumes(client, name, timeout_s)
        self._move_backups()
        self._silence.renew()
        cordon_node(client, name)
        retirement.move_unprotected_volumes(client, name, timeout_s)  # A deployment may have created more.
        report(f"draining node {name}")
        drain_node(client, name)
        wait_drained(client, name, timeout_s)
        wait_withdrawn(client, name, timeout_s)
        retirement.wait_redundant(client, name, self._baseline, timeout_s)
        self._move_backups()

    def _move_backups(self) -> None:
        if self._machine:
            move_backups(self._client, self._hosts, self._machine, self._request.timeout_s)

    def _require_empty(self) -> None:
        """Repeat the checks before the irreversible steps, because the cluster may have changed since the plan."""
        host = list_hosts(self._client).get(self._host.name, self._host)
        if checks.is_agent_online(host) and not (self._machine and host.node and host.node.spec.draining):
            raise Conflict(f"cannot retire host {host.name}, because it has returned to service in the meantime")
        contents = self._read_contents()
        checks.require_no_volumes(host, contents)
        if not self._request.abandon_data:
            losses = checks.list_losses(contents, can_copy_artifacts=False, can_copy_backups=False)
            checks.require_no_losses(host, losses)

    def _remove_from_cluster(self) -> None:
        host = self._host
        if self._machine is None:  # Only the records that are removed below contain the address of a dead host.
            self._close_firewalls()
        for line in self._uninstall(AGENT):
            report(line)
        address = "" if host.is_stale else host.address
        replace_in_contexts(self._options, self._client, host.ids.get(COORDINATOR, host.name), address)
        remove_from_hosts(self._client, self._hosts, host, self._others)
        if host.member:
            report(f"removing coordinator {host.member.name}")
            retirement.remove_coordinator(self._options, host.member.name)
        self._revoke_identities()
        for line in self._uninstall(COORDINATOR):
            if not line.startswith("warning:"):  # The uninstaller cannot leave the cluster a second time.
                report(line)
        if self._machine:
            self._close_firewalls()
        if host.node:
            retirement.remove_stopped_node(self._client, host.name, self._request.timeout_s)

    def _revoke_identities(self) -> None:
        names = dict.fromkeys((AGENT, COORDINATOR), self._host.name) | self._services
        for role, name in self._exclude_other_hosts(names).items():
            with suppress(NotFound):  # The host never had this role.
                revoke_identity(self._client, role, name, "the host was retired")

    def _exclude_other_hosts(self, names: dict[str, str]) -> dict[str, str]:
        return {role: name for role, name in names.items() if all(o.ids.get(role) != name for o in self._others)}

    def _uninstall(self, role: str) -> list[str]:
        if self._machine is None or role not in self._services:
            return []
        self._machine.ssh.open()
        return host_cleanup.uninstall_service(self._machine, role)

    def _close_firewalls(self) -> None:
        address = self._host.address
        if not address or any(host.address == address for host in self._others):
            return
        for host in self._others:
            if host.is_stale:
                continue
            try:
                remove_peer_rules(self._hosts.connect(host), address)
            except CloudlessError as error:
                warn(f"remove any firewall rules for {address} on host {host.name} yourself: {error.message}")
        if self._machine:
            self._close_own_firewall(self._machine)

    def _close_own_firewall(self, machine: Machine) -> None:
        try:
            machine.ssh.open()
            for address in sorted({host.address for host in self._others if host.address}):
                remove_peer_rules(machine, address)
        except CloudlessError as error:
            warn(f"remove the cluster's firewall rules on host {self._host.name} yourself: {error.message}")


def _save_baseline(machine: Machine, baseline: health.Baseline) -> None:
    """Remember the earlier defects, so that a repeated run does not tolerate those that the retirement caused."""
    machine.run_script(f"echo {shlex.quote(json.dumps(baseline))} >{BASELINE_FILE}", f"write {BASELINE_FILE}")


def _restrict_to_saved(machine: Machine, current: health.Baseline) -> health.Baseline:
    """Return the part of a baseline that an interrupted run also tolerated, or all of it if there was no such run."""
    text = machine.run_script(f"[ ! -e {BASELINE_FILE} ] || cat {BASELINE_FILE}", f"read {BASELINE_FILE}")
    try:
        saved = json.loads(text.strip().rpartition("\n")[2])
    except ValueError:
        return current
    return {subject: min(severity, saved[subject]) for subject, severity in current.items() if subject in saved}
