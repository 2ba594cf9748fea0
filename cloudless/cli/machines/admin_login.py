"""Sign in to a new cluster after bootstrapping it on a remote host."""

from __future__ import annotations

import json
import re
import socket
from collections.abc import Iterable, Mapping
from typing import Any

from cloudless.cli.machines.host_inspection import derive_node_id
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.ssh import CommandResult
from cloudless.cli.options.client_options import Options
from cloudless.client.identity.contexts import Context, ContextFile
from cloudless.client.identity.login import sign_in
from cloudless.core.cluster.seeds.addresses import join_address, split_address
from cloudless.errors import StartupError

DEFAULT_CONTEXT = "default"
_TOKEN = re.compile(r"cl1\.\S+")


def sign_in_to_new_cluster(machine: Machine, person: str, options: Options, address: str = "") -> None:
    """Sign in to the new cluster as an administrator. Also update `options` to select that cluster.

    Root on the remote host is already an administrator. The local user may also be one from an earlier attempt. Raises
    StartupError if no token can be obtained, and propagates any error from signing in.
    """
    remote_context = _find_context(machine, address)
    file = ContextFile()
    contexts = file.load().contexts.values()
    existing = next((context for context in contexts if context.cluster_id == remote_context["clusterId"]), None)
    context = existing or _enroll(machine, person, remote_context, file)
    file.save(file.load().use(context.name))
    _apply(machine, context, options)


def sign_in_to_restored_cluster(
    machine: Machine, person: str, options: Options, context_name: str, *, select: bool = True, address: str = ""
) -> None:
    """Sign in to a restored cluster with a context and a user name of its own.

    An existing context with the same cluster ID is left unchanged, because it may lead to the original cluster.
    Without `select`, only this command uses the new context.
    """
    file = ContextFile()
    existing = file.load().contexts.get(context_name)
    person = f"{person[:40]}-{context_name}"
    options.ci_credential = None  # It would take precedence, and contains the addresses of the original cluster.
    context = existing or _enroll(machine, person, _find_context(machine, address), file, context_name)
    if select:
        file.save(file.load().use(context.name))
    _apply(machine, context, options)
    machine.report("this admin has a new name, because the restored cluster keeps its users and their credentials")


def _apply(machine: Machine, selected: Context, options: Options) -> None:
    options.context, options.context_applied = selected.name, False
    options.apply_context()
    machine.report(f"you are signed in as {selected.person} (context {selected.name})")


def _find_context(machine: Machine, address: str) -> Mapping[str, Any]:
    """Return the CLI context that the root user has selected on the remote host. Raises StartupError if there is no
    such context. `address` replaces the API address of a host that is behind NAT or in a private network.
    """
    listed = machine.run(["context", "list", "-o", "json"])
    contexts = [] if listed.code else json.loads(listed.out or "[]")
    current = next((context for context in contexts if context["current"]), None)
    if current is None:
        raise _sign_in_error(listed, "root is not signed in")
    if not address:
        return dict(current)
    enrollment = [join_address(split_address(address)[0], split_address(text)[1]) for text in current["joinAddresses"]]
    return {**current, "coordinators": [address], "joinAddresses": enrollment}


def _enroll(
    machine: Machine, person: str, remote_context: Mapping[str, Any], file: ContextFile, context_name: str = ""
) -> Context:
    users = machine.run(["identity", "list", "--kind", "person", "-o", "name"]).out.split()
    person = choose_user_name(person, socket.gethostname(), [*users, "root"])
    token = machine.run(["token", "create", "--role", "admin", "--ttl", "5m", "--name", person])
    match = _TOKEN.search(token.out)
    if token.code or not match:
        raise _sign_in_error(token, "the remote host did not return a sign-in token")
    context = Context(
        name=context_name or _choose_context_name(file, machine.id, remote_context["clusterId"]),
        coordinators=tuple(remote_context["coordinators"]),
        join_addresses=tuple(remote_context["joinAddresses"]),
    )
    return sign_in(file, context, match[0], person, select=False)


def _sign_in_error(result: CommandResult, reason: str) -> StartupError:
    error_lines = result.err.strip().splitlines() if result.code else []
    return StartupError(
        f"cannot sign in to the cluster on the remote host: {error_lines[-1] if error_lines else reason}"
    )


def choose_user_name(user: str, host: str, users: Iterable[str]) -> str:
    """Choose a user name for the first administrator of a new cluster.

    The name must not conflict with the users who are already signed in on the cluster's first host.

    Conflicts are likely because `root` exists on every host.
    """
    if user not in {entry.rpartition("/")[2] for entry in users}:
        return user
    return f"{user}-{derive_node_id(host) or 'remote'}"[:63].rstrip("-.")


def _choose_context_name(file: ContextFile, id: str, cluster_id: str) -> str:
    """Choose the CLI context name for a cluster. Reuse the cluster's existing context, or else pick an unused name."""
    clusters_by_context = {name: context.cluster_id for name, context in file.load().contexts.items()}
    return next(
        name for name in (DEFAULT_CONTEXT, id, cluster_id) if clusters_by_context.get(name, cluster_id) == cluster_id
    )
