"""Add remote hosts to the cluster by installing cloudless on each host.

The steps are:

1. Connect to the hosts one at a time, because ssh may prompt the user.
2. Inspect all hosts concurrently. Nothing is changed until every node ID is known to be available. If the cluster
   is down because its coordinators no longer start, repair them first.
3. Install cloudless on all new hosts concurrently.
4. Bootstrap a new cluster on the first host, if requested.
5. Upgrade the hosts whose services must restart, one at a time. These are the hosts that are already in the cluster and
   all hosts that run a coordinator.
6. Join all remaining hosts concurrently. The cluster admits coordinators one at a time, and the second coordinator
   becomes a voter only after a third has joined.

A failed host does not block the other hosts, unless it is a coordinator that was already in the cluster. The command is
idempotent and skips completed steps when it runs again.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property

from cloudless.cli.install.options import read_settings, split_settings
from cloudless.cli.machines.admin_login import sign_in_to_new_cluster
from cloudless.cli.machines.client_addresses import remember_client_addresses
from cloudless.cli.machines.install_bundle import Bundle
from cloudless.cli.machines.membership import Membership, query_membership
from cloudless.cli.machines.name_conflicts import check_name, derive_name_from_target, rename_duplicates
from cloudless.cli.machines.public_addresses import find_public_addresses, store_public_address
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.remote_install import (
    AGENT,
    COORDINATOR,
    ProvisionRequest,
    build_bundle,
    install,
    join_cluster,
    upload_bundle,
)
from cloudless.cli.options.client_options import Options
from cloudless.client.operations.network.settings import NetworkChanges, configure_network
from cloudless.errors import AlreadyExists, CloudlessError, Unavailable

CONCURRENT_HOSTS_MAX = 8


@dataclass
class Provisioner:
    """A single run of `node add` for one or more hosts.

    `host_requests` overrides `request` for individual SSH targets. `service_range` applies to a new cluster.
    `client_addresses` holds the API address of each coordinator whose own address this machine cannot reach.
    `before_joining` receives the names of the cluster's nodes and of the nodes that are about to join.
    `before_changes` receives the same names before anything is installed.
    """

    options: Options
    request: ProvisionRequest
    machines: Sequence[Machine]
    membership: Membership | None = None
    host_requests: Mapping[str, ProvisionRequest] = field(default_factory=dict)
    service_range: str = ""
    client_addresses: Mapping[str, str] = field(default_factory=dict)
    stores_public_addresses: bool = True
    before_changes: Callable[[Collection[str], Collection[str]], None] | None = None
    before_joining: Callable[[Collection[str], Collection[str]], None] | None = None

    @cached_property
    def bundle(self) -> Bundle:
        """The cloudless installation archive, which is uploaded to hosts that do not have the local build of cloudless
        yet.
        """
        return build_bundle(with_etcd=any(self._get_request(machine).role == COORDINATOR for machine in self.machines))

    def run(self) -> None:
        """Add all hosts to the cluster. If a host fails, the error is stored in its `Machine`."""
        self.inspect_hosts()
        self.check_hosts()
        self.announce_changes()
        self.install_hosts()

    def inspect_hosts(self) -> None:
        outage = None
        if self.membership is None and not self.request.first_admin:
            try:
                self.membership = query_membership(self.options)
            except Unavailable as error:
                outage = error
        for machine in self.machines:
            _run_step(machine, lambda machine: machine.ssh.open())
        _run_concurrently(self.machines, self._inspect)
        if outage is not None:
            self._repair_coordinators(outage)
        if not self.request.name:
            rename_duplicates(self.machines, self.membership)

    def check_hosts(self) -> None:
        self._reject_duplicate_names()
        self._refuse_second_cluster()

    def announce_changes(self) -> None:
        if self.before_changes and self.membership is not None:
            self.before_changes(self.membership.nodes.keys(), self._list_joining_nodes())

    def upload_to_empty_hosts(self) -> None:
        """Upload cloudless ahead of `install_hosts`, which repeats a failed upload and reports its error."""
        bundle = self.bundle

        def upload(machine: Machine) -> None:
            if machine.host is not None and not machine.host.installed and not bundle.is_installed(machine.host.build):
                with suppress(CloudlessError):
                    upload_bundle(machine, bundle)
                    machine.host = replace(machine.host, build=bundle.build)

        _run_concurrently(self.machines, upload)

    def install_hosts(self) -> None:
        if all(machine.error for machine in self.machines):
            return
        _ = self.bundle  # Build the cached bundle before multiple threads access it.
        first = self.machines[0] if self.request.first_admin else None
        existing = [
            machine for machine in self.machines if self._needs_serial_restart(machine) and machine is not first
        ]
        new = [machine for machine in self.machines if machine not in existing]
        _run_concurrently(new, lambda machine: upload_bundle(machine, self.bundle))
        public_addresses = find_public_addresses(self.machines) if self.stores_public_addresses else {}
        if first is not None:
            self._bootstrap(first)
            self._store_public_addresses([first], public_addresses)
        self._announce_joining_nodes()
        self._upgrade_all(existing)
        _run_concurrently([machine for machine in new if machine is not first], self._join)
        self._store_public_addresses([machine for machine in self.machines if machine is not first], public_addresses)
        if self.client_addresses and self.membership is not None:
            self.membership = query_membership(self.options)  # The response lists the new coordinators.
            self._remember_client_addresses(self.machines)

    def _announce_joining_nodes(self) -> None:
        if self.before_joining and self.membership is not None:
            self.before_joining(self.membership.nodes.keys(), self._list_joining_nodes())

    def _list_joining_nodes(self) -> list[str]:
        usable = (machine for machine in self.machines if not machine.error)
        return [machine.id for machine in usable if AGENT in self._get_request(machine).roles]

    def _get_request(self, machine: Machine) -> ProvisionRequest:
        request, host = self.host_requests.get(machine.ssh.target, self.request), machine.host
        if host is None or machine.id == host.name or request.role in {**host.former, **host.installed}:
            return request
        return replace(request, name=machine.id)  # The installer would use the host name.

    def _store_public_addresses(self, machines: Iterable[Machine], addresses: Mapping[str, str]) -> None:
        for machine in machines:
            if not machine.error and machine.id in addresses:
                store_public_address(self.options, machine, addresses[machine.id], is_new=self._is_new_node(machine))

    def _is_new_node(self, machine: Machine) -> bool:
        return machine.host is not None and AGENT not in machine.host.installed

    def _remember_client_addresses(self, machines: Iterable[Machine]) -> None:
        names = {machine.id for machine in machines if not machine.error}
        remember_client_addresses(self.options, {id: at for id, at in self.client_addresses.items() if id in names})

    def _needs_serial_restart(self, machine: Machine) -> bool:
        """Return whether a host belongs to the group of hosts that are upgraded one at a time.

        This applies if the host already runs a coordinator or the requested service. Other hosts are processed in
        parallel.
        """
        roles = {self._get_request(machine).role, COORDINATOR}
        return machine.host is not None and bool(roles & machine.host.installed.keys())

    def _inspect(self, machine: Machine) -> None:
        machine.inspect(self.request.name, self.request.roles, derive_name_from_target(machine.ssh.target))

    def _repair_coordinators(self, outage: Unavailable) -> None:
        """Reinstall the coordinators whose program does not start, while the cluster is unavailable.

        They are started concurrently, because none of them is ready before a majority is running. Raises `outage` if
        there is no such coordinator.
        """
        broken = [m for m in self.machines if m.host and m.host.is_broken and COORDINATOR in m.host.installed]
        if not broken:
            raise outage
        bundle = self.bundle
        _run_concurrently(broken, lambda machine: upload_bundle(machine, bundle))
        _run_concurrently(broken, lambda machine: install(machine, COORDINATOR, []))
        _run_concurrently(broken, self._inspect)
        self.membership = query_membership(self.options)

    def _reject_duplicate_names(self) -> None:
        """Reject hosts whose node ID is already in use.

        A token for a duplicate ID would take over the identity of the existing host.
        """
        counts = Counter(machine.id for machine in self.machines if not machine.error)

        def check(machine: Machine) -> None:
            if counts[machine.id] > 1:
                raise AlreadyExists(
                    f"the node name {machine.id} is used by {counts[machine.id]} of the hosts that you are adding",
                    hint="list each host only once, or add the hosts one at a time, each with a different --name",
                )
            if self.membership is not None:
                check_name(self.membership, machine, self._get_request(machine).roles)

        for machine in self.machines:
            _run_step(machine, check)

    def _refuse_second_cluster(self) -> None:
        """Refuse to bootstrap a new cluster if one of the joining hosts already runs a coordinator.

        The first host may have belonged to that cluster and lost its data.
        """
        first, *others = self.machines
        if not self.request.first_admin or first.host is None or COORDINATOR in first.host.installed:
            return
        members = [other.ssh.target for other in others if other.host and COORDINATOR in other.host.installed]
        if not members:
            return
        message = (
            f"cannot create a new cluster on host {first.ssh.target}, because these hosts already belong to a "
            f"cluster: {', '.join(members)}"
        )
        hint = (
            "to join the existing cluster, use --coordinator instead of --new-cluster. To discard it, uninstall its "
            "coordinators with --force and delete their settings and data"
        )
        for machine in self.machines:
            if not machine.error:
                machine.fail(AlreadyExists(message, hint=hint))

    def _upgrade_all(self, machines: Sequence[Machine]) -> None:
        """Upgrade the hosts one at a time.

        Hosts whose program does not start come first, because a working coordinator may not restart while another
        coordinator is down. After one coordinator fails, the remaining coordinators are skipped to preserve the quorum.
        """
        failed = False
        for machine in sorted(machines, key=lambda machine: not (machine.host and machine.host.is_broken)):
            is_coordinator = machine.host is not None and COORDINATOR in machine.host.installed
            if machine.error:
                continue
            if failed and is_coordinator:
                machine.fail(Unavailable("this host was skipped because the upgrade of another coordinator failed"))
                continue
            _run_step(machine, self._upgrade)
            failed = failed or (is_coordinator and machine.error is not None)

    def _upgrade(self, machine: Machine) -> None:
        """Upgrade a host, and verify that it belongs to this cluster."""
        upload_bundle(machine, self.bundle)
        request = self._get_request(machine)
        if machine.host is None or request.role not in machine.host.installed:
            return self._join(machine)
        if request.role == AGENT and machine.host.installed[AGENT] != machine.id:
            return self._join(machine)  # A replaced host that returns may know only coordinators that are gone.
        assert self.membership is not None
        with self.membership.token(request.role, machine.id, machine.ssh.target) as token:
            install(machine, request.role, ["--token", "-", *request.to_arguments()], token)
        self._upgrade_other_service(machine)

    def _join(self, machine: Machine) -> None:
        assert self.membership is not None
        request = self._get_request(machine)
        agent_id = machine.host.installed.get(AGENT) if machine.host else None
        if request.with_agent and request.name and agent_id and agent_id not in {machine.id, *self.membership.nodes}:
            # `--with-agent` would keep the name and the revoked identity of this removed agent.
            join_cluster(machine, self.membership, AGENT, ["--name", request.name])
        inherited = self.membership.list_inherited_options(request.role)
        join_cluster(machine, self.membership, request.role, [*inherited, *request.to_arguments()])
        self._upgrade_other_service(machine)

    def _upgrade_other_service(self, machine: Machine) -> None:
        """On a host that runs both a coordinator and an agent, restart the agent after the coordinator is upgraded, or
        vice versa.

        The restart makes both services use the newly installed version.
        """
        request = self._get_request(machine)
        other = AGENT if request.role == COORDINATOR else COORDINATOR
        if machine.host and other in machine.host.installed and not request.with_agent:
            install(machine, other, [])

    def _bootstrap(self, machine: Machine) -> None:
        """Bootstrap the cluster on the first host. If that fails, mark all other hosts as failed too."""
        _run_step(machine, self._start_cluster)
        for other in self.machines[1:]:
            if machine.error and not other.error:
                other.fail(
                    Unavailable(
                        f"this host was not added because the cluster could not be created on host {machine.ssh.target}"
                    )
                )

    def _start_cluster(self, machine: Machine) -> None:
        request = self._get_request(machine)
        if self.service_range:  # The agent starts afterward, because it adds a route for the range.
            for_coordinator = split_settings(read_settings(request.settings, request.roles))[0]
            settings = tuple(f"{name}={value}" for name, value in for_coordinator.items())
            self._install_first_host(machine, replace(request, with_agent=False, settings=settings))
            with self.options.client() as client:
                configure_network(client, NetworkChanges(service_range=self.service_range))
            install(machine, request.role, request.to_arguments())
        else:
            self._install_first_host(machine, request)
        self.membership = query_membership(self.options)

    def _install_first_host(self, machine: Machine, request: ProvisionRequest) -> None:
        install(machine, request.role, [*request.to_arguments(), *["--free-ports"] * request.free_ports])
        self._upgrade_other_service(machine)
        address = self.client_addresses.get(machine.id, "")
        try:
            sign_in_to_new_cluster(machine, request.first_admin, self.options, address)
        except Unavailable as error:
            error.hint = (
                "the coordinator is running, but a firewall or NAT keeps this machine from reaching it. `cloudless "
                "cluster create` with the same hosts opens the ports, and lists the commands if you add --dry-run"
            )
            raise
        self._remember_client_addresses([machine])


def _run_concurrently(machines: Iterable[Machine], step: Callable[[Machine], None]) -> None:
    with ThreadPoolExecutor(CONCURRENT_HOSTS_MAX) as pool:
        list(pool.map(lambda machine: _run_step(machine, step), machines))


def _run_step(machine: Machine, step: Callable[[Machine], None]) -> None:
    """Run one installation step on a host, and record the error if the step fails.

    Hosts that have already failed are skipped.
    """
    if machine.error:
        return
    try:
        step(machine)
    except CloudlessError as error:
        machine.fail(error)
