"""Remember how this machine reaches the hosts of a cluster over SSH.

The targets are stored per context in `<config>/hosts/<context>.json`. The file is only a cache: a missing or damaged
file is ignored, and `cluster_hosts` verifies every host after connecting to it.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from cloudless.adapters.host.durable_files import write_durably
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.ssh import read_options
from cloudless.cli.options.ssh_access import SshAccess
from cloudless.client.connection import ConnectionSettings
from cloudless.client.identity.contexts import Context, ContextFile
from cloudless.core.cluster.seeds.seeds import parse_seed

_FILE_OPTIONS = ("-i", "-F")


@dataclass(frozen=True, slots=True)
class SshTarget:
    """A `[USER@]HOST` destination and the additional ssh arguments that it needs."""

    target: str
    options: tuple[str, ...] = ()


def load_targets(settings: ConnectionSettings) -> dict[str, SshTarget]:
    """Return the remembered targets of the selected cluster by host name."""
    context = settings.find_context()
    return load_context_targets(context) if context is not None else {}


def load_context_targets(context: Context) -> dict[str, SshTarget]:
    try:
        hosts = json.loads(_get_path(context).read_bytes())[context.cluster_id]
        return {name: SshTarget(str(host["target"]), tuple(map(str, host["options"]))) for name, host in hosts.items()}
    except (OSError, ValueError, KeyError, TypeError, AttributeError):
        return {}


def list_known_targets(context: Context, access: SshAccess) -> list[SshTarget]:
    """Return the targets that can be found without asking the cluster."""
    remembered = list(load_context_targets(context).values())
    known_hosts = {target.target.rpartition("@")[2] for target in remembered}
    hosts = dict.fromkeys(parse_seed(address).host for address in context.coordinators)
    targets = [*remembered, *(SshTarget(f"root@{host}") for host in hosts if host not in known_hosts)]
    if access.user:
        targets = [replace(target, target=f"{access.user}@{target.target.rpartition('@')[2]}") for target in targets]
    targets = list(map(SshTarget, access.targets.values())) or targets
    return [replace(target, options=read_options(access.options) or target.options) for target in targets]


def remember_targets(settings: ConnectionSettings, machines: Iterable[Machine]) -> None:
    """Remember the targets of the machines that have a node ID and no error."""
    added = {
        machine.id: SshTarget(machine.ssh.target, tuple(_resolve_paths(machine.ssh.options)))
        for machine in machines
        if machine.id and machine.error is None
    }
    if added:
        _save(settings, load_targets(settings) | added)


def _save(settings: ConnectionSettings, targets: Mapping[str, SshTarget]) -> None:
    if (context := settings.find_context()) is None or targets == load_targets(settings):
        return
    path, hosts = _get_path(context), {name: asdict(target) for name, target in sorted(targets.items())}
    with suppress(OSError):  # The configuration directory may be read-only.
        path.parent.mkdir(mode=0o700, exist_ok=True)
        write_durably(path, json.dumps({context.cluster_id: hosts}, indent=1) + "\n")


def _get_path(context: Context) -> Path:
    return ContextFile().path / "hosts" / f"{context.name}.json"


def _resolve_paths(options: Sequence[str]) -> Iterator[str]:
    """Make the paths of key and configuration files absolute, so that they work in any directory."""
    for previous, argument in zip(("", *options), options, strict=False):
        yield os.path.abspath(argument) if previous in _FILE_OPTIONS and os.path.exists(argument) else argument
