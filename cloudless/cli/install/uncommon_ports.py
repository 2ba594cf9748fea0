"""Configure a coordinator with the uncommon ports, so that workloads can publish 8080, 3000, 8081 and 9090."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import click

from cloudless.cli.install.options import InstallOptions
from cloudless.core.cluster.seeds.common_ports import FREE_PORTS_COMMAND, UNCOMMON_API_PORT, move_listeners, port_of
from cloudless.core.text.environment import PREFIX
from cloudless.settings import COORDINATOR_DATA_DIR, PORT_MARKER

_VARIABLES = {
    "bind_address": ("BIND_ADDR", "0.0.0.0:8080"),
    "advertise_address": ("ADVERTISE_ADDR", ""),
    "http_address": ("HTTP_ADDR", "0.0.0.0:8081"),
    "metrics_address": ("METRICS_ADDR", "0.0.0.0:9090"),
    "raft_address": ("RAFT_ADDR", "0.0.0.0:3000"),
    "raft_bind_address": ("RAFT_BIND_ADDR", ""),
}
"""The variable and the default of each address setting. An empty default is derived from another setting."""


def select_ports(options: InstallOptions, settings: Mapping[str, str]) -> dict[str, str]:
    """Return the settings of a coordinator with the ports that it must use.

    A new member gets the uncommon ports on request, or if the coordinators that it joins use them. An existing member
    changes its ports only through `cluster free-ports`, which protects the quorum. Once it has moved, its settings file
    is updated, so that the file shows the real ports and still applies if the data directory is lost.
    """
    addresses = {field: settings.get(PREFIX + name) or default for field, (name, default) in _VARIABLES.items()}
    changes = {PREFIX + _VARIABLES[field][0]: address for field, address in move_listeners(addresses).items()}
    data_dir = Path(settings.get(f"{PREFIX}DATA_DIR") or COORDINATOR_DATA_DIR)
    is_member = any((data_dir / "etcd" / "member" / "wal").glob("*.wal"))
    joins_moved_cluster = {port_of(seed) for seed in options.join} == {UNCOMMON_API_PORT}
    if (data_dir / PORT_MARKER).exists() or (not is_member and (options.free_ports or joins_moved_cluster)):
        return {**settings, **changes}
    if options.free_ports and changes:
        click.echo(
            f"warning: this coordinator is already a member, so it keeps its ports; run `{FREE_PORTS_COMMAND}`",
            err=True,
        )
    return dict(settings)
