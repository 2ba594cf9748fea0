"""The `agent move-data` command, which `node move-data` runs on a host."""

from __future__ import annotations

import json
from dataclasses import asdict
from pathlib import Path

import click

from cloudless.cli.options.unsupported_options import rejects_cluster, text_only
from cloudless.errors import Conflict


@click.command("move-data")
@click.option("--check", type=click.Path(path_type=Path), help="Check whether the data can move to this directory.")
@click.option("--request", type=click.Path(path_type=Path), help="Prepare the move to this directory.")
@click.option("--delete-old", is_flag=True, help="Delete the old copy.")
@rejects_cluster("use `cloudless node move-data` to move the data of another host.")
@text_only
def move_agent_data(check: Path | None, request: Path | None, delete_old: bool) -> None:
    """Run one step of `node move-data` on this host.

    The command prints the location of the agent's data as JSON.
    """
    from cloudless.adapters.data_location.move import DataMover
    from cloudless.adapters.data_location.preflight import check_move
    from cloudless.adapters.data_location.record import has_old_copy
    from cloudless.cli.install.service_paths import AGENT, Layout
    from cloudless.cli.install.uninstall import InstalledService
    from cloudless.settings import AgentSettings

    settings = InstalledService(AGENT, Layout()).read_settings()
    assert isinstance(settings, AgentSettings)
    mover = DataMover(settings.data_dir, settings.disk_reserve_mb)
    estimate = {}
    try:
        if check:
            estimate = asdict(check_move(mover.location, check.resolve(), settings.disk_reserve_mb << 20))
        if request:
            mover.request(request.resolve())
        if delete_old:
            mover.delete_old_copy()
    except OSError as error:
        raise Conflict(f"cannot access the agent's data: {error}", hint="check the disk and its free space") from error
    click.echo(json.dumps({**asdict(mover.location), **estimate, "has_old_copy": has_old_copy(mover.location)}))
