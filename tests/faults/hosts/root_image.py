"""Build and cache the Debian root file system from which the test hosts boot.

Building needs a package mirror, so `scripts/faults` does it before it enters the sandbox, which has no network.
"""

from __future__ import annotations

import filecmp
import hashlib
import os
import platform
import shutil
import subprocess
from pathlib import Path

from cloudless.adapters.caddy.binary_lookup import find_caddy
from tests.architecture.tree import ROOT
from tests.docker_engine import find_busybox
from tests.faults.hosts.directory_lock import lock_directory

CACHE = Path("/var/cache/cloudless-faults")
PACKAGES = (
    "systemd,systemd-sysv,dbus,openssh-server,docker.io,nftables,iptables,iproute2,procps,python3,python3-venv,"
    "btrfs-progs,ca-certificates,wireguard-tools,wireguard-go"
)
ROOT_IMAGE = CACHE / f"root-{hashlib.sha256(PACKAGES.encode()).hexdigest()[:8]}"
SSH_KEY = ROOT_IMAGE / "root/.ssh/id_ed25519"
BUSYBOX_ARCHIVE = "/srv/busybox.tar"
CLIENT_PYTHON = CACHE / "client/bin/python"


def find_lack() -> str:
    """Return the reason why this machine cannot run test hosts, or "" if it can."""
    if os.geteuid() != 0:
        return "needs root"
    missing = [tool for tool in ("mmdebstrap", "ssh", "mkfs.ext4") if shutil.which(tool) is None]
    if find_busybox() is None:
        missing.append("busybox-static")
    return f"needs {', '.join(missing)}; run scripts/install-test-packages" if missing else ""


def build() -> None:
    """Build the root file system for this machine's Debian release, unless it is already cached."""
    CACHE.mkdir(mode=0o700, exist_ok=True)
    with lock_directory(CACHE):
        if not ROOT_IMAGE.exists():
            _build_root()
        _install_client()
        _add_program("caddy", find_caddy())
        if restic := shutil.which("restic"):
            _add_program("restic", Path(restic))


def _build_root() -> None:
    print(f"building the root file system of the test hosts in {ROOT_IMAGE}; this takes a few minutes", flush=True)
    partial = ROOT_IMAGE.with_suffix(".partial")
    shutil.rmtree(partial, ignore_errors=True)
    _install_debian(partial)
    _add_ssh_key(partial)
    _add_busybox_archive(partial)
    partial.rename(ROOT_IMAGE)


def _install_client() -> None:
    """Install the CLI with the hosts' Python, so that it can upload the libraries that they cannot download."""
    subprocess.run(["/usr/bin/python3", "-m", "venv", CLIENT_PYTHON.parents[1]], check=True)
    options = ("--quiet", "--quiet", "--constraint", ROOT / "cloudless/constraints.txt", "--editable", ROOT)
    subprocess.run([CLIENT_PYTHON, "-m", "pip", "install", *options], check=True)


def _add_program(name: str, source: Path) -> None:
    """Add a program that the hosts cannot download. Never overwrite it in place, because another run may use it."""
    target = ROOT_IMAGE / "usr/local/bin" / name
    if not target.exists() or not filecmp.cmp(source, target):
        target.unlink(missing_ok=True)
        shutil.copy(source, target)


def bootstrap_debian(target: Path, *options: str) -> None:
    """Install this machine's Debian release into a directory or a tar archive."""
    release = platform.freedesktop_os_release()["VERSION_CODENAME"]
    candidates = (Path("/etc/apt/sources.list.d/debian.sources"), Path("/etc/apt/sources.list"))
    sources = next(path for path in candidates if path.exists())
    subprocess.run(["mmdebstrap", "--quiet", "--variant=minbase", *options, release, target, sources], check=True)


def _install_debian(root: Path) -> None:
    bootstrap_debian(root, f"--include={PACKAGES}")
    for name in ("resolv.conf", "machine-id"):
        (root / "etc" / name).write_text("")


def _add_ssh_key(root: Path) -> None:
    key = root / SSH_KEY.relative_to(ROOT_IMAGE)
    key.parent.mkdir(mode=0o700, exist_ok=True)
    subprocess.run(["ssh-keygen", "-q", "-N", "", "-t", "ed25519", "-f", key], check=True)
    shutil.copy(key.with_suffix(".pub"), key.with_name("authorized_keys"))


def _add_busybox_archive(root: Path) -> None:
    image = root / "tmp/busybox"
    (image / "bin").mkdir(parents=True)
    shutil.copy(str(find_busybox()), image / "bin/busybox")
    subprocess.run(["chroot", image, "/bin/busybox", "--install", "-s", "/bin"], check=True)
    subprocess.run(["tar", "-C", image, "-cf", f"{root}{BUSYBOX_ARCHIVE}", "."], check=True)
    shutil.rmtree(image)
