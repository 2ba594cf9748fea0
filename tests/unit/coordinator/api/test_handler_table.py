"""Every RPC of a coordinator has exactly one handler."""

from inspect import signature
from unittest.mock import MagicMock

from cloudless.coordinator.agents.sessions import Sessions
from cloudless.coordinator.api.backups.volumes.node_storage import NodeStorage
from cloudless.coordinator.api.grpc_services import SERVICES
from cloudless.coordinator.api.handler_table import HandlerTable
from cloudless.coordinator.cluster.peers.heartbeat_connections import Peers

SERVED_BY_RUNTIME = {"GetFormation", "InspectCoordinator", "OpenTrialPorts", "ProbeTrialPorts"}


def test_every_rpc_has_exactly_one_handler():
    specs = {"sessions": [*dir(Sessions), "maps"], "peers": Peers, "node_storage": NodeStorage}
    table = HandlerTable(**{name: MagicMock(spec=specs.get(name)) for name in signature(HandlerTable).parameters})
    assert table.services.keys() == SERVICES.keys()
    for component, service in SERVICES.items():
        for method in set(service.methods_by_name) - SERVED_BY_RUNTIME:
            assert sum(hasattr(handlers, method) for handlers in table.services[component]) == 1, method
