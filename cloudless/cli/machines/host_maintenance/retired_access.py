"""Update this machine's contexts that point to a retired host, and find the logins that remain on that host."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import replace

from cloudless.cli.machines.host_maintenance.retired_addresses import AddressChange, read_context_files
from cloudless.cli.machines.remote_host import Machine
from cloudless.client.connection import ConnectionSettings
from cloudless.client.identity.contexts import Context, ContextFile
from cloudless.client.operations.cluster.status import get_status
from cloudless.client.operations.host_maintenance.retirement import probe_coordinators
from cloudless.client.operations.identity.identities import list_identities
from cloudless.client.progress import report, warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.cluster.seeds.seeds import parse_seed


def replace_in_contexts(settings: ConnectionSettings, client: Client, coordinator_id: str, host_address: str) -> None:
    """Replace a host in this machine's contexts for the cluster with the other coordinators that it reaches.

    A restored cluster has the ID of the original one. Any context but the selected one therefore changes only if it
    lists the host at which the retired coordinator has just responded.
    """
    if (selected := settings.find_context()) is None:
        return
    others = probe_coordinators(settings, client)
    own = others.pop(coordinator_id, "")
    responding_host = parse_seed(own).host if own else ""
    file = ContextFile()
    for context in file.load().contexts.values():
        is_selected = context.name == selected.name
        if not is_selected and not (context.cluster_id and context.cluster_id == selected.cluster_id):
            continue
        retired_host = host_address if is_selected else responding_host
        updated = _replace_addresses(context, own, retired_host, list(others.values()))
        if updated == context:
            continue
        try:
            file.save(file.load().with_context(updated, current=False))
        except OSError as error:
            return warn(f"cannot remove {own or host_address} from context {context.name}: {error.strerror}")
        if is_selected and not settings.coordinators_given:  # The change has invalidated the cached addresses.
            settings.coordinators = updated.coordinators
        report(f"context {context.name} now uses {', '.join(updated.coordinators)}")


def _replace_addresses(context: Context, own: str, host_address: str, others: list[str]) -> Context:
    stale = [
        address
        for address in context.coordinators
        if address not in others and (address == own or parse_seed(address).host == host_address)
    ]
    if not stale or not others:
        return context
    kept = [address for address in context.coordinators if address not in stale]
    change = AddressChange(
        frozenset(parse_seed(address).host for address in stale), dict(zip(others, others, strict=True))
    )
    join_addresses = change.replace_enrollment_addresses(context.join_addresses)
    return replace(context, coordinators=tuple(dict.fromkeys([*kept, *others])), join_addresses=tuple(join_addresses))


def list_host_logins(settings: ConnectionSettings, client: Client, machine: Machine) -> list[str]:
    """Return the active users, other than the caller, who have a context for this cluster on a host."""
    cluster_id, caller = get_status(client).header.cluster_id, settings.find_context()
    names: set[str] = set()
    for line in read_context_files(machine).values():
        with suppress(ValueError, KeyError, TypeError, AttributeError):  # A login banner, or a damaged file.
            contexts = json.loads(line.encode())["contexts"].values()
            names.update(context.get("person") for context in contexts if context.get("cluster_id") == cluster_id)
    active = {user.record.name for user in list_identities(client, "person") if not user.record.revoked_at_ms}
    return sorted(names & active - {caller.person if caller else ""})
