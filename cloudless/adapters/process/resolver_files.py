"""Write DNS configuration files for each process task. The task can then use a different name server than its host.

The shim mounts these files over the host's files (see `shim_file_mounts`).
"""

from __future__ import annotations

import functools
import os
import subprocess
import sys
from pathlib import Path

from cloudless.core.model import Dns
from cloudless.core.network.internal_dns.resolver import format_resolv_conf, put_dns_first

RESOLV_CONF = Path("/etc/resolv.conf")
NSSWITCH_CONF = Path("/etc/nsswitch.conf")
NSCD = Path("/var/run/nscd")
MOUNT_TEST_TIMEOUT_S = 30.0


def write_resolver_files(resolver: Dns | None, directory: Path) -> dict[str, str]:
    """Write the DNS configuration files for a task attempt. Return a mapping from each mount target to the file in the
    attempt's directory. Raises OSError.
    """
    if resolver is None:
        return {}
    contents = {RESOLV_CONF: format_resolv_conf(resolver)}
    nsswitch = read_host_file(NSSWITCH_CONF)
    if (changed := put_dns_first(nsswitch)) != nsswitch:
        contents[NSSWITCH_CONF] = changed
    for path, text in contents.items():
        (directory / path.name).write_text(text, encoding="utf-8")
        (directory / path.name).chmod(0o644)
    targets = list(contents)
    if NSCD.is_dir():  # otherwise glibc would delegate lookups to nscd, which uses the host's files
        (directory / NSCD.name).mkdir()
        targets.append(NSCD)
    return {str(path): str(directory / path.name) for path in targets}


def read_host_file(path: Path) -> str:
    """Return the content of a host file, or "" if it is unreadable. Resolvers also treat such a file as empty."""
    try:
        return path.read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""


def find_resolver_problem() -> str:
    """Check whether the agent can give each process task its own resolv.conf. Return the reason if it cannot, or "" if
    it can. This call blocks.
    """
    if not os.path.lexists(RESOLV_CONF):
        return (
            f"cannot mount the task's DNS configuration because {RESOLV_CONF} does not exist on the node "
            "(create the file)"
        )
    try:
        _try_mounting()
    except (OSError, subprocess.SubprocessError):
        return "the agent needs CAP_SYS_ADMIN to mount a resolv.conf file for tasks that use the process executor"
    return ""


@functools.cache
def _try_mounting() -> None:
    """Test in a subprocess whether the agent can mount over resolv.conf. A security module may forbid the mount even if
    the agent has the required capabilities.

    Only success is cached.
    """
    code = Path(__file__).with_name("shim_file_mounts.py").read_text(encoding="utf-8")
    trial = f"{code}\nassert not Covers({{'{RESOLV_CONF}': '/dev/null'}}).lacking"
    subprocess.run(
        [sys.executable, "-I", "-S"],
        input=trial.encode(),
        capture_output=True,
        timeout=MOUNT_TEST_TIMEOUT_S,
        check=True,
    )
