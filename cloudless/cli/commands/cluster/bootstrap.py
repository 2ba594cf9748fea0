"""The `cluster bootstrap` command, which creates the file that coordinators need to start a new cluster."""

from __future__ import annotations

from pathlib import Path

import click

from cloudless.cli.local_admin.bootstrap_file import write_bootstrap_file
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, given_options
from cloudless.cli.options.unsupported_options import no_names


@click.command("bootstrap", cls=Command)
@click.option(
    "--out",
    type=click.Path(path_type=Path),
    default="cloudless.bootstrap",
    help="File to write. Only you can read the file. Default: cloudless.bootstrap",
)
@click.option(
    "--leaf-lifetime",
    type=Duration(),
    default="24h",
    show_default=True,
    metavar="DURATION",
    help="Certificate lifetime, from 60s to 90d. Certificates are renewed halfway through their lifetime.",
)
@no_names
def bootstrap(out: Path, leaf_lifetime: int) -> None:
    """Create the bootstrap file for a new cluster.

    The file contains the certificate authorities and the key that encrypts them. Copy it to every initial coordinator
    (each coordinator that has CLOUDLESS_BOOTSTRAP_EXPECT set) and set CLOUDLESS_BOOTSTRAP_FILE to its path.

    Anyone who has the file can impersonate any identity in the cluster. Delete all copies once the initial coordinators
    have started.
    """
    from cloudless.cli.output.formats import show_result

    write_bootstrap_file(out, leaf_lifetime)
    text = (
        f"the bootstrap file was written to {out}; delete all copies of this file after the cluster's first "
        "coordinators have started"
    )
    show_result(given_options(), text, {"file": str(out)})
