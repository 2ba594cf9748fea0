"""Real S3 and SFTP servers on this machine. Each yields the access to a repository that does not exist yet."""

import getpass
import json
import os
import shutil
import socket
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from cloudless.core.backups.volumes.repository_access import RepositoryAccess
from tests.free_ports import free_ports
from tests.waiting import wait_until


@contextmanager
def s3_server(directory, host="127.0.0.1"):
    """Run SeaweedFS. restic creates the bucket. The access key `reader` has the same secret, but cannot write.

    The access key `cluster` can write, but is not an admin.
    """
    directory.mkdir(exist_ok=True)
    identities = [
        {"name": name, "credentials": [{"accessKey": name, "secretKey": "the-s3-secret"}], "actions": actions}
        for name, actions in {
            "admin": ["Admin", "Read", "List", "Write"],
            "reader": ["Read", "List"],
            "cluster": ["Read", "List", "Write"],
        }.items()
    ]
    (directory / "s3.json").write_text(json.dumps({"identities": identities}))
    names = [f"{server}.port{suffix}" for server in ("master", "volume", "filer", "s3") for suffix in ("", ".grpc")]
    ports = dict(zip(names, free_ports(len(names)), strict=True))
    command = [_require("weed"), "server", f"-dir={directory}", f"-ip={host}", f"-ip.bind={host}", "-s3"]
    command += ["-s3.config=s3.json", "-s3.port.iceberg=0", "-master.telemetry=false", "-master.peers=none"]
    command += ["-master.volumeSizeLimitMB=64", "-volume.max=50", *(f"-{name}={port}" for name, port in ports.items())]
    with _serve(command, directory, ports["s3.port"], host):
        yield RepositoryAccess(
            location=f"s3:http://{host}:{ports['s3.port']}/backups/repository",
            password="the-test-password",
            s3_access_key_id="admin",
            s3_secret_access_key="the-s3-secret",
        )


@contextmanager
def sftp_server(directory, sftp_options="", host="127.0.0.1"):
    """Run OpenSSH. The repository is `directory/repository`."""
    with ssh_server(directory, f"internal-sftp {sftp_options}", host) as port:
        yield RepositoryAccess(
            location=f"sftp://{getpass.getuser()}@{host}:{port}/{directory}/repository",
            password="the-test-password",
            ssh_private_key=(directory / "client").read_text(),
            ssh_known_hosts=f"[{host}]:{port} {(directory / 'host.pub').read_text().strip()}\n",
        )


@contextmanager
def ssh_server(directory, command, host, **more_settings):
    """Run OpenSSH with a forced command, and yield its port. The user's key is `directory/client`."""
    sshd, (port,) = _require("sshd"), free_ports(1)
    directory.mkdir(exist_ok=True)
    for name in ("host", "client"):
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", directory / name], check=True)
    settings = {
        "ListenAddress": f"{host}:{port}",
        "HostKey": directory / "host",
        "AuthorizedKeysFile": directory / "client.pub",
        "AuthenticationMethods": "publickey",
        "StrictModes": "no",
        "PidFile": "none",
        "Subsystem": "sftp internal-sftp",
        "ForceCommand": command,
        **more_settings,
    }
    for name in ("Session", "Auth"):  # newer versions have helper programs, which are unpacked together with sshd
        if (helper := sshd.parents[1] / f"lib/openssh/sshd-{name.lower()}").exists():
            settings |= {f"Sshd{name}Path": helper, "PerSourcePenalties": "no"}
    (directory / "sshd_config").write_text("".join(f"{name} {value}\n" for name, value in settings.items()))
    if os.geteuid() == 0:
        Path("/run/sshd").mkdir(mode=0o755, exist_ok=True)
    with _serve([sshd, "-D", "-e", "-f", directory / "sshd_config"], directory, port, host):
        yield port


def _require(program):
    return Path(shutil.which(program) or pytest.skip(f"needs {program}; run scripts/install-test-packages")).resolve()


@contextmanager
def _serve(command, directory, port, host="127.0.0.1"):
    log_path = directory / "server.log"

    def is_listening():
        assert server.poll() is None, log_path.read_text()
        with socket.socket() as client:
            return client.connect_ex((host, port)) == 0

    with log_path.open("wb") as log, subprocess.Popen(command, cwd=directory, stdout=log, stderr=log) as server:
        try:
            wait_until(is_listening)
            yield
        finally:
            server.kill()
