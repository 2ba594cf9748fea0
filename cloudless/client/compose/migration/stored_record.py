"""Read, write and delete the record of a hand-back. A command never overwrites another command's change."""

from __future__ import annotations

import secrets
from dataclasses import replace

from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.transport.rpc_catalog import DELETE_CONFIG, GET_CONFIG, SET_CONFIG
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.hand_back.record import (
    HAND_BACK_CONFIG,
    HandBackRecord,
    decode_hand_back,
    encode_hand_back,
)
from cloudless.errors import Conflict, NotFound
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.secret_pb2 import DeleteConfigRequest, GetConfigRequest, SetConfigRequest


def was_handed_back(cluster: ClusterFacts) -> bool:
    """Return whether the project had a record when the command started."""
    return HAND_BACK_CONFIG in cluster.inventory.configs


def find_hand_back(client: Client, cluster: ClusterFacts) -> HandBackRecord | None:
    return _read_with_revision(client, cluster.namespace)[0] if was_handed_back(cluster) else None


class RecordStore:
    """The writes of one command. They raise Conflict if another command has changed the record since `initial`."""

    def __init__(self, client: Client, namespace: str, initial: HandBackRecord | None) -> None:
        self._client = client
        self._namespace = namespace
        self._expected = initial
        self._writer = secrets.token_hex(8)

    def save(self, record: HandBackRecord) -> None:
        revision = self.require_unchanged()
        record = replace(record, writer=self._writer)
        request = SetConfigRequest(
            options=WriteOptions(if_revision=revision),
            namespace=self._namespace,
            name=HAND_BACK_CONFIG,
            value=encode_hand_back(record),
            if_absent=not revision,
        )
        self._client.call(SET_CONFIG, request)
        self._expected = record

    def delete(self) -> None:
        if revision := self.require_unchanged():
            options = WriteOptions(if_revision=revision)
            request = DeleteConfigRequest(options=options, namespace=self._namespace, name=HAND_BACK_CONFIG)
            self._client.call(DELETE_CONFIG, request)
        self._expected = None

    def require_unchanged(self) -> int:
        """Return the revision of the record, or 0 if there is none."""
        stored, revision = _read_with_revision(self._client, self._namespace)
        is_own = stored is not None and stored.writer == self._writer  # The response to a write may have been lost.
        if stored != self._expected and not is_own:
            raise RecordChanged(
                f"another command has handed back or deployed project {self._namespace} in the meantime",
                hint="wait until that command has finished, and check the result with `cloudless compose plan`",
            )
        return revision


class RecordChanged(Conflict):
    """Another command is now responsible for the project's services and volumes."""

    code = "hand-back-changed"


def _read_with_revision(client: Client, namespace: str) -> tuple[HandBackRecord | None, int]:
    request = GetConfigRequest(namespace=namespace, name=HAND_BACK_CONFIG)
    try:
        response = client.call(GET_CONFIG, request)
    except NotFound:
        return None, 0
    return decode_hand_back(namespace, response.value), response.config.revision
