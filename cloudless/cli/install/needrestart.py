"""Keep needrestart from restarting the services after a package update.

It would restart the coordinator and the agent together, without the quorum and fence checks of `cloudless upgrade`.
"""

from __future__ import annotations

import os

import click

from cloudless.adapters.host.durable_files import atomic_writer
from cloudless.cli.install.service_paths import Layout

_EXEMPTION = r"""# Written by cloudless. To load updated system libraries safely, run `cloudless node reboot`.
$nrconf{override_rc}{qr(^cloudless-%s\.service$)} = 0;
"""


def exempt_from_needrestart(layout: Layout, role: str) -> None:
    """Write the exemption even if needrestart is missing, because it may be installed later."""
    path = layout.needrestart_file(role)
    if path.exists():
        return
    try:
        path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        with atomic_writer(path) as stream:
            stream.write((_EXEMPTION % role).encode())
            os.fchmod(stream.fileno(), 0o644)
    except OSError as error:
        click.echo(f"warning: cannot write {path}: {error.strerror}. Package updates may restart the {role}", err=True)
