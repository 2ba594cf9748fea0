"""`cluster bootstrap`: create the file that the first coordinators of a cluster share."""

from __future__ import annotations

from pathlib import Path

import click

from cloudless.cli.operations.bootstrap_file import write_bootstrap_file
from cloudless.cli.options.applicability import no_names
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, given_options


def _default_file() -> Path:
    """Return where scripts look for the file: `cluster found`, the command's earlier name, writes an older one."""
    earlier = click.get_current_context().info_name == "found"
    return Path("cloudless.founding" if earlier else "cloudless.bootstrap")


@click.command("bootstrap", cls=Command)
@click.option(
    "--out",
    type=click.Path(path_type=Path),
    default=_default_file,
    help="File to write, readable only by you. Default: cloudless.bootstrap",
)
@click.option(
    "--leaf-lifetime",
    type=Duration(),
    default="24h",
    show_default=True,
    metavar="DURATION",
    help="Lifetime of certificates, 60s to 90d. They are renewed at half of it.",
)
@no_names
def bootstrap(out: Path, leaf_lifetime: int) -> None:
    """Create the bootstrap file of a new cluster: its certificate authorities and the key that encrypts them.

    Copy it to every initial coordinator (those with CLOUDLESS_BOOTSTRAP_EXPECT) and set CLOUDLESS_BOOTSTRAP_FILE to
    its path. Whoever has the file can impersonate anyone in the cluster: delete it everywhere once the initial
    coordinators have started.
    """
    from cloudless.cli.output.formats import show_result

    write_bootstrap_file(out, leaf_lifetime)
    text = f"{out} written; delete it everywhere once the initial coordinators have started"
    show_result(given_options(), text, {"file": str(out)})
