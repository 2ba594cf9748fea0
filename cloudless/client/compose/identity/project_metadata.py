"""Read and write the metadata record of a Compose project. The record lists the project's volumes and the locations
that it was deployed from.

The record is stored as a config in the project's namespace. It therefore outlives `down`, and changing it does not
restart any task. A stored project may have no record until its next `up` or `down`.

If the project uses bind mounts, the record also contains the node and the directory of the mounted checkout, against
which all clients and previews resolve local paths. That entry is written before the first apply with bind mounts, and
is removed only after an apply of all services with copies.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from cloudless.client.transport.rpc_catalog import GET_CONFIG, LIST_CONFIGS, SET_CONFIG
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.project_record import RECORD_CONFIG, ProjectRecord, decode_record, encode_record
from cloudless.errors import Conflict, NotFound
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.secret_pb2 import GetConfigRequest, ListConfigsRequest, SetConfigRequest

_ATTEMPTS = 3


def read_record(client: Client, namespace: str) -> ProjectRecord:
    """Read the metadata record of the Compose project in a namespace. Raises Conflict if the record is corrupt."""
    return _read_with_revision(client, namespace)[0]


def list_records(client: Client, namespace: str = "") -> Iterator[tuple[str, ProjectRecord]]:
    """Yield the namespace and metadata record of each Compose project that the user can access. Corrupt records are
    skipped.
    """
    for config in client.call(LIST_CONFIGS, ListConfigsRequest(namespace=namespace)).configs:
        if config.name == RECORD_CONFIG:
            response = client.call(GET_CONFIG, GetConfigRequest(namespace=config.namespace, name=RECORD_CONFIG))
            if (record := decode_record(response.value)) is not None:
                yield config.namespace, record


def update_record(client: Client, namespace: str, change: Callable[[ProjectRecord], ProjectRecord]) -> None:
    """Update the Compose project record with the function `change`. The record is stored only if it has changed.

    After a concurrent update, `change` is applied again to the newer record.
    """
    for attempts_left in reversed(range(_ATTEMPTS)):
        record, revision = _read_with_revision(client, namespace)
        if (changed := change(record)) == record:
            return
        options = WriteOptions(if_revision=revision)
        request = SetConfigRequest(
            options=options, namespace=namespace, name=RECORD_CONFIG, value=encode_record(changed)
        )
        try:
            client.call(SET_CONFIG, request)
        except Conflict:
            if not attempts_left:
                raise
        else:
            return


def _read_with_revision(client: Client, namespace: str) -> tuple[ProjectRecord, int]:
    try:
        response = client.call(GET_CONFIG, GetConfigRequest(namespace=namespace, name=RECORD_CONFIG))
    except NotFound:
        return ProjectRecord(), 0
    if (record := decode_record(response.value)) is None:
        raise Conflict(
            f"config {RECORD_CONFIG} in namespace {namespace} is not a valid Compose project record",
            hint=f"delete it with `cloudless config delete {RECORD_CONFIG} -n {namespace}`; the next `up` recreates it",
        )
    return record, response.config.revision
