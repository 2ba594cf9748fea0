"""Update the CLI context that points to a retired host, and find the logins that remain on that host."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import replace

from cloudless.cli.machines.remote_host import Machine
from cloudless.client.connection import ConnectionSettings
from cloudless.client.identity.contexts import ContextFile
from cloudless.client.operations.cluster.status import get_status
from cloudless.client.operations.host_maintenance.retirement import probe_coordinators
from cloudless.client.operations.identity.identities import list_identities
from cloudless.client.progress import report, warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.cluster.seeds.addresses import join_address, split_address
from cloudless.core.cluster.seeds.seeds import parse_seed

_PRINT_CONTEXTS = r"""for home in /root /home/*; do
  file=$home/.config/cloudless/contexts.json
  if [ -f "$file" ]; then echo; head -c 100000 "$file" | tr -d '\r\n'; fi
done"""


def replace_in_context(settings: ConnectionSettings, client: Client, coordinator_id: str, host_address: str) -> None:
    """Replace a coordinator in the selected context with the other coordinators that this machine reaches."""
    if (context := settings.find_context()) is None:
        return
    others = probe_coordinators(settings, client)
    own = others.pop(coordinator_id, "")
    stale = [address for address in context.coordinators if address == own or parse_seed(address).host == host_address]
    if not stale or not others:
        return
    kept = [address for address in context.coordinators if address not in stale]
    stale_hosts, join_addresses = {parse_seed(address).host for address in stale}, []
    for address in context.join_addresses:
        seed = parse_seed(address)
        if seed.host in stale_hosts and seed.port:
            join_addresses += [join_address(split_address(other)[0], seed.port) for other in others.values()]
        else:
            join_addresses.append(address)
    coordinators = tuple(dict.fromkeys([*kept, *others.values()]))
    updated = replace(context, coordinators=coordinators, join_addresses=tuple(dict.fromkeys(join_addresses)))
    file = ContextFile()
    try:
        file.save(file.load().with_context(updated, current=False))
    except OSError as error:
        return warn(f"cannot remove {stale[0]} from context {context.name}: {error.strerror}")
    if not settings.coordinators_given:  # The change has invalidated the cached addresses.
        settings.coordinators = coordinators
    report(f"context {context.name} now uses {', '.join(coordinators)}")


def list_host_logins(settings: ConnectionSettings, client: Client, machine: Machine) -> list[str]:
    """Return the active users, other than the caller, who have a context for this cluster on a host."""
    cluster_id, caller = get_status(client).header.cluster_id, settings.find_context()
    names: set[str] = set()
    for line in machine.run_script(_PRINT_CONTEXTS, "list the logins").splitlines():
        with suppress(ValueError, KeyError, TypeError, AttributeError):  # A login banner, or a damaged file.
            contexts = json.loads(line.encode())["contexts"].values()
            names.update(context.get("person") for context in contexts if context.get("cluster_id") == cluster_id)
    active = {user.record.name for user in list_identities(client, "person") if not user.record.revoked_at_ms}
    return sorted(names & active - {caller.person if caller else ""})
