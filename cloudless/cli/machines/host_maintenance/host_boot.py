"""Reboot a remote host, and keep a record on it from which an interrupted `node reboot` continues."""

from __future__ import annotations

import json
import shlex
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from cloudless.adapters.host.shutdown_detection import PLANNED_REBOOT_FILE
from cloudless.cli.machines.remote_host import Machine
from cloudless.client.operations.host_maintenance.health import Baseline
from cloudless.client.operations.polling import wait_for
from cloudless.client.transport import cancellation
from cloudless.errors import Unavailable

RECORD_FILE = "/etc/cloudless/.reboot"
RECORD_LIFETIME_MINUTES = 360
"""An older record is ignored, so that an abandoned run does not make a later run skip the host."""
RECONNECT_INTERVAL_S = 7.0
"""`ufw limit` blocks a client that opens six SSH connections within 30 seconds."""
# A host in a container shares the kernel's boot ID, so the start time of its init process is included.
_PRINT_BOOT = """echo "$(cat /proc/sys/kernel/random/boot_id)/$(sed 's/.*) //' /proc/1/stat | cut -d ' ' -f 20)\""""


@dataclass(frozen=True, slots=True, kw_only=True)
class RebootRecord:
    """The host's boot, the incarnation of its agent and the cluster's defects before the reboot."""

    boot: str
    incarnation: int
    baseline: Baseline
    selection: list[str]
    """The sorted names of all hosts of the run. Only a run with the same hosts skips this one."""


def read_boot(machine: Machine) -> str:
    """Return a value that changes with every boot."""
    return machine.run_script(_PRINT_BOOT, "read the boot ID").strip().rpartition("\n")[2]


def find_record(machine: Machine, *, expires: bool = True) -> RebootRecord | None:
    age_filter = f"-mmin -{RECORD_LIFETIME_MINUTES}" if expires else ""
    script = f"[ ! -e {RECORD_FILE} ] || find {RECORD_FILE} {age_filter} -exec cat {{}} +"
    text = machine.run_script(script, f"read {RECORD_FILE}")
    try:
        return RebootRecord(**json.loads(text.strip().rpartition("\n")[2]))
    except (ValueError, TypeError):
        return None


def save_record(machine: Machine, record: RebootRecord) -> None:
    content, path = shlex.quote(json.dumps(asdict(record))), RECORD_FILE
    machine.run_script(f"echo {content} >{path}.new; sync {path}.new; mv {path}.new {path}", f"write {path}")


def delete_record(machine: Machine) -> None:
    machine.run_script(f"rm -f {RECORD_FILE}", f"delete {RECORD_FILE}")


def is_shutting_down(machine: Machine) -> bool:
    return "stopping" in machine.run_script("systemctl is-system-running || true", "query systemd").split()


def request_reboot(machine: Machine, marker_files: Sequence[Path] = ()) -> None:
    """Start an orderly reboot. Raises Unavailable if systemd refuses, for example because of an inhibitor.

    The marker files are created only if the reboot starts, even if this process is killed.
    """
    files = shlex.join(map(str, (PLANNED_REBOOT_FILE, *marker_files)))
    script = f"touch {files} && systemctl reboot || {{ rm -f {files}; exit 1; }}"
    # The shutdown terminates the SSH session, which must not be mistaken for a refusal.
    result = machine.ssh.run(machine.as_root(["sh", "-c", f"trap '' HUP TERM; {script}"]))
    if result.code == 1:
        raise Unavailable(f"cannot reboot host {machine.id}: {result.err.strip()}")


def wait_for_boot(machine: Machine, previous_boot: str, timeout_s: float) -> None:
    def poll() -> tuple[bool, None, str]:
        machine.ssh.close()  # A shared connection to the previous boot would hang until its keepalive fails.
        cancellation.sleep(RECONNECT_INTERVAL_S)
        try:
            machine.ssh.open()
        except Unavailable as error:
            return False, None, f"host {machine.id} is not back yet ({error.message})"
        return read_boot(machine) != previous_boot, None, f"host {machine.id} has not shut down yet"

    wait_for(poll, timeout_s, f"rebooted: host {machine.id}")
