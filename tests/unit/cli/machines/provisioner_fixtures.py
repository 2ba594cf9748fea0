"""The setup that `test_provisioner` shares with other test modules."""

import os
import sys
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from cloudless.cli.machines import remote_install
from cloudless.cli.machines.install_bundle import PROGRAM, Bundle
from cloudless.cli.machines.membership import Membership
from cloudless.rpc.v1.node_pb2 import Node

SSH = """#!{python} -IS
import os, subprocess, sys
target, command = sys.argv[-2:]
host = target.rpartition("@")[2]
home = {home!r} + "/" + host
if not os.path.isdir(home):
    print("ssh: Could not resolve hostname", host, file=sys.stderr)
    sys.exit(255)
if command == "sh -s":
    sys.stdout.write(open(home + "/look").read())
elif "install.sh" in command:
    open(home + "/archive", "wb").write(sys.stdin.buffer.read())
else:
    sys.exit(subprocess.run(["sh", "-c", command.replace({program!r}, home + "/program")]).returncode)
"""
HOST = """#!/bin/sh
printf '%s\\n' "$@" >"{home}/words"
cat >"{home}/given"
echo "agent/{name} is installed and runs"
exit {code}
"""


class Cluster(Membership):
    """Lets hosts in; `let_in` has their roles and ids."""

    def __init__(self, *agents):
        nodes = {name: Node(id=name, phase="READY") for name in agents}
        super().__init__(None, ("10.0.0.1:8080", "10.0.0.2:8080"), (), nodes, {}, {}, ())
        object.__setattr__(self, "let_in", [])

    @contextmanager
    def token(self, role, id, host):
        self.let_in.append((role, id))
        yield f"cl1.{id}"


@pytest.fixture
def rig(tmp_path, monkeypatch):
    """Return what makes a host called `name` that answers to `address`."""
    program = tmp_path / "bin/ssh"
    program.parent.mkdir()
    program.write_text(SSH.format(python=sys.executable, home=str(tmp_path), program=PROGRAM))
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{program.parent}:{os.environ['PATH']}")
    monkeypatch.setattr(remote_install, "make_bundle", lambda environ, etcd, restic: Bundle(b"all of it", "build-1"))
    monkeypatch.setattr(remote_install, "find_restic", lambda report: None)
    monkeypatch.setattr(remote_install, "find", lambda search: SimpleNamespace(path=None))

    def make(address, name, code=0, **more):
        home = tmp_path / address
        home.mkdir()
        said = {"system": "Linux", "name": name, "root": "yes", "python": "3.12 glibc /usr/bin/python3"}
        said |= {"systemd": "yes", "instance": address, **more}
        (home / "look").write_text("".join(f"cloudless-host:{key}={value}\n" for key, value in said.items()))
        (home / "program").write_text(HOST.format(home=home, name=name, code=code))
        (home / "program").chmod(0o755)
        return home

    return make
