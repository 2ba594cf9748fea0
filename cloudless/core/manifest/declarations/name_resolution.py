"""Declare the manifest fields for the names that a workload has in its networks, and for the tasks behind them."""

from __future__ import annotations

from cloudless.core.manifest import names
from cloudless.core.manifest.fields.declaration import Field, Record, RecordList
from cloudless.core.manifest.fields.value_types import FLAG, TEXT, Custom, Text, TextList
from cloudless.core.model import NetworkAlias

_ALIAS = Record(
    NetworkAlias,
    (
        Field(
            "name",
            "name",
            Custom(names.read_alias_name, TEXT),
            "The alias, such as `chat.internal.test`.",
            required=True,
            label="host name",
        ),
        Field(
            "network",
            "network",
            Text(255),
            "The entry of `networks` or `sharedNetworks` whose members can resolve the alias.",
            default_label="all networks of the workload",
        ),
    ),
)
NAME_RESOLUTION = (
    Field(
        "networkNames.aliases",
        "service.names.aliases",
        RecordList(_ALIAS, names.NETWORK_NAMES_MAX, "a mapping with a `name` field"),
        "[Aliases](../guides/networking.md#names-within-a-network) that only the containers in the workload's networks "
        "can resolve. These aliases can contain dots, and several workloads can share one.",
    ),
    Field(
        "networkNames.containers",
        "service.names.containers",
        Custom(names.read_container_names, TextList(names.NETWORK_NAMES_MAX)),
        "Container names and host names. They resolve like `networkNames.aliases`, unless a route has the same host "
        "name.",
    ),
    Field(
        "networkNames.links",
        "service.names.links",
        Custom(names.read_links, names.LINKS),
        "Names that only this workload's containers can resolve. `database: db` makes `database` resolve like `db`.",
    ),
    Field(
        "trafficBeforeReady",
        "service.traffic_before_ready",
        Custom(lambda fields, name: None if fields.peek(name) is None else fields.flag(name, False), FLAG),
        "Sends connections to [running tasks that are not ready](../guides/networking.md#service-addresses)"
        " while no task is ready. Routes still use only ready tasks.",
        default_label="true for Compose services, otherwise false",
    ),
)
