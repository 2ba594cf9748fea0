"""The `cluster doctor` command, which diagnoses a cluster, a data directory or a host and suggests fixes."""

from __future__ import annotations

from pathlib import Path

import click

from cloudless.cli.options.env_files import env_file_option, read_env_files
from cloudless.cli.options.global_options import Command, current
from cloudless.errors import BadSettings

EXIT_UNHEALTHY = 1


@click.command("doctor", cls=Command)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Coordinator data directory to check offline. To also check running coordinators, specify them with `-c`.",
)
@click.option(
    "--preflight",
    type=click.Choice(["coordinator", "agent"]),
    help="Check whether a coordinator or an agent can run on this host. The check reads the CLOUDLESS_* "
    "environment variables and falls back to the settings in /etc/cloudless.",
)
@env_file_option
@click.option("--strict", is_flag=True, help="Treat warnings as errors.")
def doctor(data_dir: Path | None, preflight: str | None, env_files: tuple[Path, ...], strict: bool) -> None:
    """Diagnose cluster problems and suggest fixes.

    Checks every reachable coordinator and this host, and shows the evidence for each problem. The command also works on
    a broken cluster and changes nothing. With --data-dir, it checks the data directory of a running or stopped
    coordinator. Exits with 1 if a problem is found.
    """
    import os

    from cloudless.cli.doctor.fact_collection import collect_facts
    from cloudless.cli.doctor.output import show_findings
    from cloudless.cli.install.address_changes import list_address_changes
    from cloudless.core.monitoring.doctor import Severity, diagnose, has_trouble

    options = current()
    has_target = options.has_target()
    offline = bool(data_dir) and not has_target
    installed_files = _find_installed_settings(preflight) if preflight and not env_files else ()
    examination = collect_facts(
        () if offline else options.addresses(),
        options.timeout_s,
        {**read_env_files(env_files or installed_files), **os.environ},
        data_dir,
        preflight or "",
        named=has_target,
        credentials=None if offline else options.credentials(),
        coordinator_settings=_read_installed_coordinator(),
        address_changes=tuple(list_address_changes()),
    )
    findings = diagnose(examination.facts)
    if (
        installed_files and preflight and _is_service_running(preflight)
    ):  # The running service itself is using the ports and the ID.
        findings = tuple(finding for finding in findings if finding.code not in ("port-taken", "id-taken"))
    if installed_files and preflight and _has_unit(preflight):  # The systemd unit sets its own open-file limit.
        findings = tuple(
            finding for finding in findings if (finding.code, finding.subject) != ("open-files", "this host")
        )
    show_findings(options, findings, (*examination.looked_at, *map(str, installed_files)))
    if has_trouble(findings) or (strict and any(finding.severity is Severity.WARNING for finding in findings)):
        click.get_current_context().exit(EXIT_UNHEALTHY)


def _has_unit(role: str) -> bool:
    from cloudless.cli.install.service_paths import Layout

    return Layout().unit_file(role).exists()


def _is_service_running(role: str) -> bool:
    from cloudless.cli.install.service_paths import Layout, unit_name
    from cloudless.cli.install.systemd import Systemd

    systemd = Systemd(Layout().booted)
    return systemd.is_available and systemd.read_state(unit_name(role)).is_running


def _read_installed_coordinator() -> dict[str, str]:
    """Return the settings of the coordinator installed on this host.

    The result is empty if no coordinator is installed or its settings cannot be read.
    """
    from cloudless.cli.install.service_paths import COORDINATOR, Layout
    from cloudless.cli.install.settings_file import SettingsFile

    layout = Layout()
    try:
        return SettingsFile(layout.settings_file(COORDINATOR)).read() if layout.unit_file(COORDINATOR).exists() else {}
    except BadSettings:
        return {}


def _find_installed_settings(role: str) -> tuple[Path, ...]:
    """Return the settings file of the service installed on this host.

    The result is empty if the file does not exist or the environment sets a node or coordinator ID.
    """
    import os

    from cloudless.cli.install.service_paths import Layout

    file = Layout().settings_file(role)
    has_id = any(os.environ.get(name) for name in ("CLOUDLESS_NODE_ID", "CLOUDLESS_RAFT_ID"))
    return () if has_id or not file.exists() else (file,)
