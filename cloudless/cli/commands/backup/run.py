"""The `backup run` and `backup verify` commands."""

from __future__ import annotations

import click

from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import VOLUME
from cloudless.cli.options.volume_backups import request_id_option, wait_options


@click.command(cls=Command)
@click.argument("volume", type=VOLUME)
@wait_options
@request_id_option
@accepts_yes
def run(volume: str, wait: bool, wait_timeout: float, request_id: str) -> None:
    """Back up VOLUME now. With --wait, the command fails if the backup fails."""
    _run(volume, wait_timeout if wait else None, request_id, is_verification=False)


@click.command(cls=Command)
@click.argument("volume", type=VOLUME)
@wait_options
@request_id_option
@accepts_yes
def verify(volume: str, wait: bool, wait_timeout: float, request_id: str) -> None:
    """Test the newest backup of VOLUME by restoring it to a temporary directory. The volume is not affected."""
    _run(volume, wait_timeout if wait else None, request_id, is_verification=True)


def _run(volume: str, timeout_s: float | None, request_id: str, *, is_verification: bool) -> None:
    from cloudless.cli.output.formats import show_done, show_list, show_plain
    from cloudless.cli.output.volume_backup_views import BACKUPS
    from cloudless.client.operations.volume_backups.backups import request_run, wait_for_run
    from cloudless.client.progress import report
    from cloudless.core.text.qualified_names import qualified

    options = current()
    namespace, name = options.target(volume)
    with options.client() as client:
        response = request_run(client, namespace, name, verify=is_verification, request_id=request_id)
        if timeout_s is None:
            full_name = qualified(namespace, name)
            show_done(options, "volume", full_name, f"{'verification' if is_verification else 'backup'} requested")
            return report(f"run `cloudless backup status {full_name}` to see the result")
        row = wait_for_run(client, namespace, name, response, timeout_s, verify=is_verification)
    if options.output in ("json", "yaml"):
        return show_plain(options, BACKUPS.plain(row))
    show_list(options, BACKUPS, [row])
