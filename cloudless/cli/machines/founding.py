"""Start a new cluster on another host, and sign in to it from here."""

from __future__ import annotations

import json
import re
import socket
from collections.abc import Iterable, Mapping
from typing import Any

from cloudless.cli.identity.contexts import Context, ContextFile
from cloudless.cli.identity.login import sign_in
from cloudless.cli.machines.machine import Machine
from cloudless.cli.machines.ssh import Answer
from cloudless.cli.machines.survey import name_node
from cloudless.cli.options.values import Options
from cloudless.errors import StartupError

USUAL_CONTEXT = "default"
_TOKEN = re.compile(r"cl1\.\S+")


def sign_in_at(machine: Machine, person: str, options: Options) -> None:
    """Become an admin of the cluster whose coordinator runs there, and have `options` mean that cluster.

    Root there is one already, and so may this person be, by an earlier try. Raises StartupError if nobody can be let
    in, and what signing in does.
    """
    there = _find_context(machine)
    file = ContextFile()
    known = file.load().contexts.values()
    held = next((context for context in known if context.cluster_id == there["clusterId"]), None)
    if held is not None:
        file.save(file.load().use(held.name))
    made = held or _enrol(machine, person, there, file)
    options.context, options.context_taken = made.name, False
    options.take_context()
    machine.say(f"you are signed in as {made.person} (context {made.name})")


def _find_context(machine: Machine) -> Mapping[str, Any]:
    """Return root's context there. Raises StartupError if there is none."""
    listed = machine.run(["context", "list", "-o", "json"])
    contexts = [] if listed.code else json.loads(listed.out or "[]")
    found = next((context for context in contexts if context["current"]), None)
    if found is None:
        raise _refuse(listed, "root is not signed in")
    return dict(found)


def _enrol(machine: Machine, person: str, there: Mapping[str, Any], file: ContextFile) -> Context:
    people = machine.run(["identity", "list", "--kind", "person", "-o", "name"]).out.split()
    person = choose_person(person, socket.gethostname(), people)
    token = machine.run(["token", "create", "--role", "admin", "--ttl", "5m", "--name", person])
    found = _TOKEN.search(token.out)
    if token.code or not found:
        raise _refuse(token, "it gave no token")
    context = Context(
        name=_choose_name(file, machine.id, there["clusterId"]),
        coordinators=tuple(there["coordinators"]),
        join_addresses=tuple(there["joinAddresses"]),
    )
    return sign_in(file, context, found[0], person)


def _refuse(answer: Answer, why: str) -> StartupError:
    said = answer.err.strip().splitlines() if answer.code else []
    return StartupError(f"nobody can be signed in there: {said[-1] if said else why}")


def choose_person(user: str, host: str, people: Iterable[str]) -> str:
    """Return a name that is not that of whoever was signed in on the first host: `root` is on every one."""
    if user not in {shown.rpartition("/")[2] for shown in people}:
        return user
    return f"{user}-{name_node(host) or 'remote'}"[:63].rstrip("-.")


def _choose_name(file: ContextFile, id: str, cluster_id: str) -> str:
    """Return the name of the context of this cluster, or one that no other cluster has."""
    known = {name: context.cluster_id for name, context in file.load().contexts.items()}
    return next(name for name in (USUAL_CONTEXT, id, cluster_id) if known.get(name, cluster_id) == cluster_id)
