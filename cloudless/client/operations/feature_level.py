"""Check whether the feature level of the cluster supports what a Compose project needs."""

from __future__ import annotations

from cloudless.client.transport.rpc_catalog import GET_STATUS
from cloudless.client.transport.sync_client import Client
from cloudless.core.versions import has_reached
from cloudless.rpc.v1.cluster_pb2 import GetStatusRequest


def fetch_feature_level(client: Client) -> str:
    return client.call(GET_STATUS, GetStatusRequest()).feature_level


def has_feature_level(client: Client, level: str) -> bool:
    return has_reached(fetch_feature_level(client), level)
