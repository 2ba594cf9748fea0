"""Build the commands that install packages with each distribution's package manager."""

from __future__ import annotations

from collections.abc import Iterable

INSTALL_COMMANDS = {
    "apt-get": "apt-get install -y -qq --no-install-recommends --no-upgrade --no-remove -o DPkg::Lock::Timeout=240",
    "dnf": "dnf install -y",
    "zypper": "zypper --non-interactive install",
    "pacman": "pacman -S --needed --noconfirm",
    "apk": "apk add",
}
UNATTENDED = {
    "DEBIAN_FRONTEND": "noninteractive",
    "NEEDRESTART_SUSPEND": "1",
    "ZYPP_LOCK_TIMEOUT": "240",
    "LC_ALL": "C",
}
"""The environment in which a package manager neither prompts nor restarts other services."""
UPDATE_APT = """for attempt in $(seq 80); do
  output=$(apt-get update -qq 2>&1) && break
  case $output in *"Could not get lock"*) sleep 3 ;; *) break ;; esac
done
echo "$output\""""
"""On a new server, an automatic update often holds the lock, and `apt-get update` has no option to wait for it."""
WIREGUARD_PACKAGES = frozenset({"wireguard-tools", "wireguard-go"})
NO_BTRFS = "the kernel does not support Btrfs, so this host cannot use standbys; backups still work"
_PACKAGE_NAMES = {("dnf", "iproute2"): "iproute", ("zypper", "btrfs-progs"): "btrfsprogs"}


def build_install_command(program: str, packages: Iterable[str]) -> str:
    """Return the command that installs packages, given by their Debian names."""
    return " ".join((INSTALL_COMMANDS[program], *(_PACKAGE_NAMES.get((program, name), name) for name in packages)))


def summarize_failure(output: str) -> str:
    """Extract the reason from the output of a failed package manager."""
    lines = [line.strip() for line in output.splitlines() if line.strip()]
    errors = [line for line in lines if line.lower().startswith(("e:", "error", "w: failed"))]
    return "; ".join(errors[:1] + errors[1:][-2:] or lines[-1:]) or "the package manager printed no error"
