"""Keep the reported faults in a file, so that a restart of the agent does not clear them. Errors are only logged."""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from google.protobuf.message import DecodeError
from loguru import logger

from cloudless.adapters.host.durable_files import write_durably
from cloudless.core.model.network.service_fault import ServiceFault
from cloudless.core.network.route_health.outage import Outage
from cloudless.rpc.codec import from_message, to_message
from cloudless.rpc.v1 import objects_pb2 as pb

FILE_NAME = "service-faults.json"


def load_faults(data_dir: Path) -> tuple[dict[str, Outage], list[ServiceFault]]:
    """Return the outages by route ID, and the faults of tasks."""
    try:
        saved = json.loads((data_dir / FILE_NAME).read_bytes())
        return {key: _to_outage(entry) for key, entry in saved["routes"].items()}, list(map(_decode, saved["tasks"]))
    except FileNotFoundError:
        pass
    except (OSError, ValueError, TypeError, KeyError, AttributeError, OverflowError, DecodeError) as error:
        logger.warning("cannot read {}, so failing routes are detected again: {!r}", data_dir / FILE_NAME, error)
    return {}, []


def save_faults(data_dir: Path, outages: Mapping[str, Outage], task_faults: Sequence[ServiceFault]) -> None:
    routes = {
        key: {
            "fault": _encode(outage.fault),
            "pages": outage.pages,
            "task_ids": outage.task_ids,
            "successes_min": outage.successes_min,
            "is_probed": outage.is_probed,
        }
        for key, outage in outages.items()
    }
    try:
        write_durably(data_dir / FILE_NAME, json.dumps({"routes": routes, "tasks": list(map(_encode, task_faults))}))
    except OSError as error:
        logger.warning("cannot write {}: {}", data_dir / FILE_NAME, error.strerror or error)


def _to_outage(entry: dict[str, Any]) -> Outage:
    pages, task_ids = tuple(map(str, entry["pages"])), tuple(map(str, entry["task_ids"]))
    return Outage(_decode(entry["fault"]), pages, task_ids, int(entry["successes_min"]), bool(entry["is_probed"]))


def _encode(fault: ServiceFault) -> str:
    return b64encode(to_message(fault, pb.ServiceFault).SerializeToString()).decode()


def _decode(text: str) -> ServiceFault:
    return from_message(pb.ServiceFault.FromString(b64decode(text)), ServiceFault)
