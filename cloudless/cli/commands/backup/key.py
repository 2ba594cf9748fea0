"""The `backup key` command."""

from __future__ import annotations

import sys
from pathlib import Path

import click

from cloudless.cli.options.confirmation import is_interactive, yes_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.ssh_access import SshAccess, ssh_access_options
from cloudless.cli.options.unsupported_options import rejects_namespace
from cloudless.cli.options.volume_backups import save_key_option
from cloudless.errors import NotFound


@click.command(cls=Command)
@click.option(
    "--check",
    "checked_file",
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True),
    metavar="FILE",
    help="Test the key in this file against the backup targets. Use `-` to type or paste the key.",
)
@click.option("--replace", is_flag=True, help="Create a new key. Requires --save-key and SSH access to a coordinator.")
@click.option("--leaked", is_flag=True, help="With --replace, upload everything again to new repositories.")
@save_key_option
@click.option(
    "--coordinator-identity",
    "coordinator_dir",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    metavar="DIR",
    help="With --replace, use the `identity` directory of a local coordinator instead of SSH.",
)
@click.option("--on-coordinator", is_flag=True, hidden=True, help="Read the new key of --replace from stdin.")
@yes_option
@rejects_namespace("the recovery key applies to all projects")
@ssh_access_options
def key(
    *,
    checked_file: Path | None,
    replace: bool,
    leaked: bool,
    save_key: Path | None,
    coordinator_dir: Path | None,
    on_coordinator: bool,
    yes: bool,
    access: SshAccess,
) -> None:
    """Test, replace or show the recovery key.

    Without options, show the key if no admin has received it, for example because `protect` was interrupted.

    After --replace, the old key works until you have tested the new key with --check and a complete backup exists. To
    continue an interrupted replacement, repeat the command with the same file.
    """
    if on_coordinator:
        from cloudless.cli.machines.key_replacement import send_to_installed_coordinator

        return send_to_installed_coordinator(sys.stdin.read(), leaked=leaked)
    if checked_file and (replace or save_key):
        raise click.UsageError("--check cannot be combined with --replace or --save-key")
    if replace:
        if save_key is None:
            raise click.UsageError("--replace requires --save-key FILE, which receives the new key")
        return _replace_key(coordinator_dir or access, save_key, leaked=leaked, yes=yes)
    if leaked or coordinator_dir or access != SshAccess():
        raise click.UsageError("--leaked, --coordinator-identity and the SSH options require --replace")
    return _check_key(checked_file) if checked_file else _show_key(save_key)


def _replace_key(access: SshAccess | Path, key_file: Path, *, leaked: bool, yes: bool) -> None:
    from cloudless.cli.machines.key_replacement import replace_key
    from cloudless.cli.output.formats import show_result

    status = replace_key(current(), access, key_file, leaked=leaked, yes=yes)
    lines = [
        f"The new recovery key is in {key_file}, and opens the existing backups.",
        "Next: store it in a password manager, and paste it from there into `cloudless backup key --check -`.",
    ]
    show_result(current(), lines, {"keyFile": str(key_file), "pending": list(status.pending)})


def _check_key(key_file: Path) -> None:
    from cloudless.cli.machines.recovery_source import prompt_for_key, read_key
    from cloudless.cli.output.formats import show_result
    from cloudless.cli.output.serialization import to_plain
    from cloudless.client.operations.backups.volumes.recovery_keys import check_key, get_replacement
    from cloudless.core.text.backup_labels import format_backup_time

    if str(key_file) == "-":
        text = prompt_for_key() if is_interactive() else sys.stdin.read()
    else:
        text = read_key(key_file, "--check")
    with current().client() as client:
        result = check_key(client, text)
        status = get_replacement(client)
    lines = [
        f"The key opens the cluster state of {format_backup_time(target.state_saved_at_ms)} in target {target.name}."
        for target in result.targets
    ] or ["The key is correct, but there is no external target from which to recover the cluster."]
    pending = list(filter(None, (status.error, *status.pending)))
    if pending:
        lines += ["The old key is removed automatically, but not yet:", *(f"  {reason}" for reason in pending)]
    elif status.phase:
        lines.append("The old key is now being removed.")
    show_result(current(), lines, to_plain(result) | {"replacing": bool(status.phase), "pending": pending})


def _show_key(save_key: Path | None) -> None:
    from cloudless.cli.interaction.recovery_key import print_key, show_result_with_key
    from cloudless.client.operations.backups.volumes.targets import fetch_recovery_key

    options = current()
    if save_key is None and options.output not in ("table", "wide"):
        raise click.UsageError(f"the recovery key is not printed with `-o {options.output}`; add --save-key FILE")
    with options.client() as client:
        if not (recovery_key := fetch_recovery_key(client)):
            raise NotFound(
                "there is no recovery key to show: an admin has already received it, or backups are not set up yet",
                hint="the key is shown only once; if it is lost, run `cloudless backup key --replace --save-key FILE`",
            )
        if save_key is None:
            return print_key(client, recovery_key)
        show_result_with_key(client, options, [], {}, save_key, is_pending=True)
