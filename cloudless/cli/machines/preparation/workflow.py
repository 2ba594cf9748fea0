"""Plan, confirm and prepare before hosts are installed, for `cluster create` and `node add`."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace

import click

from cloudless import __version__
from cloudless.cli.machines.cluster_hosts import ClusterHosts, open_cluster_hosts
from cloudless.cli.machines.encryption import is_encrypted_by_growth
from cloudless.cli.machines.membership import Membership, query_membership
from cloudless.cli.machines.preparation.addresses import select_ranges
from cloudless.cli.machines.preparation.execution import prepare_hosts
from cloudless.cli.machines.preparation.existing_cluster import require_no_other_cluster
from cloudless.cli.machines.preparation.firewall import remove_peer_rules
from cloudless.cli.machines.preparation.members import add_members
from cloudless.cli.machines.preparation.plan import HostPlan, Plan, RestorePlan, require_no_failure
from cloudless.cli.machines.preparation.plan_output import build_document, show_plan
from cloudless.cli.machines.preparation.planner import complete_plan
from cloudless.cli.machines.preparation.roles import COORDINATORS, add_coordinators, assign_initial_roles
from cloudless.cli.machines.provisioner import Provisioner
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.remote_install import AGENT, ProvisionRequest
from cloudless.cli.options import confirmation
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.ssh_access import SshAccess
from cloudless.cli.output.formats import show_plain
from cloudless.client.operations.cluster.members import list_members
from cloudless.client.operations.network.settings import get_network
from cloudless.client.operations.polling import wait_for
from cloudless.core.model.network.encryption import ON
from cloudless.errors import CloudlessError

VOTERS_TIMEOUT_S = 120.0


@dataclass(kw_only=True)
class Preparation:
    """The preparation of hosts for one command.

    `is_optional` means that the user has not requested it: if it is declined or impossible, the hosts are added as they
    are. `selects_roles` lets the plan choose the coordinators. A dry run exits after it has shown the plan.
    `encryption` is the value of `--encryption`.
    """

    options: Options
    access: SshAccess
    assume_yes: bool = False
    dry_run: bool = False
    is_optional: bool = False
    selects_roles: bool = True
    encryption: str = ""
    restore: RestorePlan | None = None
    plan: Plan | None = None
    is_declined: bool = False
    _old_address: str = ""
    _connections: ExitStack = field(default_factory=ExitStack)

    def close(self) -> None:
        self._connections.close()

    def provision(self, original: Provisioner) -> Sequence[Machine]:
        """Prepare and install the hosts, and return them together with the members that became coordinators."""
        provisioner = replace(original)
        with self._tolerate_failure(original.machines):
            self.plan = self._plan_installation(provisioner)
        question = "Create the cluster?" if original.request.first_admin else "Add the hosts?"
        if (plan := self._confirm("Restore the cluster?" if self.restore else question)) is None:
            original.stores_public_addresses = not self.is_declined
            original.run()
            return original.machines
        provisioner.announce_changes()
        provisioner.client_addresses = self.prepare(provisioner.membership, provisioner.upload_to_empty_hosts)
        provisioner.service_range = plan.service_range
        _assign_requests(provisioner, plan)
        provisioner.install_hosts()
        is_complete = not any(machine.error for machine in plan.machines)
        if is_complete and len(plan.coordinators) >= COORDINATORS and any(h.request for h in plan.coordinators):
            self._wait_for_voters()
        return provisioner.machines

    def plan_replacement(self, machine: Machine, request: ProvisionRequest, cluster: Membership, old_name: str) -> None:
        """Show how the successor of `old_name` is prepared. The replacement's own question confirms the plan."""
        with self._tolerate_failure([machine]):
            plan = Plan(hosts=[HostPlan(name=machine.id, machine=machine, request=request)])
            old_host = self._add_members(plan, cluster, old_name).hosts.get(old_name)
            complete_plan(plan, cluster)
            select_ranges(plan, self._get_service_range())
            self.plan, self._old_address = plan, old_host.address if old_host else ""
        self._confirm("")

    def prepare(self, membership: Membership | None, upload: Callable[[], None] = lambda: None) -> dict[str, str]:
        return prepare_hosts(self.plan, membership.profile if membership else "", upload) if self.plan else {}

    def remove_replaced_host(self) -> None:
        """Close the firewalls to the address of the replaced host, unless a host still uses it."""
        if self.plan is None or self._old_address in ("", *(host.address for host in self.plan.hosts)):
            return
        for machine in self.plan.machines:
            try:
                remove_peer_rules(machine, self._old_address)
            except CloudlessError as error:
                machine.report(f"warning: {error.message}; delete the rules for {self._old_address} manually")

    def _plan_installation(self, provisioner: Provisioner) -> Plan | None:
        request, machines = provisioner.request, provisioner.machines
        provisioner.membership = membership = None if request.first_admin else query_membership(self.options)
        provisioner.inspect_hosts()
        require_no_failure(machines)
        hosts = [HostPlan(name=machine.id, machine=machine, request=request) for machine in machines]
        if self.is_optional and not any(host.new_roles for host in hosts):
            return None
        plan = Plan(hosts=hosts, creates_cluster=membership is None, restore=self.restore)
        if membership is None:
            self._plan_new_cluster(plan, request)
        else:
            self._add_members(plan, membership)
            if self.selects_roles:
                add_coordinators(plan, _list_outdated(membership))
        _assign_requests(provisioner, plan)
        provisioner.check_hosts()
        require_no_failure(plan.machines)
        complete_plan(plan, membership)
        if membership is not None:
            select_ranges(plan, self._get_service_range())
        elif AGENT not in hosts[0].installed_roles:
            select_ranges(plan, "")
        plan.encryption = self.encryption or (ON if self._encrypts_by_default(plan, membership) else "")
        if plan.restore and plan.service_range:
            plan.warnings.append(
                "the default service range overlaps a route of a host. If the restored cluster uses that range, run "
                f"`cloudless network set --service-range {plan.service_range}`"
            )
            plan.service_range = ""
        return plan

    def _encrypts_by_default(self, plan: Plan, membership: Membership | None) -> bool:
        if membership is None:
            return not plan.restore
        joining = [host.name for host in plan.joining if AGENT in host.roles]
        return is_encrypted_by_growth(self.options, membership.nodes, joining)

    def _plan_new_cluster(self, plan: Plan, request: ProvisionRequest) -> None:
        first, *others = plan.hosts
        first.request = replace(request, free_ports=True)
        for host in others:
            host.request = replace(request, address="")
        if not plan.restore:
            require_no_other_cluster(plan)
        if self.selects_roles:
            assign_initial_roles(plan)

    def _add_members(self, plan: Plan, membership: Membership, replaced: str = "") -> ClusterHosts:
        cluster = self._connections.enter_context(open_cluster_hosts(self.options, self.access))
        add_members(plan, cluster, membership, replaced)
        return cluster

    def _get_service_range(self) -> str:
        with self.options.client() as client:
            return get_network(client).settings.service_range

    @contextmanager
    def _tolerate_failure(self, machines: Sequence[Machine]) -> Iterator[None]:
        try:
            yield
        except CloudlessError as error:
            if not self.is_optional:
                raise
            if all(machine.host for machine in machines):
                click.echo(f"note: continuing without preparing the hosts ({error.message})", err=True)
            for machine in machines:
                if machine.host is not None:
                    machine.error = None

    def _confirm(self, question: str) -> Plan | None:
        """Show the plan and return it if the user accepts it. Raises Abort, Exit or UserError."""
        if self.plan is None:
            return None
        if self.dry_run:
            if self.options.output in ("json", "yaml"):
                show_plain(self.options, {"dryRun": True, **build_document(self.plan)})
            else:
                show_plan(self.plan, with_commands=True, err=False)
            action = (
                "replace --dry-run with --prepare"
                if "prepare" in click.get_current_context().params
                else "omit --dry-run"
            )
            click.echo(f"No host was changed. To apply this plan, {action}.", err=True)
            raise click.exceptions.Exit
        show_plan(self.plan)
        if self.is_optional:
            if not confirmation.offer("Apply this plan? If you answer no, only cloudless is installed", default=None):
                self.plan = None
                self.is_declined = True
        elif question or not confirmation.is_interactive():  # A replacement asks its own question.
            confirmation.confirm_plan(question, yes=self.assume_yes)
        return self.plan

    def _wait_for_voters(self) -> None:
        def poll() -> tuple[bool, None, str]:
            voters = sum(not member.learner for member in list_members(client).members)
            return voters >= COORDINATORS, None, f"{voters} of {COORDINATORS} coordinators are voters"

        with self.options.client() as client:
            wait_for(poll, VOTERS_TIMEOUT_S, "ready: three voting coordinators")


def _assign_requests(provisioner: Provisioner, plan: Plan) -> None:
    joining = [(host.machine, host.request) for host in plan.hosts if host.machine and host.request]
    provisioner.machines = [machine for machine, _ in joining]
    provisioner.host_requests = {machine.ssh.target: request for machine, request in joining}


def _list_outdated(membership: Membership) -> list[str]:
    return sorted(name for name in membership.list_live(AGENT) if membership.nodes[name].info.version != __version__)
