"""Install a coordinator or an agent on this host, complete what an earlier try has left, or bring it up to date.

::

    settings ─► host checked ─► etcd there ─► token exchanged ─► files written ─► service started ─► part of the cluster

Each step looks at what is there already, so that the command can be run again after any failure. What is as it should
be stays: a service that runs with these settings and this version is not restarted.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial

import click

from cloudless.adapters.etcd_process.marker import Marker, MarkerState
from cloudless.adapters.host.durable import remove_durably, replacing, write_durably
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.cli.install import joining
from cloudless.cli.install.checking import await_spare, require_fit
from cloudless.cli.install.choices import Choices, choose
from cloudless.cli.install.enrolling import let_in
from cloudless.cli.install.first_admin import create_agent_token, find_doors, sign_in_founder
from cloudless.cli.install.host_network import provide_tools, warn_of_firewall
from cloudless.cli.install.layout import AGENT, COORDINATOR, Layout, unit_name
from cloudless.cli.install.program import find_build, find_program, put_on_path, warn_of_owner
from cloudless.cli.install.settings_file import SettingsFile
from cloudless.cli.install.systemd import ServiceState, Systemd
from cloudless.cli.install.unit import PATH, write_unit
from cloudless.cli.output.progress import Progress
from cloudless.core.text.environment import PREFIX
from cloudless.errors import CloudlessError, Conflict, InvalidSpec, Problem, StartupError
from cloudless.settings import (
    AgentSettings,
    CoordinatorSettings,
    read_agent_settings,
    read_coordinator_settings,
    read_token,
)
from etcd.find import Search, find

SIGN_IN_S = 20.0
BOOTSTRAP, REJOIN, TOKEN = f"{PREFIX}BOOTSTRAP", f"{PREFIX}REJOIN", f"{PREFIX}JOIN_TOKEN"
FOR_THE_FIRST_START = (BOOTSTRAP, REJOIN, TOKEN)
"""Taken out of the file once they have done their work: a coordinator that lost its data must not found anew."""
_HEAD = """Settings of the {role} on this host: docs/reference/settings.md
They count from its next start on: systemctl restart {unit}"""


@dataclass(frozen=True, slots=True)
class Installed:
    """What there is now. `changed` False: all of it was there before."""

    settings: CoordinatorSettings | AgentSettings
    changed: bool


@dataclass(frozen=True, slots=True)
class Installer:
    """Sets up services of this host. `timeout_s`: how long one may take to be part of its cluster."""

    layout: Layout
    progress: Progress = field(default_factory=Progress)
    timeout_s: float = 120.0

    def install(self, choices: Choices, token: str = "", create_token: Callable[[], str] = str) -> Installed:
        """Return once the service is part of its cluster. Raises what is wrong, with the cure.

        `create_token` makes a token if none is given and one is needed.
        """
        role, systemd = choices.role, Systemd(self.layout.booted)
        file = SettingsFile(self.layout.settings_file(role), _HEAD.format(role=role, unit=unit_name(role)))
        wanted = choose(choices, file.read())
        environ = {"PATH": PATH, **wanted}
        settings = _read(role, environ)
        founds = _founds(settings)
        if founds:
            self._require_data(settings)
        if founds and token:
            raise InvalidSpec([Problem("--join", "must name a coordinator of the cluster that the token is for")])
        if founds:
            wanted[BOOTSTRAP] = "true"
        elif _has_left(settings):
            wanted[REJOIN] = "true"
        unit = write_unit(role, find_program(), file.path, find_build(), settings.data_dir, backs_off=systemd.backs_off)
        state = systemd.look(unit_name(role)) if systemd.is_here else ServiceState()
        runs = state.runs
        changes = self._differs(role, unit) or bool(file.find_changes({**wanted, TOKEN: None}))
        changes |= isinstance(settings, AgentSettings) and provide_tools(settings, self.progress)
        warn_of_firewall(settings)
        if state.ended:
            self._prepare(settings, environ)
        elif runs and isinstance(settings, CoordinatorSettings) and changes:
            with self.progress.step("see that the cluster can spare it for a moment") as say:
                await_spare(settings, say)
        if settings.tls and not founds:
            self._enrol(settings, token, create_token)
        if changes:
            self._write(role, file, {**wanted, TOKEN: None}, unit if systemd.is_here else "")
        elif runs and not state.enabled:
            systemd.enable(unit_name(role))
        try:
            self._start(role, settings, systemd, restart=changes or not runs)
        finally:
            if not _has_left(settings):  # it is in again: the next time it may be removed for good
                file.change({REJOIN: None})
        if founds and settings.tls and isinstance(settings, CoordinatorSettings):
            self._sign_in(settings)
        file.change(dict.fromkeys(FOR_THE_FIRST_START))
        put_on_path(self.layout.programs_dir)
        return Installed(settings, changes or not runs)

    def install_beside(self, coordinator: CoordinatorSettings, settings: Mapping[str, str]) -> Installed:
        """Install an agent beside a coordinator that runs on this host, and lets it in."""
        found = {
            f"{PREFIX}NODE_ID": coordinator.node_id,
            f"{PREFIX}COORDINATOR_ADDR": ",".join((coordinator.advertise_address, *coordinator.join_addresses)),
            **({} if coordinator.tls else {f"{PREFIX}TLS_ENABLED": "false"}),
        }
        if doors := find_doors(coordinator):
            found[f"{PREFIX}ENROL_AT"] = ",".join((*doors, *coordinator.enrol_addresses))
        choices = Choices(role=AGENT, settings=settings, found=found)
        return self.install(choices, create_token=partial(create_agent_token, coordinator))

    def _require_data(self, settings: CoordinatorSettings | AgentSettings) -> None:
        """Raise Conflict if a coordinator that has run here would start a new cluster, since its data are gone."""
        told_to = isinstance(settings, CoordinatorSettings) and settings.bootstrap
        if told_to or not self.layout.unit_file(COORDINATOR).exists():
            return
        raise Conflict(
            f"a coordinator was installed here before, and {settings.data_dir} has none of its data: to start without "
            "them would make a second cluster",
            hint="is the directory another one, or its disk not mounted? If they are lost, run "
            f"`{_token_command(settings)}` where you are signed in: it prints the command that brings this host "
            "back to its cluster. To start a new cluster instead, run `cloudless coordinator uninstall --force` first",
        )

    def _prepare(self, settings: CoordinatorSettings | AgentSettings, environ: Mapping[str, str]) -> None:
        """See to it that the service can run here. Raises BadSettings, EtcdNotFound."""
        warn_of_owner()
        if isinstance(settings, CoordinatorSettings):
            # Root's own cache would be another one than the service's.
            seen = {name: value for name, value in os.environ.items() if name != "XDG_CACHE_HOME"} | dict(environ)
            with self.progress.step("find etcd") as say:
                report = self.progress.report(say)
                find(Search(environ=seen, allow_degraded=settings.allow_degraded_etcd, report=report))
        with self.progress.step("check this host"):
            require_fit(settings, environ)

    def _enrol(
        self, settings: CoordinatorSettings | AgentSettings, token: str, create_token: Callable[[], str]
    ) -> None:
        """Give this host an identity, unless it has one and there is no new token."""
        if IdentityDir(settings.identity_dir).load() is None:
            if isinstance(settings, CoordinatorSettings) and settings.bootstrap_file is not None:
                return
            token = token or read_token(settings.join_token, settings.join_token_file) or create_token()
            if not token:
                raise InvalidSpec(
                    [Problem("--token", "is missing: this host does not belong to the cluster yet")],
                    hint=f"create one where you are signed in: {_token_command(settings)}",
                )
        if token:
            with self.progress.step("join the cluster"):
                let_in(settings, token)

    def _differs(self, role: str, unit: str) -> bool:
        """Return whether the service has another unit, or has not been restarted since it got another one."""
        file = self.layout.unit_file(role)
        same = file.exists() and file.read_text(encoding="utf-8") == unit
        return not same or self.layout.restart_file(role).exists()

    def _write(self, role: str, file: SettingsFile, wanted: Mapping[str, str | None], unit: str) -> None:
        """Write the settings and the unit, if there is to be one.

        Whoever is ended between this and the restart leaves files that are as they should be, and a note for the next.
        """
        if unit:
            self.layout.settings_dir.mkdir(mode=0o755, parents=True, exist_ok=True)
            write_durably(self.layout.restart_file(role), "")
        file.change(wanted)  # first: where there is a unit, a coordinator is taken to have had data
        if unit:
            with replacing(self.layout.unit_file(role)) as writing:
                writing.write(unit.encode())
                os.fchmod(writing.fileno(), 0o644)

    def _start(
        self, role: str, settings: CoordinatorSettings | AgentSettings, systemd: Systemd, *, restart: bool
    ) -> None:
        look = joining.look_for(settings, restarted=restart and systemd.is_here)
        if not systemd.is_here:
            try:
                missing = look()
            except CloudlessError as error:
                missing = error.message
            if missing:
                raise self._no_systemd(role)
            return
        with self.progress.step(f"start the {role}") as say:
            if restart:
                systemd.start(unit_name(role))
                remove_durably(self.layout.restart_file(role))
            joining.wait_joined(joining.Service(systemd, unit_name(role)), look, self.timeout_s, say)

    def _sign_in(self, settings: CoordinatorSettings) -> None:
        """Make whoever founds the cluster its admin. That may fail without harm: there is a command for it."""
        until_s = time.monotonic() + SIGN_IN_S
        while True:
            try:
                with self.progress.step("sign you in as admin"):
                    return sign_in_founder(settings, os.environ)
            except CloudlessError as error:
                # The cluster stores its first certificates in these moments.
                if not error.retryable or time.monotonic() > until_s:
                    cure = f"cloudless login -c {settings.advertise_address} --coordinator-identity"
                    click.echo(f"warning: {error}. Try later: {cure} {settings.identity_dir}", err=True)
                    return
            time.sleep(0.5)

    def _no_systemd(self, role: str) -> StartupError:
        command = " ".join(
            (*find_program(), role, "run", "--supervised", "--env-file", str(self.layout.settings_file(role)))
        )
        return StartupError(
            f"nothing starts the {role}: this host has no systemd. All else is ready",
            hint=f"have your own supervisor run `{command}` (docs/start/deploying.md has an example for OpenRC), then "
            "run this command once more",
        )


def _read(role: str, environ: Mapping[str, str]) -> CoordinatorSettings | AgentSettings:
    return read_coordinator_settings(environ) if role == COORDINATOR else read_agent_settings(environ)


def _token_command(settings: CoordinatorSettings | AgentSettings) -> str:
    """Return what makes a token for this host. It names the host: else one that was known before is not let in."""
    role = COORDINATOR if isinstance(settings, CoordinatorSettings) else AGENT
    return f"cloudless token create --role {role} --name {settings.node_id}"


def _founds(settings: CoordinatorSettings | AgentSettings) -> bool:
    """Return whether this is the first coordinator of a new cluster, or was until a moment ago."""
    if not isinstance(settings, CoordinatorSettings) or settings.join_addresses or settings.bootstrap_expect:
        return False
    return settings.bootstrap or _read_marker(settings).state is MarkerState.ABSENT


def _has_left(settings: CoordinatorSettings | AgentSettings) -> bool:
    """Return whether the data are of a coordinator that was taken out of its cluster: it joins as a new one."""
    return isinstance(settings, CoordinatorSettings) and _read_marker(settings).state is MarkerState.LEFT


def _read_marker(settings: CoordinatorSettings) -> Marker:
    return Marker.read(settings.data_dir / "member.json")
