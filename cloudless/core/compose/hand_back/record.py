"""The record of a hand-back, which is a config in the project's namespace.

While the record exists, the cluster's volumes may be outdated, so coordinators start no service of the project. The
exception is the last step of a takeover, which deletes the record only when it can no longer be rolled back.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass

from cloudless.core.keys import Kind
from cloudless.core.secrets import find_secret
from cloudless.core.state import View
from cloudless.errors import Conflict

HAND_BACK_CONFIG = "compose.handed-back"
_CHOICE_HINT = (
    "to use the data of Docker Compose and keep the cluster's data as a copy, run `cloudless compose up --take-over` "
    "where Docker Compose runs; to use the cluster's older data, run `cloudless compose up --no-take-over`"
)
_INTERRUPTED_HINT = (
    "to continue with the cluster's data, run `cloudless compose up --no-take-over`; to copy the data of Docker "
    "Compose again and keep the cluster's data as a copy, run `cloudless compose down` and then `cloudless compose up "
    "--take-over`"
)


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


def build_handed_back_error(namespace: str, record: HandBackRecord) -> Conflict:
    if record.is_imported:
        return Conflict(
            f"the takeover of project {namespace} from {record.location} is unfinished, so either side may have newer "
            "data; choose which data to use",
            hint=_INTERRUPTED_HINT,
        )
    if not record.is_complete:
        return Conflict(
            f"the hand-back of project {namespace} to {record.location} is unfinished, so its data is incomplete there",
            hint="to finish it, run `cloudless compose down --hand-back` there; to use the cluster's data instead, "
            "run `cloudless compose up --no-take-over`",
        )
    problem = f"project {namespace} was handed back to Docker Compose in {record.location}"
    return Conflict(f"{problem}, so the cluster's data may be outdated; choose which data to use", hint=_CHOICE_HINT)


def require_not_handed_back(view: View, namespace: str, *, allows_takeover: bool = False) -> None:
    if (stored := find_secret(view, namespace, HAND_BACK_CONFIG, Kind.CONFIG)) is None:
        return
    record = decode_hand_back(namespace, stored.newest.sealed)
    if not (allows_takeover and record.is_imported):
        raise build_handed_back_error(namespace, record)
