"""A model of a cluster with the dead host h1, and of a new host, for tests of `node add --replace`.

The cluster is served by a scripted coordinator. The new host replaces the `ssh` client.
"""

from __future__ import annotations

import shlex

from cloudless.cli.machines.host_inspection import REPLACEMENT_FILE
from cloudless.cli.machines.ssh import CommandResult
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.core.model.node import KERNEL_ARCH_LABEL
from cloudless.errors import NotFound
from cloudless.rpc.v1.cluster_pb2 import Member
from cloudless.rpc.v1.node_pb2 import Node
from cloudless.rpc.v1.objects_pb2 import TaintEffect
from cloudless.rpc.v1.volume_pb2 import PersistentVolume

TAINT = {"key": "db", "effect": TaintEffect.values()[1]}


class World:
    """`changes` lists every change in order. The command is interrupted after `interrupt_after` changes."""

    def __init__(self, coordinator):
        self.members = {f"h{n}": _member(n, "healthy" if n > 1 else "dead") for n in (1, 2, 3)}
        self.nodes = {f"h{n}": Node(id=f"h{n}", phase="READY", info={"address": f"10.0.0.{n}:8090"}) for n in (1, 2, 3)}
        self.nodes["h1"].MergeFrom(
            Node(
                phase="OFFLINE",
                spec={"labels": {"disk": "ssd"}, "taints": [TAINT], "cordoned": True},
                info={
                    "zone": "a",
                    "labels": {"rack": "7", "cloudless.io/arch": "armv7l", KERNEL_ARCH_LABEL: "aarch64"},
                },
            )
        )
        self.volumes = [PersistentVolume(namespace="shop", name="data", id="v1", node_id="h1", state="OFFLINE")]
        self.identities = {(kind, name): "old" for kind in ("agent", "coordinator") for name in self.nodes}
        self.replacements = {}
        self.host_name, self.installed, self.marker = "h1", {}, ""
        self.open_ports = {coordinator.address, "127.0.0.1:8070", "10.0.0.2:3000", "10.0.0.3:3000"}
        self.port_states = {}
        self.copies = []
        self.check_exit_code = 0
        self.has_old_disk = False
        self.arguments = {}
        self.taints_at_join = None
        self.changes = []
        self.interrupt_after = None
        self._serve(coordinator)

    def require_uninterrupted(self):
        if self.interrupt_after is not None and len(self.changes) >= self.interrupt_after:
            raise KeyboardInterrupt

    # --- the cluster ---

    def _serve(self, coordinator):
        answers = {
            "GET_STATUS": lambda _: {},
            "GET_NETWORK": lambda _: {"settings": {"encryption": {"state": "off"}}},
            "LIST_NODES": lambda _: {"nodes": self.nodes.values()},
            "LIST_MEMBERS": lambda _: {"members": self.members.values()},
            "GET_AUTOPILOT": lambda _: {
                "replacements": [{"record": {"id": old, "new_id": new}} for old, new in self.replacements.items()]
            },
            "LIST_IDENTITIES": lambda request: {
                "identities": [{"record": {"name": name}} for kind, name in self.identities if kind == request.kind]
            },
            "LIST_VOLUMES": lambda request: {"volumes": [] if request.workload == "web" else self.volumes},
            "LIST_WORKLOADS": lambda _: {"workloads": [{"record": {"name": name}} for name in ("db", "dump", "web")]},
            "GET_VOLUME": lambda _: {"volume": self.volumes[0], "copies": self.copies},
            "CREATE_TOKEN": lambda _: {"token": "cl1.x"},
            "REVOKE_TOKEN": lambda _: None,
            "REVOKE_IDENTITY": self._revoke,
            "REPLACE_MEMBER": self._replace_member,
            "REMOVE_MEMBER": self._remove_member,
            "UPDATE_NODE": self._update_node,
            "REMOVE_NODE": self._remove_node,
            "RELEASE_VOLUME": self._release,
        }
        for name, answer in answers.items():
            method = getattr(rpc, name)
            coordinator.answer(method, lambda request, m=method, a=answer: m.response(**(a(request) or {})))

    def _revoke(self, request):
        if (request.kind, request.name) not in self.identities:
            raise NotFound("not enrolled")
        self.identities[request.kind, request.name] = "revoked"
        self.changes.append(f"revoke {request.kind}")

    def _replace_member(self, request):
        if request.coordinator_id not in (self.replacements if request.cancel else self.members | self.replacements):
            raise NotFound("no such member")
        self.replacements[request.coordinator_id] = request.new_coordinator_id
        if request.cancel:
            del self.replacements[request.coordinator_id]
        self.changes.append("unmark member" if request.cancel else "mark member")

    def _remove_member(self, request):
        self.members = {name: m for name, m in self.members.items() if f"{m.id:x}" != request.coordinator_id}
        self.changes.append("remove member")

    def _update_node(self, request):
        node = self.nodes.setdefault(request.node_id, Node(id=request.node_id, phase="ENROLLING"))
        node.spec.CopyFrom(Node(spec={"labels": request.set_labels, "taints": request.set_taints}).spec)
        node.spec.cordoned = request.cordoned
        self.changes.append("update node")

    def _remove_node(self, request):
        del self.nodes[request.node_id]
        self.changes.append("remove node")

    def _release(self, request):
        self.volumes = [PersistentVolume(namespace="shop", name="data", state="RELEASED")]
        self.changes.append("release volume")

    # --- the new host ---

    def run(self, command, stdin=b"", *, first=False):
        self.require_uninterrupted()
        arguments = shlex.split(command)
        if command == "sh -s":
            facts = {"system": "Linux", "name": self.host_name, "root": "yes", "python": "3.12 glibc /bin/python3"}
            facts |= {"systemd": "yes", "replacement": self.marker, **self.installed}
            return CommandResult(0, "".join(f"cloudless-host:{key}={value}\n" for key, value in facts.items()), "")
        if REPLACEMENT_FILE in command:
            self.marker = arguments[-1].partition("echo ")[2].partition(" >")[0]
            self.changes.append("write file" if self.marker else "delete file")
        states = self.port_states | dict.fromkeys(self.open_ports, "open")
        return CommandResult(0, "".join(f"{word} {states[word]}\n" for word in arguments if word in states), "")

    def follow(self, command, stdin, on_line):
        self.require_uninterrupted()
        arguments = shlex.split(command)
        if "install" not in arguments or "--check" in arguments:
            return self.check_exit_code if "--check" in arguments else 0
        role = arguments[arguments.index("install") - 1]
        if role not in self.installed:
            name = arguments[arguments.index("--name") + 1]
            self.installed[role], self.identities[role, name], self.arguments[role] = name, "new", arguments
            (self._join_agent if role == "agent" else self._join_coordinator)(name)
        self.changes.append(f"install {role}")
        return 0

    def _join_coordinator(self, name):
        for old in self.replacements:
            self.members.pop(old, None)
        self.members[name] = _member(9, "healthy")
        self.members[name].name = name
        self.open_ports.add("10.0.0.9:3000")

    def _join_agent(self, name):
        node = self.nodes.setdefault(name, Node(id=name))
        self.taints_at_join = [taint.key for taint in node.spec.taints]
        node.phase, node.info.address = "READY", "10.0.0.9:8090"
        for volume in self.volumes:
            if volume.node_id == name:
                volume.state = "IN_USE" if self.has_old_disk else "LOST"


def _member(number, health):
    return Member(id=number, name=f"h{number}", health=health, peer_urls=[f"https://10.0.0.{number}:3000"])
