"""The files by which a process asks another name server than its host does. Its shim mounts them (`shim_covers`)."""

from __future__ import annotations

import functools
import os
import subprocess
import sys
from pathlib import Path

from cloudless.core.model import Dns
from cloudless.core.network.names.resolver import format_resolv_conf, put_dns_first

RESOLV_CONF = Path("/etc/resolv.conf")
NSSWITCH_CONF = Path("/etc/nsswitch.conf")
NSCD = Path("/var/run/nscd")
TRIAL_S = 30.0


def write_resolver_files(resolver: Dns | None, directory: Path) -> dict[str, str]:
    """Write them into an attempt's directory, and return them by the path that each is to cover. Raises OSError."""
    if resolver is None:
        return {}
    texts = {RESOLV_CONF: format_resolv_conf(resolver)}
    nsswitch = read_host_file(NSSWITCH_CONF)
    if (changed := put_dns_first(nsswitch)) != nsswitch:
        texts[NSSWITCH_CONF] = changed
    for path, text in texts.items():
        (directory / path.name).write_text(text, encoding="utf-8")
        (directory / path.name).chmod(0o644)
    covered = list(texts)
    if NSCD.is_dir():  # glibc would leave its lookups to that daemon, which goes by the host's files
        (directory / NSCD.name).mkdir()
        covered.append(NSCD)
    return {str(path): str(directory / path.name) for path in covered}


def read_host_file(path: Path) -> str:
    """Return a file's text, "" if it cannot be read: resolvers take it so, too."""
    try:
        return path.read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""


def find_resolver_fault() -> str:
    """Return why processes can have no resolver of their own here, "" if they can. Blocks."""
    if not os.path.lexists(RESOLV_CONF):
        return f"there is no {RESOLV_CONF} to mount a task's own on (create it)"
    try:
        _try_mounting()
    except (OSError, subprocess.SubprocessError):
        return "the agent may not mount a resolv.conf for processes (give it CAP_SYS_ADMIN)"
    return ""


@functools.cache
def _try_mounting() -> None:
    """Do as a shim would, since a security module may forbid what capabilities allow. Only success is cached."""
    code = Path(__file__).with_name("shim_covers.py").read_text(encoding="utf-8")
    trial = f"{code}\nassert not Covers({{'{RESOLV_CONF}': '/dev/null'}}).lacking"
    subprocess.run([sys.executable, "-I", "-S"], input=trial.encode(), capture_output=True, timeout=TRIAL_S, check=True)
