"""Sign in as an admin through SSH access to a coordinator's host.

The host runs only commands that every release has, because an admin must sign in before an upgrade. Its temporary
sign-in has the admin's own name, so the sign-in of this machine replaces it.
"""

from __future__ import annotations

import re
import shlex
import shutil
import socket
from dataclasses import replace

from cloudless.cli.install.readiness import to_local_address
from cloudless.cli.install.service_paths import COORDINATOR
from cloudless.cli.machines.admin_login import choose_user_name
from cloudless.cli.machines.cluster_hosts import read_cluster_id, read_directories, read_setting
from cloudless.cli.machines.install_bundle import PROGRAM
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.ssh import Ssh, create_socket_dir, require_ssh
from cloudless.cli.machines.ssh_targets import list_known_targets
from cloudless.cli.options.ssh_access import SshAccess
from cloudless.client.identity.contexts import Context, ContextFile
from cloudless.client.identity.coordinator_cache import list_known_addresses
from cloudless.client.identity.login import get_local_user_name, sign_in
from cloudless.core.cluster.seeds.addresses import join_address, split_address
from cloudless.core.cluster.seeds.common_ports import COMMON_API_PORT, UNCOMMON_API_PORT
from cloudless.core.text.setting_parsers import ENROL_PORT
from cloudless.errors import CloudlessError, Conflict, Unavailable


def sign_in_over_ssh(file: ContextFile, context: Context, person: str, access: SshAccess) -> Context:
    """Use the first coordinator that accepts the SSH login. A saved context keeps its cluster and user name."""
    require_ssh(shutil.which)
    person = person or context.person or _build_user_name()
    errors: dict[str, CloudlessError] = {}
    known = replace(context, coordinators=list_known_addresses(file, context))
    with create_socket_dir() as directory:
        for target in list_known_targets(known, access):
            machine = Machine(Ssh(target.target, target.options, directory))
            try:
                _connect(machine, context)
                token = _create_token(machine, person)
            except CloudlessError as error:
                errors[target.target] = error
            else:
                return sign_in(file, context, token, person)
            finally:
                machine.ssh.close()
    reasons = "; ".join(f"{target}: {error.message}" for target, error in errors.items())
    raise Unavailable(
        f"cannot sign in over SSH: {reasons}",
        hint="select the login with --ssh-user or --ssh-option, or the host with -c HOST. For another cluster, add "
        "--as with a new name",
    )


def _build_user_name() -> str:
    """Include this machine's name, because signing in as an existing user would sign that user out."""
    user = get_local_user_name()
    return choose_user_name(user, socket.gethostname(), [user])


def _connect(machine: Machine, context: Context) -> None:
    machine.ssh.open()
    if COORDINATOR not in machine.inspect(COORDINATOR, ()).installed:
        raise Conflict("the host runs no coordinator")
    if context.cluster_id not in ("", read_cluster_id(machine, COORDINATOR)):
        raise Conflict(f"the host does not belong to the cluster of context {context.name}")


def _create_token(machine: Machine, person: str) -> str:
    login = [PROGRAM, "login", "--name", person, "--coordinator-identity", read_directories(machine, COORDINATOR)[1]]
    api_address = _read_local_address(machine, "BIND_ADDR", COMMON_API_PORT)
    # A joining coordinator can move to the uncommon ports without a change to its settings.
    moved_address = join_address(split_address(api_address)[0], UNCOMMON_API_PORT)
    login += ["-c", f"{api_address},{moved_address}"]
    login += ["--join-address", _read_local_address(machine, "ENROL_ADDR", ENROL_PORT)]
    script = (
        "CLOUDLESS_CONFIG=$(mktemp -d)",
        "export CLOUDLESS_CONFIG",
        """trap 'rm -rf "$CLOUDLESS_CONFIG"' EXIT""",
        "unset CLOUDLESS_CONTEXT",
        shlex.join(login),
        shlex.join([PROGRAM, "token", "create", "--role", "admin", "--ttl", "5m", "--name", person]),
    )
    output = machine.run_script("\n".join(script), "create a sign-in token")
    if not (token := re.search(r"^cl1\.\S+", output, re.MULTILINE)):
        raise Unavailable("the host did not return a sign-in token")
    return token[0]


def _read_local_address(machine: Machine, setting: str, default_port: int) -> str:
    return to_local_address(read_setting(machine, COORDINATOR, setting) or f"127.0.0.1:{default_port}")
