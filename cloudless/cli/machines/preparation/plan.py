"""The plan for preparing the hosts of a cluster."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from cloudless.cli.install.options import InstallOptions, read_settings, split_settings
from cloudless.cli.machines.preparation.firewall import FirewallPlan
from cloudless.cli.machines.preparation.packages import PackagePlan
from cloudless.cli.machines.preparation.ports import HostPorts
from cloudless.cli.machines.preparation.survey import Survey
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.remote_install import AGENT, COORDINATOR, ProvisionRequest
from cloudless.errors import StartupError

ROLES = (COORDINATOR, AGENT)


@dataclass(kw_only=True)
class HostPlan:
    """A host that joins the cluster or already belongs to it.

    - `machine` is None for a member that cannot be reached over SSH.
    - `request` is None for a member on which only the firewall changes.
    - `advertised` holds the roles of a member, with the address settings that the cluster knows.
    - `address` is the IP address that the other hosts use.
    - `public_address` is the global SSH address of a new node whose `address` is private.
    - `selected_settings` are the NAME=VALUE settings that the plan has added to the request.
    """

    name: str
    machine: Machine | None = None
    request: ProvisionRequest | None = None
    advertised: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    address: str = ""
    public_address: str = ""
    is_down: bool = False
    selected_settings: tuple[str, ...] = ()
    survey: Survey = field(default_factory=Survey)
    ports: HostPorts = field(default_factory=HostPorts)
    packages: PackagePlan = field(default_factory=PackagePlan)
    firewall: FirewallPlan = field(default_factory=FirewallPlan)

    @property
    def installed_roles(self) -> set[str]:
        return set(self.machine.host.installed if self.machine and self.machine.host else self.advertised)

    @property
    def new_roles(self) -> set[str]:
        return set(self.request.roles if self.request else ()) - self.installed_roles

    @property
    def roles(self) -> list[str]:
        return [role for role in ROLES if role in self.installed_roles | self.new_roles]

    @property
    def settings(self) -> dict[str, dict[str, str]]:
        """The settings that each service will have. Raises InvalidSpec or BadSettings."""
        result = {role: {**self.survey.settings.get(role, {}), **self.advertised.get(role, {})} for role in self.roles}
        if (request := self.request) is not None:
            requested = read_settings(request.settings, request.roles)
            if request.with_agent:
                requested, for_agent = split_settings(requested)
                result[AGENT] |= for_agent
            options = InstallOptions(role=request.role, address=request.address, settings=requested)
            result[request.role] |= options.to_settings(result[request.role])
        return result

    def set_default(self, role: str, name: str, value: str) -> None:
        """Give a new service a setting, unless the user has set it."""
        if self.request and role in self.new_roles and f"CLOUDLESS_{name}" not in self.settings[role]:
            self.selected_settings += (f"{name}={value}",)
            self.request = replace(self.request, settings=(*self.request.settings, f"{name}={value}"))


@dataclass(frozen=True, slots=True, kw_only=True)
class RestorePlan:
    """The backup that a new cluster starts from. `saved_at_ms` is None if this machine cannot check the backup."""

    target: str
    saved_at_ms: int | None
    volume_times_ms: Mapping[str, int]
    drill: bool
    at_ms: int = 0


@dataclass(kw_only=True)
class Plan:
    """The first host of a new cluster bootstraps it. `service_range` and `encryption` are empty if they stay."""

    hosts: list[HostPlan]
    creates_cluster: bool = False
    restore: RestorePlan | None = None
    service_range: str = ""
    encryption: str = ""
    warnings: list[str] = field(default_factory=list)

    @property
    def joining(self) -> list[HostPlan]:
        return [host for host in self.hosts if host.request]

    @property
    def coordinators(self) -> list[HostPlan]:
        return [host for host in self.hosts if COORDINATOR in host.roles]

    @property
    def machines(self) -> list[Machine]:
        return [host.machine for host in self.hosts if host.machine]


def require_no_failure(machines: Iterable[Machine], consequence: str = "no host was changed") -> None:
    if failed := [machine.ssh.target for machine in machines if machine.error]:
        raise StartupError(
            f"{consequence}, because these hosts cannot be used: {', '.join(failed)}",
            hint="fix the errors shown above and run the same command again",
        )
