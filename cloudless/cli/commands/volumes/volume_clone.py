"""The `volume clone` command."""

from __future__ import annotations

import click

from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import VOLUME
from cloudless.cli.options.volume_backups import parse_at_ms
from cloudless.cli.options.volume_names import resolve_volume
from cloudless.cli.options.write_options import request_id_option


@click.command(cls=Command)
@click.argument("source", type=VOLUME)
@click.argument("target")
@click.option("--at", metavar="TIME", help="Copy the data as of TIME from the backups, as in `backup restore`.")
@click.option("--share-data", is_flag=True, help="Confirm that operators who cannot access SOURCE may read the clone.")
@click.option(
    "--allow-outbound", is_flag=True, help="Confirm that a deployed project with internet access may mount the clone."
)
@click.option("--wait-timeout", default=86400.0, show_default=True, metavar="SECONDS", help="Maximum time to wait.")
@request_id_option
def clone(
    source: str,
    target: str,
    at: str | None,
    share_data: bool,
    allow_outbound: bool,
    wait_timeout: float,
    request_id: str,
) -> None:
    """Create volume TARGET from the standby of SOURCE, or else from its newest backup.

    SOURCE is neither paused nor changed. TARGET is in the same project unless you write PROJECT/NAME.
    """
    from cloudless.cli.output.formats import show_result
    from cloudless.cli.output.serialization import to_plain
    from cloudless.client.operations.backups.volumes.clones import describe_clone, start_clone
    from cloudless.client.operations.backups.volumes.restores import wait_restored
    from cloudless.client.operations.volumes.volume_paths import build_new_name
    from cloudless.core.text.folder_names import split_path_argument

    options, original = current(), resolve_volume(source)
    namespace, name = split_path_argument(target) or target.rpartition("/")[::2]
    new = namespace or original[0], build_new_name(name, original[1]).replace("_", "-")
    with options.client() as client:
        order = start_clone(
            client,
            original,
            new,
            at_ms=parse_at_ms(at),
            share_data=share_data,
            allow_outbound=allow_outbound,
            request_id=request_id,
        )
        (volume,) = wait_restored(client, *new, order, wait_timeout, step="clone")
    if options.output == "name":
        return click.echo(f"volume/{'/'.join(new)}")
    show_result(options, describe_clone(volume), to_plain(volume))
