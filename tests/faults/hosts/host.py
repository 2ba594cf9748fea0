"""A test host, with its own systemd, sshd, Docker engine, network, disk and memory limit.

A host consists of Linux namespaces, so it shares the kernel and the page cache with this machine. A power cut therefore
discards unflushed writes only in /var/lib. Hosts need the sandbox of `scripts/faults`.
"""

from __future__ import annotations

import fcntl
import os
import secrets
import shutil
import struct
import subprocess
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import psutil

from tests.faults.hosts.root_image import ROOT_IMAGE
from tests.waiting import wait_until

GATEWAY = "10.91.0.250"
"""The address of the test process in the hosts' network."""
COMMAND_TIMEOUT_S = 120
BRIDGE = "hosts"
_PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"
_JOIN_CGROUPS = 'while [ "$1" != -- ]; do echo $$ >"$1/cgroup.procs"; shift; done; shift; exec "$@"'
_EXT4_IOC_SHUTDOWN, _EXT4_NO_LOG_FLUSH = 0x8004587D, 2


@dataclass(frozen=True)
class HostSize:
    disk_mib: int
    memory_mib: int


SMALL_HOST = HostSize(disk_mib=1500, memory_mib=1024)


def create_network() -> None:
    _ip(f"link add {BRIDGE} address 02:91:00:00:00:fa type bridge")
    _ip(f"address add {GATEWAY}/24 dev {BRIDGE}")
    _ip(f"link set {BRIDGE} up")


def delete_network() -> None:
    _ip(f"link delete {BRIDGE}")


class Host:
    """One host. `directory` contains its files, and can be copied while the host is off."""

    def __init__(self, number: int, parent: Path, size: HostSize = SMALL_HOST) -> None:
        self.name = f"h{number}"
        self.address = f"10.91.0.{number}"
        self.directory = parent / self.name
        self._size = size
        self._disk = self.directory / "disk"
        self._mac = f"02:91:00:00:00:{number:02x}"
        self._process: subprocess.Popen[bytes] | None = None
        self._cgroups: list[Path] = []

    def install_new_disk(self) -> None:
        """Replace all files of the host with those of a new Debian installation."""
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir(parents=True)
        command = ["mkfs.ext4", "-q", "-m0", "-d", ROOT_IMAGE / "var/lib", self._disk, f"{self._size.disk_mib}M"]
        subprocess.run(command, check=True, capture_output=True)

    def switch_on(self) -> None:
        self._connect()
        self._cgroups = _create_cgroups(f"host-{secrets.token_hex(4)}", self._size.memory_mib << 20)
        command = [
            "sh", "-ec", _JOIN_CGROUPS, "sh", *self._cgroups, "--", "nsenter", f"--net=/run/netns/{self.name}",
            "unshare", "--mount", "--uts", "--ipc", "--pid", "--cgroup", "--fork",
            Path(__file__).with_name("boot.sh"), ROOT_IMAGE, self.directory, self.name,
        ]  # fmt: skip
        with (self.directory / "console.log").open("ab") as log:
            self._process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )

    def wait_until_booted(self) -> None:
        wait_until(lambda: self._find_init() and self.run("systemctl is-active docker ssh", check=False).split()
                   == ["active", "active"], period_s=0.5)  # fmt: skip

    def power_off(self, command: str = "poweroff") -> None:
        """Shut the host down as an operator would, and wait until it is off. It also stays off after a `reboot`."""
        assert self._process is not None
        self.run(f"systemctl {command}", check=False)
        self._process.wait(COMMAND_TIMEOUT_S)
        self.cut_power()

    def has_shut_down(self) -> bool:
        """Return whether systemd has exited while the power is still on."""
        return self._process is not None and self._process.poll() is not None

    def cut_power(self, *, drop_unflushed_writes: bool = True) -> None:
        """Stop the host immediately. Its link goes down first, so that no peer receives a TCP reset."""
        if self._process is None:
            return
        _ip(f"link delete {self.name}")
        if init := self._find_init():
            if drop_unflushed_writes:
                self._shut_down_disk(init)
            init.kill()
        self._process.wait(COMMAND_TIMEOUT_S)
        self._process = None
        _ip(f"netns delete {self.name}")
        for cgroup in self._cgroups:
            subprocess.run(["find", cgroup, "-depth", "-type", "d", "-delete"], check=False)
        if init and drop_unflushed_writes:  # The next boot must not reuse the file system that was shut down.
            wait_until(lambda: not self._list_loop_devices(), period_s=0.2)

    def run(self, script: str, *, check: bool = True) -> str:
        """Run a shell script as root and return its output. The script is not in the host's cgroups."""
        init = self._find_init()
        assert init is not None, f"{self.name} is off"
        command = ["nsenter", "--target", str(init.pid), "--all", "env", "-i", "HOME=/root", _PATH, "sh", "-ec", script]
        result = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S
        )
        assert not (check and result.returncode), f"`{script}` failed on {self.name}: {result.stdout}{result.stderr}"
        return result.stdout

    def get_path(self, path: str) -> Path:
        """Return the path at which this process reaches a file of the running host."""
        return Path(f"/proc/{self._find_init().pid}/root{path}")

    def fail_disk(self) -> None:
        """Make /var/lib return I/O errors until the next boot."""
        self._shut_down_disk(self._find_init())

    def limit_cpu(self, cores: float | None) -> None:
        for cgroup in self._cgroups:
            for setting, unlimited in (("cpu.cfs_quota_us", "-1"), ("cpu.max", "max")):
                if (cgroup / setting).exists():
                    (cgroup / setting).write_text(str(round(cores * 100_000)) if cores else unlimited)

    def measure_cpu_s(self) -> float:
        for cgroup in self._cgroups:
            if (cgroup / "cpuacct.usage").exists():
                return int((cgroup / "cpuacct.usage").read_text()) / 1e9
        return int((self._cgroups[0] / "cpu.stat").read_text().split()[1]) / 1e6

    def measure_written_bytes(self) -> int:
        (device,) = self._list_loop_devices()
        return int(Path(f"/sys/block/{device.name}/stat").read_text().split()[6]) * 512

    def save_journal(self) -> None:
        if self._find_init():
            (self.directory / "journal.log").write_text(self.run("journalctl --merge -o short-precise", check=False))

    def _shut_down_disk(self, init: psutil.Process) -> None:
        """Make ext4 discard its dirty pages and its uncommitted journal entries."""
        descriptor = os.open(f"/proc/{init.pid}/root/var/lib", os.O_RDONLY)
        try:
            own_devices = [device.stat().st_rdev for device in self._list_loop_devices()]
            assert os.fstat(descriptor).st_dev in own_devices, f"/var/lib of {self.name} is not on the host's own disk"
            fcntl.ioctl(descriptor, _EXT4_IOC_SHUTDOWN, struct.pack("I", _EXT4_NO_LOG_FLUSH))
        finally:
            os.close(descriptor)

    def _list_loop_devices(self) -> list[Path]:
        command = ["losetup", "--noheadings", "--output=NAME", "--associated", self._disk]
        return [Path(name) for name in subprocess.check_output(command, text=True).split()]

    def _find_init(self) -> psutil.Process | None:
        with suppress(psutil.NoSuchProcess):
            if self._process is not None and self._process.poll() is None:
                return next(iter(psutil.Process(self._process.pid).children()), None)
        return None

    def _connect(self) -> None:
        _ip(f"netns add {self.name}")
        _ip(f"link add {self.name} type veth peer name eth0 netns {self.name}")
        _ip(f"link set {self.name} master {BRIDGE} up")
        for step in (
            "link set lo up",
            f"link set eth0 address {self._mac} up",
            f"address add {self.address}/24 dev eth0",
            f"route add default via {GATEWAY}",
        ):
            _ip(f"-n {self.name} {step}")


def _ip(arguments: str) -> None:
    subprocess.run(["ip", *arguments.split()], check=True)


def _create_cgroups(name: str, memory_bytes: int) -> list[Path]:
    """Create a cgroup for a host in every hierarchy, and limit the host's memory."""
    base = Path("/sys/fs/cgroup")
    cgroups = []
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, own_path = line.split(":", 2)
        if controllers or not (base / "cgroup.controllers").exists():
            cgroup = base / (controllers.removeprefix("name=") or "unified") / own_path.lstrip("/") / name
        else:
            cgroup = base / name  # In cgroup v2, a cgroup that has processes cannot delegate controllers.
        cgroup.mkdir()
        for setting in ("cpuset.cpus", "cpuset.mems"):
            if controllers == "cpuset":
                (cgroup / setting).write_text((cgroup.parent / setting).read_text())
        for setting in ("memory.limit_in_bytes", "memory.max"):
            if (cgroup / setting).exists():
                (cgroup / setting).write_text(str(memory_bytes))
        cgroups.append(cgroup)
    return cgroups
