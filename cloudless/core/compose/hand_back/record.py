"""The record of a hand-back, which is a config in the project's namespace.

While the record exists, the cluster's volumes may be outdated, so coordinators start no service of the project. The
exception is the last step of a takeover, which deletes the record only when it can no longer be rolled back.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass

from cloudless.errors import Conflict

HAND_BACK_CONFIG = "compose.handed-back"


@dataclass(frozen=True, slots=True, kw_only=True)
class HandBackRecord:
    """The location and the progress of a hand-back.

    `id`: the start time, which is part of the names of the kept volumes.
    `engine_id`: the ID of the Docker engine that receives the data.
    `writer`: identifies the command that has stored the record last.
    `volume_ids`: the name and directory ID of each cluster volume when its services were stopped.
    `generations`: the UID and generation of each workload at that time.
    `installed`: the destinations that have their data.
    `filling`: the destination that is being written.
    `kept`: each local volume or path, with a Docker volume that has its previous data.
    `displaced`: the name and directory ID of each cluster volume that an unfinished takeover is replacing.
    `is_imported`: a takeover has imported all data, and may have started services that write to it.
    """

    id: str
    host: str
    directory: str
    engine_id: str
    writer: str = ""
    volume_ids: tuple[tuple[str, str], ...] = ()
    generations: tuple[tuple[str, int], ...] = ()
    installed: tuple[str, ...] = ()
    filling: str = ""
    kept: tuple[tuple[str, str], ...] = ()
    is_complete: bool = False
    displaced: tuple[tuple[str, str], ...] = ()
    is_imported: bool = False

    @property
    def location(self) -> str:
        return f"{self.host}:{self.directory}"


def encode_hand_back(record: HandBackRecord) -> bytes:
    return json.dumps(asdict(record), indent=1).encode()


def decode_hand_back(namespace: str, value: bytes) -> HandBackRecord:
    """Raises Conflict if the value is not a valid record."""
    try:
        document = json.loads(value)
        return HandBackRecord(
            id=document["id"],
            host=document["host"],
            directory=document["directory"],
            engine_id=document["engine_id"],
            writer=document.get("writer", ""),
            volume_ids=tuple((name, volume_id) for name, volume_id in document.get("volume_ids", ())),
            generations=tuple((uid, generation) for uid, generation in document.get("generations", ())),
            installed=tuple(document["installed"]),
            filling=document.get("filling", ""),
            kept=tuple((source, volume) for source, volume in document["kept"]),
            is_complete=bool(document["is_complete"]),
            displaced=tuple((name, volume_id) for name, volume_id in document["displaced"]),
            is_imported=bool(document.get("is_imported")),
        )
    except (ValueError, KeyError, TypeError, RecursionError) as error:
        raise Conflict(
            f"config {HAND_BACK_CONFIG} in namespace {namespace} is not a valid record of a hand-back",
            hint=f"to use the cluster's data, run `cloudless config delete {HAND_BACK_CONFIG} -n {namespace}`",
        ) from error
