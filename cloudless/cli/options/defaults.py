"""`--new-defaults`, where manifests are planned and applied."""

from __future__ import annotations

import click

new_defaults_option = click.option(
    "--new-defaults",
    is_flag=True,
    help="Use today's defaults for what the manifest leaves out; else a workload keeps those it was created with. "
    "They close its ports to hosts outside the cluster, unless published.",
)
