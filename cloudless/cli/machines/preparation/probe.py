"""Observe a host that may not have cloudless yet, without changing it.

The source of this module is sent to the host and runs there as root, so it may import only the standard library.
"""

from __future__ import annotations

import json
import os
import platform
import re
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any

RESULT_MARK = "cloudless-probe:"
CONNECT_TIMEOUT_S = 4.0
FSYNC_SAMPLES = 15
_PATH = f"{os.environ.get('PATH', os.defpath)}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin:/snap/bin"
_LISTEN_STATE = "0A"
_RECVERR_OPTIONS = {socket.AF_INET: (socket.IPPROTO_IP, 11), socket.AF_INET6: (socket.IPPROTO_IPV6, 25)}
"""Linux's IP_RECVERR and IPV6_RECVERR, which the socket module defines only in recent Python versions."""


def observe_host(programs: list[str]) -> dict[str, Any]:
    modules = "".join(_read(f"/lib/modules/{platform.release()}/modules.{kind}") for kind in ("dep", "builtin"))
    os_release = dict(re.findall(r"^(\w+)=[\"']?([\w.-]+)", _read("/etc/os-release"), re.MULTILINE))
    listeners = _list_listeners()
    return {
        "distribution": os_release.get("ID", ""),
        "codename": os_release.get("VERSION_CODENAME", ""),
        "kernel": platform.release(),
        "runs_cloud_init": bool(_read("/run/cloud-init/status.json")) and not _read("/run/cloud-init/result.json"),
        "programs": [name for name in programs if shutil.which(name, path=_PATH)],
        "has_btrfs": "\tbtrfs" in _read("/proc/filesystems") or "/btrfs.ko" in modules,
        "has_wireguard": os.path.exists("/sys/module/wireguard") or "/wireguard.ko" in modules,
        "lacks_addrtype": bool(modules) and "/xt_addrtype.ko" not in modules,
        "has_apparmor": _read("/sys/module/apparmor/parameters/enabled").startswith("Y"),
        "has_docker_socket": os.path.exists("/var/run/docker.sock"),
        "has_docker_snap": os.path.exists("/snap/bin/docker"),
        "has_prerelease_python": sys.version_info.releaselevel != "final",
        "docker_unit": _run("systemctl", "show", "--value", "-p", "ActiveState,UnitFileState", "docker").split(),
        "listening_ports": [port for _, port in listeners],
        "wildcard_ports": [port for address, port in listeners if not address],
        "routes": _list_routes(),
        "settings": {role: _read_network_settings(role) for role in ("coordinator", "agent")},
    }


def observe_firewall() -> dict[str, str]:
    zone = _run("firewall-cmd", "--get-default-zone").strip()
    return {
        "iptables": _run("iptables", "-w", "-S"),
        "ufw": _run("ufw", "show", "added"),
        "default_zone": zone,
        "zones": zone and _run("firewall-cmd", "--list-all-zones"),
        "permanent_zones": zone and _run("firewall-cmd", "--permanent", "--list-all-zones"),
    }


def find_route(destination: str) -> list[str]:
    """Return the source IP and the destination IP of a connection, or []. Connecting a UDP socket sends no packet."""
    with suppress(OSError, UnicodeError):
        for family, kind, _, _, address in socket.getaddrinfo(destination, 9, type=socket.SOCK_DGRAM):
            with suppress(OSError), socket.socket(family, kind) as connection:
                connection.connect(address)
                return [connection.getsockname()[0], str(address[0])]
    return []


def measure_round_trips(
    endpoints: list[tuple[str, int]], listening: Sequence[tuple[str, int]] = ()
) -> list[float | None]:
    """Return the round-trip time to each TCP port in milliseconds, or None if the port is blocked.

    A TCP reset counts as a response from the host, so the ports can be tested before a service listens on them.
    For the endpoints that are known to be `listening`, a reset comes from a firewall.
    """
    with ThreadPoolExecutor(32) as pool:
        return list(pool.map(_measure_round_trip, endpoints, [endpoint in listening for endpoint in endpoints]))


def measure_fsync(directory: str) -> float:
    """Return the median duration of a durable write in milliseconds, on the disk that will hold `directory`."""
    durations_ms = []
    with tempfile.TemporaryFile(dir=next(filter(Path.is_dir, (Path(directory), *Path(directory).parents)))) as file:
        for _ in range(FSYNC_SAMPLES):
            started_s = time.monotonic()
            os.write(file.fileno(), bytes(4096))
            os.fsync(file.fileno())
            durations_ms.append((time.monotonic() - started_s) * 1000)
    return statistics.median(durations_ms)


def _measure_round_trip(endpoint: tuple[str, int], is_listening: bool) -> float | None:
    with suppress(OSError, UnicodeError):
        for family, kind, _, _, address in socket.getaddrinfo(*endpoint, type=socket.SOCK_STREAM):
            with suppress(OSError), socket.socket(family, kind) as connection:
                started_s = time.monotonic()
                if _reaches_host(connection, address, is_listening):
                    return (time.monotonic() - started_s) * 1000
    return None


def _reaches_host(connection: socket.socket, address: tuple[Any, ...], is_listening: bool) -> bool:
    """A firewall's ICMP rejection has the same error code as a TCP reset, but Linux also adds it to an error queue."""
    has_error_queue = sys.platform == "linux"
    if has_error_queue:
        connection.setsockopt(*_RECVERR_OPTIONS[connection.family], 1)
    connection.settimeout(CONNECT_TIMEOUT_S)
    try:
        connection.connect(address)
    except ConnectionRefusedError:
        if has_error_queue:
            connection.setblocking(False)
            with suppress(BlockingIOError):
                connection.recvmsg(1, 0, socket.MSG_ERRQUEUE)
                return False
        return not is_listening
    return True


def _list_listeners() -> list[tuple[int, int]]:
    """Return the numeric address and the port of each TCP listener."""
    rows = [line.split() for name in ("tcp", "tcp6") for line in _read(f"/proc/net/{name}").splitlines()[1:]]
    endpoints = (row[1].split(":") for row in rows if row[3] == _LISTEN_STATE)
    return [(int(address, 16), int(port, 16)) for address, port in endpoints]


def _list_routes() -> list[tuple[str, str]]:
    """Return the network and the interface of each IPv4 route. Only `ip` shows the tables of VPNs such as Tailscale."""
    if output := _run("ip", "-o", "-4", "route", "show", "table", "all"):
        return re.findall(r"^([\d./]+) .*?\bdev (\S+)", output, re.MULTILINE)
    rows = [line.split() for line in _read("/proc/net/route").splitlines()[1:]]
    return [(str(IPv4Network((socket.ntohl(int(row[1], 16)), int(row[7], 16).bit_count()))), row[0]) for row in rows]


def _read_network_settings(role: str) -> str:
    """Return the relevant lines of a settings file. The other lines may contain secrets."""
    pattern = r"^[ \t]*(?:export +)?CLOUDLESS_(?:\w+_(?:ADDR|PORT|RANGE|NETWORK)|DOCKER_\w+|PROFILE|BOOTSTRAP) *=.*$"
    return "\n".join(re.findall(pattern, _read(f"/etc/cloudless/{role}.env"), re.MULTILINE))


def _read(path: str) -> str:
    with suppress(OSError):
        return Path(path).read_text(encoding="utf-8", errors="replace")
    return ""


def _run(*command: str) -> str:
    """Return the output of a command, or "" if the command is missing or fails."""
    environ = {**os.environ, "PATH": _PATH, "LC_ALL": "C.UTF-8", "LANGUAGE": "C"}
    with suppress(OSError, subprocess.CalledProcessError):
        result = subprocess.run(command, input=b"", capture_output=True, env=environ, timeout=120, check=True)
        return result.stdout.decode(errors="replace")
    return ""


if __name__ == "__main__":
    sys.stdout.write(f"\n{RESULT_MARK}{json.dumps(globals()[sys.argv[1]](*json.loads(sys.argv[2])))}\n")
