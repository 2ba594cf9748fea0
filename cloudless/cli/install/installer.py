"""Install or upgrade a coordinator or an agent on the local host.

::

    resolve settings ─► find etcd ─► check host ─► enroll ─► write files ─► start service ─► wait until joined

Every step is idempotent, so the command can be run again after any failure. A service that is already running with the
same settings and version is not restarted.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import click

from cloudless.adapters.data_location.attachment import attach_data
from cloudless.adapters.data_location.record import load_record
from cloudless.adapters.etcd_process.membership_marker import Marker, MarkerState
from cloudless.adapters.host.durable_files import atomic_writer, remove_durably, write_durably
from cloudless.adapters.pki.cluster_key_store import Vault
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.cli.install import readiness
from cloudless.cli.install.enrollment import enroll_host, require_same_cluster
from cloudless.cli.install.executable import find_build, find_program, put_on_path, warn_about_ownership
from cloudless.cli.install.host_network import install_network_tools, install_wireguard, warn_about_firewall
from cloudless.cli.install.host_package_commands import WIREGUARD_PACKAGES
from cloudless.cli.install.host_packages import install_btrfs_tools, warn_about_missing_docker
from cloudless.cli.install.initial_credentials import create_agent_token, find_enrollment_addresses, sign_in_first_admin
from cloudless.cli.install.needrestart import exempt_from_needrestart
from cloudless.cli.install.options import InstallOptions, resolve_settings
from cloudless.cli.install.preflight import run_preflight_checks, wait_for_safe_restart, warn_about_docker_snap
from cloudless.cli.install.proxy_settings import find_proxy_settings
from cloudless.cli.install.service_paths import AGENT, COORDINATOR, Layout, unit_name
from cloudless.cli.install.settings_file import SettingsFile
from cloudless.cli.install.systemd import ServiceState, Systemd
from cloudless.cli.install.systemd_unit import PATH, render_unit
from cloudless.cli.install.uncommon_ports import select_ports
from cloudless.cli.install.version_check import require_supported_cluster
from cloudless.cli.output.progress import Progress
from cloudless.core.text.environment import PREFIX
from cloudless.errors import CloudlessError, Conflict, FieldViolation, InvalidSpec, StartupError
from cloudless.etcd.binary_lookup import SearchOptions, find
from cloudless.settings import (
    AgentSettings,
    CoordinatorSettings,
    read_agent_settings,
    read_coordinator_settings,
    read_token,
)

SIGN_IN_TIMEOUT_S = 20.0
BOOTSTRAP, REJOIN, TOKEN = f"{PREFIX}BOOTSTRAP", f"{PREFIX}REJOIN", f"{PREFIX}JOIN_TOKEN"
FIRST_START_SETTINGS = (BOOTSTRAP, REJOIN, TOKEN)
"""The settings that are removed from the file after the first start.

Otherwise a coordinator that lost its data would bootstrap a new cluster.
"""
_SETTINGS_HEADER = """Settings of the {role} on this host. See docs/reference/settings.md.
To apply changes, run: systemctl restart {unit}"""


@dataclass(frozen=True, slots=True)
class InstallResult:
    """The result of an installation. `changed` is False if the service was already installed and up to date."""

    settings: CoordinatorSettings | AgentSettings
    changed: bool


@dataclass(frozen=True, slots=True)
class Installer:
    """The installer for coordinator and agent services on the local host.

    `timeout_s` is the maximum time that a service may take to join its cluster. The start has failed once the service
    has exited `failures_max` times. The old process of a service is killed after `stop_timeout_s`, if that is set.
    `skipped_packages` are optional packages that the caller has already failed to install.
    """

    layout: Layout
    progress: Progress = field(default_factory=Progress)
    timeout_s: float = 120.0
    failures_max: int = readiness.FAILURES_MAX
    stop_timeout_s: float | None = None
    skipped_packages: tuple[str, ...] = ()

    def install(self, options: InstallOptions, token: str = "", create_token: Callable[[], str] = str) -> InstallResult:
        """Install a coordinator or an agent as a service, and wait until it has joined the cluster.

        `create_token` is called if a token is required and none was given. Errors include a hint on how to fix them.
        """
        role, systemd = options.role, Systemd(self.layout.booted)
        file = self._open_settings(role)
        self._disable_ignored_settings(role, file)
        desired = _resolve_service_settings(options, file)
        environ = {"PATH": PATH, **desired}
        settings = _read_settings(role, environ)
        if file.path.exists():
            require_supported_cluster(settings, self.layout)
        _attach_agent_data(settings, systemd)
        bootstraps = _is_bootstrapping(settings)
        if bootstraps:
            self._require_data(settings)
        if bootstraps and token:
            raise InvalidSpec(
                [
                    FieldViolation(
                        "--join",
                        "a coordinator address is required with a join token; specify a coordinator of the "
                        "cluster that issued the token",
                    )
                ]
            )
        if bootstraps:
            desired[BOOTSTRAP] = "true"
        elif _has_left(settings):
            desired[REJOIN] = "true"
        unit = render_unit(
            role,
            find_program(),
            file.path,
            settings.data_dir,
            supports_backoff=systemd.supports_backoff,
            has_cgroup_v2=Path("/sys/fs/cgroup/cgroup.controllers").exists(),
        )
        state = systemd.read_state(unit_name(role)) if systemd.is_available else ServiceState()
        is_running = state.is_running
        unit_changed = not _has_content(self.layout.unit_file(role), unit)
        has_changes = unit_changed or self.needs_restart(role) or bool(file.find_changes({**desired, TOKEN: None}))
        has_changes |= isinstance(settings, AgentSettings) and install_network_tools(settings, self.progress)
        if isinstance(settings, AgentSettings):
            if "btrfs-progs" not in self.skipped_packages:
                install_btrfs_tools(settings, self.progress)
            if WIREGUARD_PACKAGES.isdisjoint(self.skipped_packages):
                install_wireguard(settings, self.progress)
            warn_about_missing_docker(settings)
        warn_about_firewall(settings)
        warn_about_docker_snap(settings)
        if state.is_stopped:
            self._prepare(settings, environ)
        elif is_running and isinstance(settings, CoordinatorSettings) and has_changes:
            with self.progress.step("check that the coordinator can be restarted safely") as report_status:
                wait_for_safe_restart(settings, report_status)
        if settings.tls and not bootstraps:
            self._enroll(settings, token, create_token)
        if systemd.is_available:
            exempt_from_needrestart(self.layout, role)
        if has_changes:
            self._write(role, file, {**desired, TOKEN: None}, unit if systemd.is_available else "")
        elif is_running and not state.enabled:
            systemd.enable(unit_name(role))
        try:
            self._start(role, settings, systemd, restart=has_changes or not is_running, unit_changed=unit_changed)
        finally:
            # The coordinator has rejoined. If it is removed again, it must not rejoin automatically.
            if not _has_left(settings):
                file.change({REJOIN: None})
        if bootstraps and settings.tls and isinstance(settings, CoordinatorSettings):
            self.sign_in(settings)
        file.change(dict.fromkeys(FIRST_START_SETTINGS))
        put_on_path(self.layout.programs_dir)
        return InstallResult(settings, has_changes or not is_running)

    def check(self, options: InstallOptions, token: str = "") -> None:
        """Run the checks of `install` without enrolling the host or writing its settings. etcd may be downloaded."""
        role, systemd = options.role, Systemd(self.layout.booted)
        environ = {"PATH": PATH, **_resolve_service_settings(options, SettingsFile(self.layout.settings_file(role)))}
        settings = _read_settings(role, environ)
        _attach_agent_data(settings, systemd)
        if not systemd.is_available or systemd.read_state(unit_name(role)).is_stopped:
            self._prepare(settings, environ)
        if token and (identity := IdentityDir(settings.identity_dir).load()) is not None:
            require_same_cluster(identity, token, settings)

    def install_local_agent(self, coordinator: CoordinatorSettings, settings: Mapping[str, str]) -> InstallResult:
        """Install an agent on a host that already runs a coordinator. The coordinator issues the agent's join token."""
        detected = {
            f"{PREFIX}NODE_ID": coordinator.node_id,
            f"{PREFIX}COORDINATOR_ADDR": ",".join((coordinator.advertise_address, *coordinator.join_addresses)),
            **({} if coordinator.tls else {f"{PREFIX}TLS_ENABLED": "false"}),
        }
        if enrollment_addresses := find_enrollment_addresses(coordinator):
            detected[f"{PREFIX}ENROL_AT"] = ",".join((*enrollment_addresses, *coordinator.enrol_addresses))
        options = InstallOptions(role=AGENT, settings=settings, detected=detected)
        return self.install(options, create_token=partial(create_agent_token, coordinator))

    def resolve_coordinator_settings(self, options: InstallOptions) -> CoordinatorSettings:
        """Return the settings with which `install` would start a coordinator."""
        desired = _resolve_service_settings(options, self._open_settings(COORDINATOR))
        return read_coordinator_settings({"PATH": PATH, **desired})

    def write_settings(self, options: InstallOptions) -> None:
        """Write a service's settings file without installing the service."""
        file = self._open_settings(options.role)
        self.layout.settings_dir.mkdir(mode=0o755, parents=True, exist_ok=True)
        file.change(_resolve_service_settings(options, file))

    def _open_settings(self, role: str) -> SettingsFile:
        return SettingsFile(self.layout.settings_file(role), _SETTINGS_HEADER.format(role=role, unit=unit_name(role)))

    def _disable_ignored_settings(self, role: str, file: SettingsFile) -> None:
        """Comment out the `export` lines of a service whose unit was written before release 0.5.

        Such a service has ignored these lines. The new unit would apply them, and could select another data directory.
        """
        unit = self.layout.unit_file(role)
        if not unit.exists():
            return
        unit_files = (unit, *unit.parent.glob(f"{unit.name}.d/*.conf"))
        if not any(b"--env-file" in path.read_bytes() for path in unit_files) and (names := file.comment_out_exports()):
            click.echo(
                f"warning: the {role} has so far ignored the `export` lines in {file.path}, so they were commented "
                f"out: {', '.join(names)}. To apply a line, uncomment it and run `systemctl restart {unit.name}`",
                err=True,
            )

    def _require_data(self, settings: CoordinatorSettings | AgentSettings) -> None:
        """Raise Conflict if the data of a previously installed coordinator is missing.

        Without its data, the coordinator would bootstrap a second cluster.
        """
        bootstrap_requested = isinstance(settings, CoordinatorSettings) and settings.bootstrap
        if bootstrap_requested or not self.layout.unit_file(COORDINATOR).exists():
            return
        raise Conflict(
            f"a coordinator was previously installed on this host, but its data is missing from {settings.data_dir}; "
            "starting without the data would create a second cluster",
            hint="check that the data directory is correct and its disk is mounted. If the data is lost, run "
            f"`{_token_command(settings)}` on a signed-in machine to get the command for rejoining. To "
            "create a new cluster, run `cloudless coordinator uninstall --force` first",
        )

    def _prepare(self, settings: CoordinatorSettings | AgentSettings, environ: Mapping[str, str]) -> None:
        """Prepare for installation by running the preflight checks. For a coordinator, also locate the etcd binary.
        Raises BadSettings or EtcdNotFound.
        """
        warn_about_ownership()
        if isinstance(settings, CoordinatorSettings):
            # Ignore root's XDG_CACHE_HOME, because the service would use a different cache directory.
            search_environ = {name: value for name, value in os.environ.items() if name != "XDG_CACHE_HOME"} | dict(
                environ
            )
            with self.progress.step("find etcd") as report_status:
                report = self.progress.report(report_status)
                find(SearchOptions(environ=search_environ, allow_degraded=settings.allow_degraded_etcd, report=report))
        with self.progress.step("check this host"):
            run_preflight_checks(settings, environ)

    def _enroll(
        self, settings: CoordinatorSettings | AgentSettings, token: str, create_token: Callable[[], str]
    ) -> None:
        """Use a join token to obtain this host's TLS identity from the cluster. This step is skipped if the host
        already has an identity and no new token was given.
        """
        if IdentityDir(settings.identity_dir).load() is None:
            if isinstance(settings, CoordinatorSettings) and settings.bootstrap_file is not None:
                return
            if isinstance(settings, CoordinatorSettings) and not token and _has_restored_keys(settings):
                return
            token = token or read_token(settings.join_token, settings.join_token_file) or create_token()
            if not token:
                raise InvalidSpec(
                    [FieldViolation("--token", "a join token is required to add this host to the cluster")],
                    hint=f"create a token by running `{_token_command(settings)}` on a machine where you are signed in",
                )
        if token:
            with self.progress.step("join the cluster"):
                enroll_host(settings, token)

    def needs_restart(self, role: str) -> bool:
        """Return whether the service runs another build, or a restart is still pending from an earlier change."""
        is_current = _has_content(self.layout.build_file(role), _describe_build())
        return not is_current or self.layout.restart_file(role).exists()

    def _write(self, role: str, file: SettingsFile, desired: Mapping[str, str | None], unit: str) -> None:
        """Write the service's settings file and systemd unit file. The unit file is skipped if `unit` is empty.

        If the installer is killed before it restarts the service, the files already look up to date. The restart marker
        makes the next run restart the service anyway.
        """
        if unit:
            self.layout.settings_dir.mkdir(mode=0o755, parents=True, exist_ok=True)
            write_durably(self.layout.restart_file(role), "")
            write_durably(self.layout.build_file(role), _describe_build())
        # Write the settings first, because an existing unit file implies that the coordinator has had data.
        file.change(desired)
        # systemd asks for a reload whenever the file's modification time changes.
        if unit and not _has_content(self.layout.unit_file(role), unit):
            with atomic_writer(self.layout.unit_file(role)) as stream:
                stream.write(unit.encode())
                os.fchmod(stream.fileno(), 0o644)

    def restart(self, role: str, *, unit_changed: bool = True) -> None:
        """Restart a service with its unit file as it is, and wait until it has joined the cluster."""
        systemd = Systemd(self.layout.booted)
        systemd.start(unit_name(role), unit_changed=unit_changed)
        settings = _read_settings(role, {"PATH": PATH, **self._open_settings(role).read()})
        self._start(role, settings, systemd, restart=False, unit_changed=False)

    def _start(
        self,
        role: str,
        settings: CoordinatorSettings | AgentSettings,
        systemd: Systemd,
        *,
        restart: bool,
        unit_changed: bool,
    ) -> None:
        check = readiness.create_readiness_check(settings, restarted=restart and systemd.is_available)
        if not systemd.is_available:
            try:
                reason = check()
            except CloudlessError as error:
                reason = error.message
            if reason:
                raise self._no_systemd_error(role)
            return
        with self.progress.step(f"start the {role}") as report_status:
            if restart:
                systemd.start(unit_name(role), unit_changed=unit_changed, stop_timeout_s=self.stop_timeout_s)
                remove_durably(self.layout.restart_file(role))
            readiness.wait_until_joined(
                readiness.Service(systemd, unit_name(role), self.failures_max), check, self.timeout_s, report_status
            )

    def sign_in(self, settings: CoordinatorSettings) -> None:
        """Grant administrator access to the user who is bootstrapping the cluster.

        A failure only prints a warning, because the user can run `cloudless login` later.
        """
        deadline_s = time.monotonic() + SIGN_IN_TIMEOUT_S
        while True:
            try:
                with self.progress.step("sign in as an administrator"):
                    return sign_in_first_admin(settings, os.environ)
            except CloudlessError as error:
                # The new cluster may still be storing its first certificates.
                if not error.retryable or time.monotonic() > deadline_s:
                    command = f"cloudless login -c {settings.advertise_address} --coordinator-identity"
                    click.echo(
                        f"warning: the administrator could not be signed in: {error}. To sign in later, run "
                        f"`{command} {settings.identity_dir}`",
                        err=True,
                    )
                    return
            time.sleep(0.5)

    def _no_systemd_error(self, role: str) -> StartupError:
        command = " ".join(
            (*find_program(), role, "run", "--supervised", "--env-file", str(self.layout.settings_file(role)))
        )
        return StartupError(
            f"the {role} service is configured but cannot be started, because this host does not run systemd",
            hint=f"configure your process supervisor to run `{command}` (docs/guides/administration.md has an "
            "example for OpenRC), then run this command again",
        )


def _resolve_service_settings(options: InstallOptions, file: SettingsFile) -> dict[str, str]:
    """Return the settings of a service. A new service also gets the proxy variables of the installer's environment."""
    inherited = {} if file.path.exists() else find_proxy_settings(os.environ)
    settings = inherited | resolve_settings(options, file.read())
    return select_ports(options, settings) if options.role == COORDINATOR else settings


def _describe_build() -> str:
    return f"{find_build()}, Python {sys.version_info.major}.{sys.version_info.minor}\n"


def _has_content(path: Path, text: str) -> bool:
    return path.exists() and path.read_text(encoding="utf-8", errors="replace") == text


def _read_settings(role: str, environ: Mapping[str, str]) -> CoordinatorSettings | AgentSettings:
    return read_coordinator_settings(environ) if role == COORDINATOR else read_agent_settings(environ)


def _token_command(settings: CoordinatorSettings | AgentSettings) -> str:
    """Return the command that creates a join token for this host.

    The command includes the node ID, because a previously enrolled host can rejoin only with a token for its ID.
    """
    role = COORDINATOR if isinstance(settings, CoordinatorSettings) else AGENT
    return f"cloudless token create --role {role} --name {settings.node_id}"


def _attach_agent_data(settings: CoordinatorSettings | AgentSettings, systemd: Systemd) -> None:
    """Raise HostNotReady if the agent's data is on a missing disk. The host would otherwise get a new identity."""
    if not isinstance(settings, AgentSettings):
        return
    location = load_record(settings.data_dir)
    if location.is_copying and systemd.is_available and systemd.read_state(unit_name(AGENT)).is_running:
        raise Conflict(
            f"cannot install the agent while it is copying its data to {location.target}",
            hint="wait until `cloudless node move-data` has finished, and try again",
        )
    attach_data(location)


def _is_bootstrapping(settings: CoordinatorSettings | AgentSettings) -> bool:
    """Return whether this coordinator is bootstrapping a new cluster, or has just done so."""
    if not isinstance(settings, CoordinatorSettings) or settings.join_addresses or settings.bootstrap_expect:
        return False
    return settings.bootstrap or _read_marker(settings).state is MarkerState.ABSENT


def _has_restored_keys(settings: CoordinatorSettings) -> bool:
    """Return whether a coordinator was restored from a backup, so that it can sign its own certificate."""
    return _read_marker(settings).state is MarkerState.BOOTSTRAPPED and Vault(settings.identity_dir).load() is not None


def _has_left(settings: CoordinatorSettings | AgentSettings) -> bool:
    """Return whether this coordinator has left its cluster and must rejoin as a new member."""
    return isinstance(settings, CoordinatorSettings) and _read_marker(settings).state is MarkerState.LEFT


def _read_marker(settings: CoordinatorSettings) -> Marker:
    return Marker.read(settings.data_dir / "member.json")
