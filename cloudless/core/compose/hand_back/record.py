"""The record of a hand-back, which is a config in the project's namespace.

While the record exists, the cluster's volumes may be outdated, so coordinators start no service of the project.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass

from cloudless.core.keys import Kind
from cloudless.core.secrets import find_secret
from cloudless.core.state import View
from cloudless.errors import Conflict

HAND_BACK_CONFIG = "compose.handed-back"
CHOICE_HINT = (
    "to use the data of Docker Compose and keep the cluster's data as a copy, run `cloudless compose up --take-over` "
    "where Docker Compose runs; to use the cluster's older data, run `cloudless compose up --no-take-over`"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class HandBackRecord:
    """The location and the progress of a hand-back.

    `id`: the start time, which is part of the names of the kept volumes.
    `engine_id`: the ID of the Docker engine that receives the data.
    `installed`: the destinations that have their data. They are never written again.
    `kept`: each local volume or path, with a Docker volume that has its previous data.
    `displaced`: the name and directory ID of each cluster volume that an unfinished takeover is replacing.
    """

    id: str
    host: str
    directory: str
    engine_id: str
    installed: tuple[str, ...] = ()
    kept: tuple[tuple[str, str], ...] = ()
    is_complete: bool = False
    displaced: tuple[tuple[str, str], ...] = ()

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
            installed=tuple(document["installed"]),
            kept=tuple((source, volume) for source, volume in document["kept"]),
            is_complete=bool(document["is_complete"]),
            displaced=tuple((name, volume_id) for name, volume_id in document["displaced"]),
        )
    except (ValueError, KeyError, TypeError, RecursionError) as error:
        raise Conflict(
            f"config {HAND_BACK_CONFIG} in namespace {namespace} is not a valid record of a hand-back",
            hint=f"to use the cluster's data, run `cloudless config delete {HAND_BACK_CONFIG} -n {namespace}`",
        ) from error


def build_handed_back_error(namespace: str, record: HandBackRecord) -> Conflict:
    problem = f"project {namespace} was handed back to Docker Compose in {record.location}"
    return Conflict(f"{problem}, so the cluster's data may be outdated; choose which data to use", hint=CHOICE_HINT)


def require_not_handed_back(view: View, namespace: str) -> None:
    if (stored := find_secret(view, namespace, HAND_BACK_CONFIG, Kind.CONFIG)) is not None:
        raise build_handed_back_error(namespace, decode_hand_back(namespace, stored.newest.sealed))
