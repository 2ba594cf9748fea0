"""A model of a cluster and its hosts, for tests of `node reboot` and `node retire`. No command is ever executed."""

import json
import re
import shlex
import time
from dataclasses import dataclass, field
from datetime import datetime

from click.testing import CliRunner
from cryptography import x509
from cryptography.hazmat.primitives import hashes

from cloudless import __version__
from cloudless.adapters.pki.certificate import pin_of, to_pem
from cloudless.adapters.pki.csr import new_key
from cloudless.cli.machines.host_maintenance import host_boot, retirement
from cloudless.cli.machines.ssh import CommandResult, Ssh
from cloudless.cli.main import cli
from cloudless.client.connection import DEFAULT_COORDINATORS
from cloudless.client.transport.sync_client import Client
from cloudless.core.versions import level_of
from cloudless.errors import Conflict, Unavailable
from cloudless.rpc.v1.cluster_pb2 import Member
from cloudless.rpc.v1.node_pb2 import Node
from cloudless.rpc.v1.volume_pb2 import PersistentVolume

ROLES = ("agent", "coordinator")


def create_certificate():
    key, name = new_key(), x509.Name([])
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, datetime(2020, 1, 1), datetime(2040, 1, 1))
    return builder.sign(key, hashes.SHA256())


@dataclass
class Host:
    certificate: x509.Certificate = field(default_factory=create_certificate)
    installed: set = field(default_factory=lambda: set(ROLES))
    reboots: int = 0
    record: str = ""
    is_record_old: bool = False
    baseline: str = ""
    is_up: bool = True
    has_data: bool = True
    on_reboot: str = "return"
    data_location: dict = field(default_factory=dict)


class World:
    """`changes` lists every change in order. The command is interrupted after `interrupt_after` changes."""

    def __init__(self, monkeypatch, count=3):
        self.hosts = {f"h{n}": Host() for n in range(1, count + 1)}
        self.keys = {name: pin_of(host.certificate) for name, host in self.hosts.items()}
        self.nodes, self.members = {}, {}
        for n, name in enumerate(self.hosts, 1):
            self.nodes[name] = Node(id=name, phase="READY", info={"address": f"192.0.2.{n}:1", "version": __version__})
            self.members[name] = Member(id=n, name=name, health="healthy", peer_urls=[f"https://192.0.2.{n}:2"])
        self.volumes, self.repositories, self.artifacts, self.tasks, self.workloads = {}, [], [], [], []
        self.leader, self.copies_correctly, self.replicates = "h1", True, True
        self.changes, self.interrupt_after = [], None
        self.silences, self.scripted_output = set(), {}
        self.routes, self.api_addresses = [], dict(zip(self.hosts, DEFAULT_COORDINATORS, strict=False))
        monkeypatch.setattr("shutil.which", lambda name: f"/bin/{name}")
        monkeypatch.setattr(host_boot, "RECONNECT_INTERVAL_S", 0)
        monkeypatch.setattr(retirement, "remove_peer_rules", lambda host, ip: self._change(f"close {ip} on {host.id}"))
        monkeypatch.setattr(Client, "call", lambda client, method, request, **_: self._call(client, method, request))
        monkeypatch.setattr(Ssh, "run", lambda ssh, command, *_, **__: self._run_ssh(ssh.target, command))
        monkeypatch.setattr(Ssh, "pipe", lambda *_: self._change("copy backups") or CommandResult(0, "", ""))
        monkeypatch.setattr(Ssh, "close", lambda _: None)

    def run(self, command):
        return CliRunner().invoke(cli, ["node", *command.split(), "--wait-timeout", "0"], catch_exceptions=False)

    def add_volume(self, name, **fields):
        self.volumes[name] = PersistentVolume(namespace="shop", name=name, id=name, node_id="h1", **fields)

    def add_backup(self):
        self.repositories.append({"namespace": "shop", "volume": "gone", "target": "node:h1", "snapshots": [{}]})

    def add_image(self):
        self.artifacts.append({"namespace": "shop", "name": "web", "required_node_ids": ["h1"]})

    def set_power(self, name, *, is_up):
        self.hosts[name].is_up = is_up
        self.nodes[name].phase, self.members[name].health = ("READY", "healthy") if is_up else ("OFFLINE", "dead")

    def _change(self, description):
        self.changes.append(description)
        if len(self.changes) == self.interrupt_after:
            raise KeyboardInterrupt

    # --- the cluster ---

    def _call(self, client, method, request):
        responders = [name for name, address in self.api_addresses.items() if address in client.addresses]
        if not responders:  # The advertised addresses are private.
            raise Unavailable("no coordinator responds")
        name = method.path.rpartition("/")[2]
        queries = {
            "GetStatus": lambda: self._get_status(responders[0]),
            "SilenceProblem": lambda: self.silences.add(request.problem_id) or {},
            "UnsilenceProblem": lambda: self.silences.discard(request.problem_id) or {},
            "ListRoutes": lambda: {"routes": self.routes},
            "ListNodes": lambda: {"nodes": self.nodes.values()},
            "GetNode": lambda: {"node": self.nodes[request.node_id]},
            "ListMembers": lambda: {"members": self.members.values()},
            "ListIdentities": lambda: {
                "identities": [{"record": {"name": n, "key_hashes": [key]}} for n, key in self.keys.items()]
            },
            "ListWorkloads": lambda: {"workloads": self.workloads},
            "ListTasks": lambda: {"tasks": self.tasks},
            "ListVolumes": lambda: {"volumes": self.volumes.values()},
            "GetVolume": lambda: {"volume": self.volumes[request.name]},
            "ListArtifacts": lambda: {"artifacts": self.artifacts},
            "ListVolumeBackups": lambda: {"repositories": [{"repository": entry} for entry in self.repositories]},
            "ListDnsZones": dict,
            "PredictLoss": lambda: self._predict_loss(request.lose),
            "PredictDrain": lambda: {"volumes": self._list_drain_moves(request.node_id)},
        }
        return method.response(**(queries[name]() if name in queries else self._write(name, request) or {}))

    def _get_status(self, responder):
        header = {"leader_id": self.leader, "coordinator_id": responder}
        running = [{"record": {"id": n, "api_address": f"{n}.invalid:1"}} for n in self.members if self.hosts[n].is_up]
        return {"feature_level": level_of(__version__), "header": header, "coordinators": running}

    def _predict_loss(self, lost):
        remaining = sum(member.health == "healthy" for name, member in self.members.items() if name not in lost)
        quorum = {"voters": len(self.members), "remaining": remaining, "required": len(self.members) // 2 + 1}
        return {"reports": [{"quorum": {**quorum, "survives": remaining >= quorum["required"]}}]}

    def _list_drain_moves(self, node_id):
        return [
            {"namespace": "shop", "name": name, "outcome": "moves", "to_node_id": "h3" if node_id == "h2" else "h2"}
            for name, volume in self.volumes.items()
            if volume.node_id == node_id and volume.HasField("protection")
        ]

    def _write(self, name, request):
        match name:
            case "UpdateNode":
                self._update_node(request)
            case "MoveVolume":
                self.volumes[request.name].node_id = request.node_id
            case "RelocateRepository":
                self.repositories[0]["target"] = f"node:{request.node_id}"
            case "TransferLeader":
                self.leader = next(other for other in self.members if other != self.leader)
            case "LeaveCluster" | "RemoveMember":
                del self.members[request.coordinator_id]
            case "RemoveNode":
                if self.nodes[request.node_id].phase != "OFFLINE":
                    raise Conflict("the agent is running")
                del self.nodes[request.node_id]
                for volume in self.volumes.values():
                    if volume.standby.node_id == request.node_id:
                        volume.standby.node_id = ""
            case _:
                assert name == "RevokeIdentity"
                name = f"revoke {request.kind} {request.name}"
        self._change(name)

    def _update_node(self, request):
        assert f"maintenance/{request.node_id}" in self.silences
        spec = self.nodes[request.node_id].spec
        spec.cordoned, spec.draining = request.cordoned or request.draining, spec.draining or request.draining
        spec.labels.update(request.set_labels)
        for key in request.remove_labels:
            del spec.labels[key]
        if request.draining:
            for move in self._list_drain_moves(request.node_id):
                self.volumes[move["name"]].node_id = move["to_node_id"]
            assert all(volume.node_id != request.node_id for volume in self.volumes.values())
            self.tasks, self.artifacts = [], [] if self.replicates else self.artifacts

    # --- the hosts ---

    def _run_ssh(self, target, command):
        name, script = f"h{target[-1]}", shlex.split(command)[-1]
        host = self.hosts[name]
        if not host.is_up:
            return CommandResult(255, "", "No route to host")
        if "systemctl reboot" in script and host.on_reboot == "refuse":
            return CommandResult(1, "", "Operation inhibited")
        outputs = {
            "^-s$": self._inspect(name),
            "BEGIN CERTIFICATE": to_pem([host.certificate]),
            "boot_id": str(host.reboots),
            f"find {host_boot.RECORD_FILE}": "" if host.is_record_old and "-mmin" in script else host.record,
            f"cat {retirement.BASELINE_FILE}": host.baseline,
            "du -sk|df -Pk": "1 0 0 9999999",
            "sha256sum": "same" if self.copies_correctly else name,
            "^true$|sed -En|is-system-running": "",
            "cat /etc/cloudless/agent-data.json": json.dumps(host.data_location),
            "contexts.json": self.scripted_output.get("contexts", ""),
            "has_files": self.scripted_output.get("data owners", ""),
            "ls -A": self.scripted_output.get(f"state backups on {name}", ""),
        }
        output = next((output for pattern, output in outputs.items() if re.search(pattern, script)), None)
        if output is None:
            self._change(f"{self._modify_host(name, script)} {name}")
        return CommandResult(0, output or "", "")

    def _inspect(self, name):
        host = self.hosts[name]
        values = {
            "system": "Linux",
            "root": "yes",
            "systemd": "yes",
            "python": "3.11 glibc /python3",
            "time": int(time.time()),
        }
        values |= {role if role in host.installed else f"former-{role}": name for role in ROLES if host.has_data}
        return "\n".join(f"cloudless-host:{key}={value}" for key, value in values.items())

    def _modify_host(self, name, script):
        host = self.hosts[name]
        if "systemctl reboot" in script:
            assert self.nodes[name].spec.cordoned
            assert self.silences == {f"maintenance/{name}"}
            assert len(self.hosts) == 1 or (self.leader != name and not self._list_drain_moves(name))
            host.reboots += 1
            self.nodes[name].info.incarnation += 1
            self.set_power(name, is_up=host.on_reboot != "hang")
            if host.on_reboot == "lose a task":
                self.workloads[0]["summary"]["ready"] -= 1
            return "reboot"
        if retirement.BASELINE_FILE in script:
            host.baseline = shlex.split(script)[1]
        if host_boot.RECORD_FILE in script:
            host.record = shlex.split(script)[1] if script.startswith("echo") else ""
            return "record"
        if match := re.search(r"cloudless (\w+) uninstall", script):
            host.installed.discard(match[1])
            self.nodes.get(name, Node()).phase = "OFFLINE"
            return f"uninstall {match[1]}"
        host.has_data &= "/proc/mounts" not in script
        return "change files on"
