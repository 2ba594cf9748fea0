"""`cluster doctor`: what is wrong with a cluster, a data directory or a host, and what to do about it."""

from __future__ import annotations

from pathlib import Path

import click

from cloudless.cli.options.env_files import env_file_option, read_env_files
from cloudless.cli.options.global_options import Command, current
from cloudless.errors import BadSettings

SICK = 1


@click.command("doctor", cls=Command)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Check this data directory of a coordinator; needs no running cluster. Coordinators only if given with -c.",
)
@click.option(
    "--preflight",
    type=click.Choice(["coordinator", "agent"]),
    help="Check whether one could run on this host with the CLOUDLESS_* settings of this environment, else with those "
    "in /etc/cloudless.",
)
@env_file_option
@click.option("--strict", is_flag=True, help="Treat warnings as trouble.")
def doctor(data_dir: Path | None, preflight: str | None, env_files: tuple[Path, ...], strict: bool) -> None:
    """Diagnose the cluster: problems, evidence and remedies. Works on a broken cluster too.

    Checks every reachable coordinator and this host. With --data-dir it checks the data directory of a coordinator,
    running or not. Changes nothing. Exits with 1 if there is trouble.
    """
    import os

    from cloudless.cli.doctor.examine import examine
    from cloudless.cli.doctor.show import show_findings
    from cloudless.core.diagnosis import Severity, diagnose, is_sick

    options = current()
    named = options.coordinators_given or options.find_context() is not None
    alone = bool(data_dir) and not named
    installed = _find_installed(preflight) if preflight and not env_files else ()
    examined = examine(
        () if alone else options.addresses(),
        options.timeout_s,
        {**read_env_files(env_files or installed), **os.environ},
        data_dir,
        preflight or "",
        named=named,
        credentials=None if alone else options.credentials(),
        coordinator_settings=_read_installed_coordinator(),
    )
    findings = diagnose(examined.facts)
    if installed and preflight and _runs(preflight):  # what the service has itself, nobody else has taken
        findings = tuple(finding for finding in findings if finding.code not in ("port-taken", "id-taken"))
    if installed and preflight and _has_unit(preflight):  # which sets a limit of its own
        findings = tuple(one for one in findings if (one.code, one.subject) != ("open-files", "this host"))
    show_findings(options, findings, (*examined.looked_at, *map(str, installed)))
    if is_sick(findings) or (strict and any(finding.severity is Severity.WARNING for finding in findings)):
        click.get_current_context().exit(SICK)


def _has_unit(role: str) -> bool:
    from cloudless.cli.install.layout import Layout

    return Layout().unit_file(role).exists()


def _runs(role: str) -> bool:
    from cloudless.cli.install.layout import Layout, unit_name
    from cloudless.cli.install.systemd import Systemd

    systemd = Systemd(Layout().booted)
    return systemd.is_here and systemd.look(unit_name(role)).runs


def _read_installed_coordinator() -> dict[str, str]:
    """Return the settings of this host's coordinator; none if there is none, or they are not ours to read."""
    from cloudless.cli.install.layout import COORDINATOR, Layout
    from cloudless.cli.install.settings_file import SettingsFile

    layout = Layout()
    try:
        return SettingsFile(layout.settings_file(COORDINATOR)).read() if layout.unit_file(COORDINATOR).exists() else {}
    except BadSettings:
        return {}


def _find_installed(role: str) -> tuple[Path, ...]:
    """Return the file with the settings of this host's service, unless the environment says who is to run."""
    import os

    from cloudless.cli.install.layout import Layout

    file = Layout().settings_file(role)
    named = any(os.environ.get(name) for name in ("CLOUDLESS_NODE_ID", "CLOUDLESS_RAFT_ID"))
    return () if named or not file.exists() else (file,)
