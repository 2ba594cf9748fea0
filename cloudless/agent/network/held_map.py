"""The service map and the proxy's secrets as this agent holds them. An update counts whole, or not at all."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from google.protobuf.message import DecodeError

from cloudless.core.network.map.assembly import MapAssembly
from cloudless.core.network.map.entries import MapEntry
from cloudless.core.network.service_map import ProxySecrets
from cloudless.rpc.codec import Malformed, from_message
from cloudless.rpc.map_entries import EncodedEntries, decode_entry
from cloudless.rpc.v1 import service_map_pb2 as pb


@dataclass(slots=True)
class Arrived:
    """The parts of an update that have come so far."""

    entries: dict[str, tuple[MapEntry, bytes]] = field(default_factory=dict)
    secrets: list[bytes] = field(default_factory=list, repr=False)

    def add_entries(self, entries: Iterable[bytes]) -> None:
        """Raises Malformed."""
        for encoded in entries:
            entry = decode_entry(encoded)
            self.entries[entry.key] = (entry, encoded)


class HeldMap:
    """`revision` is 0 while there is none."""

    def __init__(self) -> None:
        self.revision = 0
        self.assembly = MapAssembly()
        self.entries = EncodedEntries()
        self.secrets = ProxySecrets()

    def take(self, arrived: Arrived, last: pb.MapUpdate) -> None:
        """Take an update, whose `last` part has come. Raises Malformed, changing nothing."""
        if arrived.secrets:
            told = decode_secrets(b"".join(arrived.secrets))
            told = _fill_gaps(told, self.secrets) if last.secrets_unsure else told
            self.secrets = self.secrets if told == self.secrets else told
        for key in sorted(self.entries.by_key.keys() - arrived.entries.keys()) if last.complete else ():
            self.assembly.take(MapEntry(key=key))
            self.entries.put(key, None)
        for key, (entry, encoded) in arrived.entries.items():
            if encoded != self.entries.by_key.get(key) and self.assembly.take(entry):
                self.entries.put(key, None if entry.gone else encoded)
        self.revision = last.revision


def decode_secrets(encoded: bytes) -> ProxySecrets:
    """Raises Malformed."""
    try:
        return from_message(pb.ProxySecrets.FromString(encoded), ProxySecrets)
    except DecodeError as error:
        raise Malformed("not the secrets of a proxy") from error


def _fill_gaps(told: ProxySecrets, held: ProxySecrets) -> ProxySecrets:
    covered = {host for certificate in told.certificates for host in certificate.hosts}
    kept = (replace(one, hosts=tuple(host for host in one.hosts if host not in covered)) for one in held.certificates)
    certificates = (*told.certificates, *(one for one in kept if one.hosts))
    return replace(told, certificates=certificates, logins={**held.logins, **told.logins})
