"""Run the tunnel component on the nodes of a `Lan`. This class relays their reports, as a coordinator would."""

import asyncio
import socket
import threading
from contextlib import suppress
from dataclasses import replace

from cloudless.adapters.nftables.wireguard.interface import derive_name, remove_interface
from cloudless.agent.network.encryption.tunnel import Tunnel
from cloudless.core.model import NodeNetwork
from cloudless.core.model.network.encryption import ENFORCING, OFF, ON, TESTING, NetworkEncryption, NodeTunnel
from cloudless.core.network.encryption.tunnel_plan import to_mapped
from cloudless.core.network.encryption.tunnel_status import list_unconfirmed
from cloudless.core.network.service_map import MappedNode, ProxySecrets, ServiceMap
from tests.waiting import wait_until

_ALL_PROTOCOLS = socket.htons(3)


class Tunnels:
    def __init__(self, lan):
        self.nodes = [lan.a, lan.b]
        self.setting = NetworkEncryption(coordinator_ports={"a/etcd": 3000})
        self.services = ()
        self.revision = 0
        self.after_update = lambda: None
        self._running = {}
        for node in self.nodes:
            node.interface = derive_name(node.data_dir)
            lan.stack.callback(node.do, remove_interface, node.interface)
            lan.stack.callback(self.stop, node)
            self.start(node)

    def start(self, node):
        node.tunnel = node.do(Tunnel, node.settings, "", lambda: None)
        node.do(node.tunnel.restore)
        self._running[node] = node.do(lambda: asyncio.create_task(node.tunnel.run()))

    def stop(self, node):
        if task := self._running.pop(node, None):
            assert node.do(task.cancel), task.exception()
            node.do(asyncio.wait, [task])

    def report(self, node):
        return node.tunnel.describe(NodeNetwork()).tunnel or NodeTunnel()

    def build_map(self):
        self.revision += 1
        nodes = tuple(MappedNode(id=n.name, host=n.address, tunnel=to_mapped(self.report(n))) for n in self.nodes)
        return ServiceMap(
            revision=self.revision,
            service_range="10.218.0.0/16",
            nodes=nodes,
            services=self.services,
            encryption=self.setting,
        )

    def until(self, condition):
        def update():
            services = self.build_map()
            for node in filter(self._running.__contains__, self.nodes):
                for part in (node.tunnel, node.rules):
                    node.do(part.apply, services, ProxySecrets())
                self.after_update()
            return condition()

        try:
            wait_until(update, period_s=0.02)
        except TimeoutError as error:
            raise AssertionError(f"{error}: {list(map(self.report, self.nodes))}") from error

    def are_connected(self):
        return not any(list_unconfirmed({node.name: self.report(node) for node in self.nodes}))

    def set(self, **changes):
        self.setting = replace(self.setting, **changes)

    def turn_on(self):
        self.set(state=TESTING)
        self.until(self.are_connected)
        self.set(state=ON)
        self.until(lambda: all(self.report(node).stage == ENFORCING for node in self.nodes))

    def turn_off(self):
        self.set(state=OFF)
        self.until(lambda: all(self.report(node) == NodeTunnel() for node in self.nodes))


class Capture:
    """Searches all frames that pass the switch."""

    def __init__(self, lan, marker):
        self._socket = lan.switch.do(socket.socket, socket.AF_PACKET, socket.SOCK_RAW, _ALL_PROTOCOLS)
        lan.stack.enter_context(self._socket)
        self._socket.setsockopt(socket.SOL_SOCKET, 33, 256 << 20)  # SO_RCVBUFFORCE
        self._marker = marker

    def has_marker(self):
        """Return whether a frame has contained the marker since the last call."""
        is_found = False
        with suppress(BlockingIOError):
            while True:
                is_found |= self._marker in self._socket.recv(1 << 16, socket.MSG_DONTWAIT)
        return is_found


def transfer(sender, receiver, payload):
    """Send data over a connection, and return what arrives."""
    thread = threading.Thread(target=sender.sendall, args=(payload,))
    thread.start()
    try:
        with receiver.makefile("rb") as file:
            return file.read(len(payload))
    finally:
        thread.join()
