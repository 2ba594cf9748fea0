"""Run `cli.install.service_switch` on a remote host, so that a switch completes even if the connection breaks."""

from __future__ import annotations

from collections.abc import Callable, Collection

from cloudless.adapters.caddy.update_request import UpdateMethod, UpdateOutcome
from cloudless.cli.machines.install_bundle import ACTIVE_DIR, PROGRAMS_DIR, STAGED_DIR, TAKE_LOCK, Bundle
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.remote_install import upload_bundle
from cloudless.errors import StartupError, Unavailable

LOG_FILE = f"{PROGRAMS_DIR}/upgrade.log"
_MODULE = "cloudless.cli.install.service_switch"
_SSH_FAILED = 255

SWITCH_SCRIPT = f"""
trap '' HUP
{TAKE_LOCK}
if grep -qs "^$1" {STAGED_DIR}/build; then new=$(readlink {STAGED_DIR})
elif grep -qs "^$1" {PROGRAMS_DIR}/build; then new={ACTIVE_DIR}
else echo "error: another command has replaced the uploaded build"; exit 1
fi
scope="systemd-run --scope --quiet --collect"  # A scope survives the end of the login session.
# The speed check needs some of the service's priority. The full weight would starve tasks and older services.
[ "$3" = inf ] || scope="$scope --property CPUWeight=300"
$scope true >/dev/null 2>&1 || scope=
$scope "$new/bin/python" -I -m {_MODULE} "$5" "$2" "$3" "$4" </dev/null >{LOG_FILE} 2>&1
code=$?
cat {LOG_FILE}
exit $code
"""


def list_current_roles(machine: Machine, bundle: Bundle) -> Collection[str]:
    """Wait for any installation or switch on the host, and return the roles that already run the bundle's build."""
    query = f"grep -qs '^{bundle.build}' {PROGRAMS_DIR}/build && {ACTIVE_DIR}/bin/python -I -m {_MODULE} current"
    roles = machine.run_script(f"{TAKE_LOCK}; {query} || true", "read the installed version").splitlines()
    return () if machine.host and machine.host.has_outdated_python else roles


def stage_bundle(machine: Machine, bundle: Bundle) -> None:
    """Install a build without activating it, unless an interrupted run has already done so."""
    check = f"grep -qs '^{bundle.build}' {STAGED_DIR}/build && {STAGED_DIR}/bin/cloudless --version"
    if (machine.host and machine.host.has_outdated_python) or machine.ssh.run(check).code:
        upload_bundle(machine, bundle, activate=False)


def switch_service(machine: Machine, bundle: Bundle, role: str, fence_s: float, *, rollback: bool) -> None:
    """Restart a service with the uploaded build, and wait until it has rejoined the cluster."""
    option = "--rollback" if rollback else "--no-rollback"
    _run_detached(machine, role, [bundle.build, role, str(fence_s), option, "switch"], machine.report)


def list_outdated_roles(machine: Machine) -> Collection[str]:
    """Return the roles whose etcd or Caddy can be updated. The host must have this build."""
    query = f"{TAKE_LOCK}; {ACTIVE_DIR}/bin/python -I -m {_MODULE} outdated"
    return machine.run_script(query, "read the versions of etcd and Caddy").splitlines()


def update_program(machine: Machine, bundle: Bundle, role: str, fence_s: float, method: UpdateMethod) -> UpdateOutcome:
    """Update the etcd of a coordinator or the Caddy of an agent."""
    outcome = UpdateOutcome.FAILED

    def read_line(line: str) -> None:
        nonlocal outcome
        try:
            outcome = UpdateOutcome(line.strip())
        except ValueError:
            machine.report(line)

    _run_detached(machine, role, [bundle.build, role, str(fence_s), method, "update"], read_line)
    return outcome


def _run_detached(machine: Machine, role: str, arguments: list[str], report: Callable[[str], None]) -> None:
    code = machine.ssh.follow(machine.as_root(["sh", "-c", SWITCH_SCRIPT, "sh", *arguments]), b"", report)
    if code == _SSH_FAILED:
        raise Unavailable(
            f"the connection to {machine.ssh.target} broke during the upgrade of its {role}",
            hint="the host completes a restart that has started; run this command again to continue",
        )
    if code:
        raise StartupError(
            f"the upgrade stopped at the {role} on {machine.ssh.target}; see its output above",
            hint="fix the problem and run this command again; it skips the services that are already upgraded",
        )
