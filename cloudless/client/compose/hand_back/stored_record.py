"""Read, write and delete the record of a hand-back. A command never overwrites another command's change."""

from __future__ import annotations

import secrets
from dataclasses import replace

from cloudless.client.compose.deployment import Deployment
from cloudless.client.transport.rpc_catalog import DELETE_CONFIG, GET_CONFIG, SET_CONFIG
from cloudless.core.compose.hand_back.record import (
    HAND_BACK_CONFIG,
    HandBackRecord,
    build_handed_back_error,
    decode_hand_back,
    encode_hand_back,
)
from cloudless.errors import Conflict, NotFound
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.secret_pb2 import DeleteConfigRequest, GetConfigRequest, SetConfigRequest


def was_handed_back(deployment: Deployment) -> bool:
    """Return whether the project had a record when the command started."""
    return HAND_BACK_CONFIG in deployment.inventory.configs


def find_hand_back(deployment: Deployment) -> HandBackRecord | None:
    return _read_with_revision(deployment)[0] if was_handed_back(deployment) else None


def require_no_hand_back(deployment: Deployment) -> None:
    if (record := find_hand_back(deployment)) is not None:
        raise build_handed_back_error(deployment.namespace, record)


class RecordStore:
    """The writes of one command. They raise Conflict if another command has changed the record since `initial`."""

    def __init__(self, deployment: Deployment, initial: HandBackRecord | None) -> None:
        self._deployment = deployment
        self._expected = initial
        self._writer = secrets.token_hex(8)

    def save(self, record: HandBackRecord) -> None:
        revision = self.require_unchanged()
        record = replace(record, writer=self._writer)
        request = SetConfigRequest(
            options=WriteOptions(if_revision=revision),
            namespace=self._deployment.namespace,
            name=HAND_BACK_CONFIG,
            value=encode_hand_back(record),
            if_absent=not revision,
        )
        self._deployment.client.call(SET_CONFIG, request)
        self._expected = record

    def delete(self) -> None:
        if revision := self.require_unchanged():
            options = WriteOptions(if_revision=revision)
            request = DeleteConfigRequest(options=options, namespace=self._deployment.namespace, name=HAND_BACK_CONFIG)
            self._deployment.client.call(DELETE_CONFIG, request)
        self._expected = None

    def require_unchanged(self) -> int:
        """Return the revision of the record, or 0 if there is none."""
        stored, revision = _read_with_revision(self._deployment)
        is_own = stored is not None and stored.writer == self._writer  # The response to a write may have been lost.
        if stored != self._expected and not is_own:
            raise RecordChanged(
                f"another command has handed back or deployed project {self._deployment.project.name} in the meantime",
                hint="wait until that command has finished, and check the result with `cloudless compose plan`",
            )
        return revision


class RecordChanged(Conflict):
    """Another command is now responsible for the project's services and volumes."""

    code = "hand-back-changed"


def _read_with_revision(deployment: Deployment) -> tuple[HandBackRecord | None, int]:
    request = GetConfigRequest(namespace=deployment.namespace, name=HAND_BACK_CONFIG)
    try:
        response = deployment.client.call(GET_CONFIG, request)
    except NotFound:
        return None, 0
    return decode_hand_back(deployment.namespace, response.value), response.config.revision
