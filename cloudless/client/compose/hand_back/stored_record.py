"""Read, write and delete the record of a hand-back."""

from __future__ import annotations

from contextlib import suppress

from cloudless.client.compose.deployment import Deployment
from cloudless.client.transport.rpc_catalog import DELETE_CONFIG, GET_CONFIG, SET_CONFIG
from cloudless.core.compose.hand_back.record import (
    HAND_BACK_CONFIG,
    HandBackRecord,
    build_handed_back_error,
    decode_hand_back,
    encode_hand_back,
)
from cloudless.errors import NotFound
from cloudless.rpc.v1.secret_pb2 import DeleteConfigRequest, GetConfigRequest, SetConfigRequest


def find_hand_back(deployment: Deployment) -> HandBackRecord | None:
    if HAND_BACK_CONFIG not in deployment.inventory.configs:
        return None
    request = GetConfigRequest(namespace=deployment.namespace, name=HAND_BACK_CONFIG)
    return decode_hand_back(deployment.namespace, deployment.client.call(GET_CONFIG, request).value)


def require_no_hand_back(deployment: Deployment) -> None:
    if (record := find_hand_back(deployment)) is not None:
        raise build_handed_back_error(deployment.namespace, record)


def save_hand_back(deployment: Deployment, record: HandBackRecord) -> None:
    request = SetConfigRequest(namespace=deployment.namespace, name=HAND_BACK_CONFIG, value=encode_hand_back(record))
    deployment.client.call(SET_CONFIG, request)


def delete_hand_back(deployment: Deployment) -> None:
    with suppress(NotFound):
        deployment.client.call(
            DELETE_CONFIG, DeleteConfigRequest(namespace=deployment.namespace, name=HAND_BACK_CONFIG)
        )
