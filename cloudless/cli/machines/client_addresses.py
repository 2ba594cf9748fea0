"""Remember the addresses at which this machine reaches coordinators that advertise a private address."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from cloudless.cli.options.client_options import Options
from cloudless.client.identity.contexts import ContextFile
from cloudless.client.identity.coordinator_cache import KnownCoordinators
from cloudless.core.cluster.seeds.grpc_address_metadata import encode_addresses


def remember_client_addresses(options: Options, addresses: Mapping[str, str]) -> None:
    """Add API addresses, keyed by coordinator, to the selected context, and prefer them to the advertised ones."""
    if not addresses or (context := options.find_context()) is None:
        return
    file = ContextFile()
    known = KnownCoordinators(file, context).directory
    context = replace(context, coordinators=tuple(dict.fromkeys((*context.coordinators, *addresses.values()))))
    file.save(file.load().with_context(context, current=False))
    cache = KnownCoordinators(file, context)  # Changing the context has invalidated the previous cache.
    for name, address in {**known.observed, **addresses}.items():
        cache.record_response(address, name, encode_addresses(known.advertised))
