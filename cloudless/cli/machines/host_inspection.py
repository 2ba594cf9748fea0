"""Check whether a remote host meets the requirements for installing cloudless.

The inspection is a POSIX shell script, because no other interpreter is guaranteed to be installed. The script prefixes
its output lines with a marker, so that a login banner is not mistaken for a result.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from cloudless.cli.machines.install_bundle import ACTIVE_DIR, PRINT_ENVIRONMENT_VERSION, PROGRAM, PROGRAMS_DIR
from cloudless.errors import BadSettings, FieldViolation

OLDEST_PYTHON = (3, 11)
FREE_MB_MIN = 600
"""The installation needs 200 MB, plus another 200 MB of temporary space."""
CLOCK_OFFSET_MAX_S = 30
"""The maximum clock offset. Certificates are backdated slightly, so a small offset is tolerated."""
ROLES = ("coordinator", "agent")
REPLACEMENT_FILE = "/etc/cloudless/.replacement"
"""The file that exists on a host until `node add --replace` has finished. It contains the name and the roles of the
replaced host.
"""
RECOVERY_FILE = "/etc/cloudless/.recovery"
"""The file that identifies the run of `node add --restore` that installed a host."""
_MARK = "cloudless-host:"

INSPECT_SCRIPT = rf"""
say() {{ printf '{_MARK}%s=%s\n' "$1" "$2"; }}
say system "$(uname -s)"
say machine "$(uname -m)"
say name "$(uname -n)"
say instance "$(cat /proc/sys/kernel/random/boot_id) $(readlink /proc/self/ns/uts)"
say time "$(date +%s)"
sudo=
if [ "$(id -u)" = 0 ]; then say root yes
elif command -v sudo >/dev/null && sudo -n true 2>/dev/null; then say root sudo; sudo='sudo -n'
fi
for name in python3 python3.15 python3.14 python3.13 python3.12 python3.11 /usr/local/bin/python3; do
  python=$(command -v "$name") || continue
  found=$("$python" -c 'import platform, sys, venv
print("%d.%d" % sys.version_info[:2], platform.libc_ver()[0] or "other")' 2>/dev/null) || continue
  say python "$found $python"
done
if found=$($sudo {ACTIVE_DIR}/bin/python -c '{PRINT_ENVIRONMENT_VERSION}' 2>/dev/null); then
  say environment "$found"
  if $sudo {PROGRAM} --version >/dev/null 2>&1; then
    say runs yes
    [ ! -e {PROGRAMS_DIR}/build ] || say build "$(cat {PROGRAMS_DIR}/build)"
  fi
fi </dev/null
[ ! -e {PROGRAMS_DIR}/pyvenv.cfg ] || say has_environment yes
say replacement "$($sudo cat {REPLACEMENT_FILE} 2>/dev/null)"
say recovery "$($sudo cat {RECOVERY_FILE} 2>/dev/null)"
where=/opt
[ -d "$where" ] || where=/
say free_kb "$(df -Pk "$where" | awk 'END {{ print $4 }}')"
[ ! -d /run/systemd/system ] || say systemd yes
for role in coordinator agent; do
  [ -e "/etc/cloudless/$role.env" ] || continue
  kind=$role  # settings outlive the service
  [ -e "/etc/systemd/system/cloudless-$role.service" ] || kind=former-$role
  say "$kind" "$($sudo sed -En 's/^ *(export +)?CLOUDLESS_NODE_ID *= *//p' "/etc/cloudless/$role.env" | tail -n 1)"
done
""".strip()


@dataclass(frozen=True, slots=True, kw_only=True)
class Python:
    """A Python interpreter on the remote host. `libc` is the name of its C library, such as "glibc"."""

    version: tuple[int, int]
    libc: str
    path: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Host:
    """The result of inspecting a remote host.

    - `name` is the node ID derived from the host name, or "" if the host has no unique name.
    - `instance` is equal for two SSH targets that lead to the same running system.
    - `build` is the build that `node add` installed, or "" if cloudless must be installed again.
    - `is_broken` means that cloudless is installed but does not start.
    - `has_outdated_python` means that cloudless uses an older Python than the host's default. Such a Python is usually
      left over from a distribution upgrade, and the next cleanup of unused packages removes it.
    - `installed` maps each role to the node ID of the installed service, and `former` does the same for services that
      were uninstalled.
    - `replacement` is the content of `REPLACEMENT_FILE`, split into words.
    - `recovery` is the content of `RECOVERY_FILE`.
    """

    name: str
    machine: str
    python: Python
    needs_sudo: bool
    build: str
    is_broken: bool
    has_outdated_python: bool
    installed: Mapping[str, str]
    former: Mapping[str, str]
    replacement: tuple[str, ...]
    recovery: str = ""
    instance: str = ""


def parse_host(text: str, now_s: float) -> Host:
    """Parse the system information that the inspection script collected on a remote host. Raises BadSettings with all
    reasons why the host is unsuitable.
    """
    lines = [line.removeprefix(_MARK).partition("=") for line in text.splitlines() if line.startswith(_MARK)]
    values = {name: value for name, _, value in lines}
    pythons = [_read_python(value) for name, _, value in lines if name == "python"]
    suitable = next((python for python in pythons if python.version >= OLDEST_PYTHON), None)
    if (problems := _check_requirements(values, pythons, now_s)) or suitable is None:
        raise BadSettings(problems)
    environment = _read_version(values["environment"]) if "environment" in values else suitable.version
    has_outdated_python = suitable.path.endswith("/python3") and environment < suitable.version
    return Host(
        name=derive_node_id(values.get("name", "")),
        machine=values.get("machine", ""),
        python=suitable,
        needs_sudo=values.get("root") == "sudo",
        build="" if has_outdated_python else values.get("build", ""),
        is_broken="has_environment" in values and "runs" not in values,
        has_outdated_python=has_outdated_python,
        installed=_read_ids(values, ""),
        former=_read_ids(values, "former-"),
        replacement=tuple(values.get("replacement", "").split()),
        recovery=values.get("recovery", ""),
        instance=values.get("instance", ""),
    )


def _read_ids(values: Mapping[str, str], kind: str) -> dict[str, str]:
    """Return the node ID of each role, without the quotes and the comment that the settings file may have."""
    return {role: id for role in ROLES if (id := values.get(f"{kind}{role}", "").partition("#")[0].strip("\"' \t"))}


def derive_node_id(host_name: str) -> str:
    """Derive a node ID from a host name in the same way as `agent install`. Returns "" for a generic name."""
    name = re.sub(r"[^a-z0-9.-]+", "-", host_name.lower()).strip("-.")[:63].rstrip("-.")
    return "" if name.startswith("localhost") else name


def _read_python(text: str) -> Python:
    version, libc, path = text.split(" ", 2)
    return Python(version=_read_version(version), libc=libc, path=path)


def _read_version(text: str) -> tuple[int, int]:
    major, minor = text.split(".")
    return int(major), int(minor)


def _describe_missing_python(pythons: Sequence[Python]) -> str:
    minimum = ".".join(map(str, OLDEST_PYTHON))
    if not pythons:
        return f"the host does not have Python {minimum} or newer; install the python3 package"
    newest = max(pythons, key=lambda python: python.version)
    return (
        f"the host has Python {'.'.join(map(str, newest.version))} ({newest.path}), but cloudless requires Python "
        f"{minimum} or newer; use Ubuntu 24.04 or Debian 12 or newer. On RHEL 9 or Amazon Linux 2023, run "
        "`dnf install python3.12`"
    )


def _check_requirements(values: Mapping[str, str], pythons: Sequence[Python], now_s: float) -> list[FieldViolation]:
    if values.get("system") != "Linux":
        return [
            FieldViolation(
                "",
                f"the host's operating system is {values.get('system') or 'unknown'}, but cloudless requires Linux",
            )
        ]
    problems = []
    if "root" not in values:
        problems.append(
            FieldViolation(
                "", "root access is required; connect as root@HOST, or allow the user to run sudo without a password"
            )
        )
    if all(python.version < OLDEST_PYTHON for python in pythons):
        problems.append(FieldViolation("", _describe_missing_python(pythons)))
    if "systemd" not in values:
        problems.append(
            FieldViolation(
                "", "the host does not run systemd; install cloudless manually (see docs/guides/administration.md)"
            )
        )
    free_kb = values.get("free_kb", "")
    if free_kb.isdecimal() and int(free_kb) < FREE_MB_MIN * 1024:
        problems.append(
            FieldViolation(
                "/opt",
                f"the file system has only {int(free_kb) // 1024} MB of free space, but {FREE_MB_MIN} MB is required",
            )
        )
    time_s = values.get("time", "")
    if time_s.isdecimal() and abs(int(time_s) - now_s) > CLOCK_OFFSET_MAX_S:
        offset_s = round(int(time_s) - now_s)
        direction = "ahead of" if offset_s > 0 else "behind"
        problems.append(
            FieldViolation(
                "",
                f"the host's clock is out of sync ({abs(offset_s)} s {direction} the local clock); synchronize both "
                "clocks with a time server",
            )
        )
    return problems
