"""The agent's local copy of the service map and the proxy secrets. Updates are applied atomically."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from google.protobuf.message import DecodeError

from cloudless.core.network.map.service_map_builder import MapAssembly
from cloudless.core.network.map.service_map_entries import MapEntry, service_key
from cloudless.core.network.service_map import ProxySecrets
from cloudless.rpc.codec import Malformed, from_message
from cloudless.rpc.service_map_entries import EncodedEntries, decode_entry
from cloudless.rpc.v1 import service_map_pb2 as pb


@dataclass(slots=True)
class PendingUpdate:
    """The chunks of a service map update that have been received so far."""

    entries: dict[str, tuple[MapEntry, bytes]] = field(default_factory=dict)
    secrets: list[bytes] = field(default_factory=list, repr=False)

    def add_entries(self, entries: Iterable[bytes]) -> None:
        """Decode service map entries and add them to the pending map update.

        Raises Malformed if an entry is invalid.
        """
        for encoded in entries:
            entry = decode_entry(encoded)
            self.entries[entry.key] = (entry, encoded)


class LocalMap:
    """The agent's current service map. `revision` is 0 until a map has been loaded or received."""

    def __init__(self) -> None:
        self.revision = 0
        self.assembly = MapAssembly()
        self.entries = EncodedEntries()
        self.secrets = ProxySecrets()
        self._routed_keys: set[str] = set()

    def has_had_routes(self, namespace: str, name: str) -> bool:
        """Return whether a service has had routes at any time since the agent started, including now."""
        return service_key(namespace, name) in self._routed_keys

    def apply_update(self, update: PendingUpdate, last: pb.MapUpdate) -> None:
        """Apply a service map update once all of its chunks have arrived. `last` is the final chunk.

        Raises Malformed if the update is invalid, in which case the map is unchanged.
        """
        if update.secrets:
            received = decode_secrets(b"".join(update.secrets))
            received = _merge_secrets(received, self.secrets) if last.secrets_unsure else received
            self.secrets = self.secrets if received == self.secrets else received
        for key in sorted(self.entries.by_key.keys() - update.entries.keys()) if last.complete else ():
            self.assembly.apply_entry(MapEntry(key=key))
            self.entries.put(key, None)
            self._routed_keys.discard(key)
        for key, (entry, encoded) in update.entries.items():
            if encoded != self.entries.by_key.get(key) and self.assembly.apply_entry(entry):
                self.entries.put(key, None if entry.gone else encoded)
                if entry.gone:
                    self._routed_keys.discard(key)
                elif entry.service is not None and entry.service.routes:
                    self._routed_keys.add(key)
        self.revision = last.revision


def decode_secrets(encoded: bytes) -> ProxySecrets:
    """Decode serialized proxy secrets. Raises Malformed if the data is invalid."""
    try:
        return from_message(pb.ProxySecrets.FromString(encoded), ProxySecrets)
    except DecodeError as error:
        raise Malformed("cannot decode the proxy's secrets because they are not a valid protobuf message") from error


def _merge_secrets(received: ProxySecrets, existing: ProxySecrets) -> ProxySecrets:
    covered = {host for certificate in received.certificates for host in certificate.hosts}
    remaining = (
        replace(certificate, hosts=tuple(host for host in certificate.hosts if host not in covered))
        for certificate in existing.certificates
    )
    certificates = (*received.certificates, *(certificate for certificate in remaining if certificate.hosts))
    logins, error_pages = {**existing.logins, **received.logins}, {**existing.error_pages, **received.error_pages}
    return replace(received, certificates=certificates, logins=logins, error_pages=error_pages)
