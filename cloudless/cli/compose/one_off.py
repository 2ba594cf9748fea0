"""`compose run`: a workload of one task with a service's settings, which is removed whatever happens.

Nobody can attach to a task's first process. So a command that is to get input runs beside one that only waits, as with
`exec`; for that the image's entrypoint has to be known, and the image has to have `sleep`.
"""

from __future__ import annotations

import os
import secrets
import stat
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

import click

from cloudless.cli.client.methods import GET_ROLLOUT, GET_TASK
from cloudless.cli.client.sync_client import Client
from cloudless.cli.compose import docker
from cloudless.cli.compose.applying import apply_manifests
from cloudless.cli.compose.converted import Manifest, copy_manifest, tell_differences
from cloudless.cli.compose.deployed import list_tasks
from cloudless.cli.compose.deployment import Deployment
from cloudless.cli.compose.interruptions import ending_in_order, undisturbed
from cloudless.cli.compose.offer import find_move, refuse_undecided
from cloudless.cli.compose.orders import delete_workload
from cloudless.cli.compose.safeguards.review import review_deployment
from cloudless.cli.compose.sharing import (
    require_no_data_covered,
    require_no_orphan_beside,
    require_no_second_server,
    require_no_twin,
    require_none_in_docker,
)
from cloudless.cli.compose.supplies import read_values
from cloudless.cli.compose.up import UpOptions, apply_and_start, list_orphans
from cloudless.cli.operations.exec import run_command
from cloudless.cli.operations.logs import read_logs
from cloudless.cli.operations.rollouts import refuse_blocked
from cloudless.cli.operations.task_orders import ENDED
from cloudless.cli.operations.waiting import wait_for
from cloudless.core.compose.identity import list_images
from cloudless.core.compose.names import NAME_LENGTH_MAX
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.core.volumes.programs import find_started_servers
from cloudless.errors import CloudlessError, Permanent
from cloudless.rpc.v1.workload_pb2 import GetRolloutRequest, GetTaskRequest, ReadLogsRequest, Task

HOLD_S = 7 * 86_400
"""After so long the waiting process ends by itself, should this program have been killed."""
_SIGNALLED = 128
_OF_A_SERVICE = ("ports", "ingress", "aliases", "mode", "replicas", "rollout", "readinessProbe", "livenessProbe", "tty")


@dataclass(frozen=True, slots=True, kw_only=True)
class Call:
    """What is run, and what is changed for it. `entrypoint` None: the service's."""

    service: str
    command: Sequence[str] = ()
    entrypoint: Sequence[str] | None = None
    env: Mapping[str, str] = field(default_factory=dict)
    user: str = ""
    workdir: str = ""
    interactive: bool = True
    terminal: bool = True
    assume_yes: bool = False


def run_once(deployment: Deployment, call: Call, timeout_s: float) -> int:
    """Start what the service depends on, run the command, and return its exit code."""
    if _starts_server(deployment, call):
        require_no_second_server(deployment, call.service)
    elif not call.command and call.entrypoint is None:
        require_no_twin(deployment, call.service)
    _prepare(deployment, call.service, timeout_s, assume_yes=call.assume_yes)
    manifest = build_one_off(deployment.conversion.manifests[call.service], call)
    if not deployment.wish.with_awaited:
        manifest["spec"].pop("after", None)
    client = deployment.client
    _warn_about_volumes(deployment, call.service, manifest)
    if call.interactive and _has_input():
        command = _find_command(manifest["spec"])
        if command:
            with _running(deployment, call.service, _as_holder(manifest), timeout_s) as task:
                if task.state == "RUNNING":
                    terminal = call.terminal and sys.stdin.isatty() and sys.stdout.isatty()
                    return run_command(client, task.desired.id, command, stdin=True, terminal=terminal)
        unknown = "this machine lacks the image, so its entrypoint is not known; give one by --entrypoint"
        why = f"`sleep` did not run ({task.observed.message})" if command else unknown
        click.echo(f"note: the command gets no input: {why}", err=True)
    with _running(deployment, call.service, manifest, timeout_s) as task:
        return _follow(client, task, timeout_s)


def build_one_off(service: Manifest, call: Call) -> Manifest:
    """Return a service's manifest for one task that ends, and that nobody is sent to."""
    manifest = copy_manifest(service)
    spec = manifest["spec"] = {key: value for key, value in manifest["spec"].items() if key not in _OF_A_SERVICE}
    manifest["metadata"]["annotations"][ONE_OFF_ANNOTATION] = "true"
    spec["restartPolicy"] = {"policy": "NEVER"}
    if str(spec.get("hostname")).lower() in (service["metadata"]["name"], *(service["spec"].get("aliases") or ())):
        spec.pop("hostname", None)  # the name is to lead to the service
    spec.get("placement", {}).pop("antiAffinity", None)
    for volume in spec.get("volumes", ()):
        if "claim" not in volume and volume.pop("persistent", False):  # an anonymous one would stay for ever
            volume.pop("noCopy", None)
    if call.entrypoint is not None:
        spec["command"], spec["args"] = list(call.entrypoint) or [""], []
    if call.command:
        spec["args"] = list(call.command)
    if spec.get("command") == [""] and spec.get("args"):
        spec["command"] = spec.pop("args")
    spec["env"] = {**spec.get("env", {}), **call.env}
    if call.workdir:
        spec["workingDir"] = call.workdir
    if call.user:
        context = spec.setdefault("securityContext", {})
        context.pop("runAsGroup", None)
        for key, name in zip(("runAsUser", "runAsGroup"), call.user.split(":", 1), strict=False):
            context[key] = int(name) if name.isdecimal() else name
    return manifest


def name_anew(manifest: Manifest, purpose: str) -> Manifest:
    """Return the manifest under a name that no other has."""
    ending = f"-{purpose}-{secrets.token_hex(3)}"
    name = manifest["metadata"]["name"][: NAME_LENGTH_MAX - len(ending)] + ending
    return {**manifest, "metadata": {**manifest["metadata"], "name": name}}


@contextmanager
def removed_afterwards(client: Client, manifest: Manifest) -> Iterator[None]:
    namespace, name = manifest["metadata"]["namespace"], manifest["metadata"]["name"]
    with ending_in_order():
        try:
            yield
        finally:
            with undisturbed():
                try:
                    delete_workload(client, namespace, name)
                except CloudlessError as error:
                    cure = f"`cloudless workload delete {namespace}/{name}`"
                    click.echo(f"warning: {name} may be left ({error.message}): {cure}", err=True)


def _starts_server(deployment: Deployment, call: Call) -> bool:
    """Return whether the command starts a database server. The agent cannot detect one that is started by `exec`."""
    words = (*(call.entrypoint or ()), *call.command)
    if not words or not {"--version", "-V", "--help"}.isdisjoint(words):
        return False
    if call.entrypoint is None and words[0].startswith("-"):  # database images pass options to their server
        words = (list_images(deployment.project).get(call.service, ""), *words)
    return bool(find_started_servers(words))


def _warn_about_volumes(deployment: Deployment, service: str, manifest: Manifest) -> None:
    """Print the cluster's warnings about the task's volumes. Any script may start a second database server."""
    if any("claim" in mount for mount in manifest["spec"].get("volumes", ())):
        manifests = {service: name_anew(manifest, "run")}
        for result in apply_manifests(deployment.client, deployment.conversion, manifests, dry_run=True):
            for warning in result.warnings:
                if warning.startswith("spec.volumes"):
                    click.echo(f"warning: {service}: {warning}", err=True)


def _prepare(deployment: Deployment, service: str, timeout_s: float, *, assume_yes: bool) -> None:
    tell_differences(replace(deployment.conversion, warnings=deployment.project.warnings))
    values = read_values(deployment.conversion.needs)
    if (move := find_move(deployment)) is not None:
        raise refuse_undecided(move)
    awaited = [one for one in deployment.conversion.manifests if one != service]
    require_no_orphan_beside(deployment, list_orphans(deployment), awaited)
    require_no_data_covered(deployment)
    require_none_in_docker(deployment)
    dry_run = deployment.check(without=service)
    values = review_deployment(deployment, values, dry_run, assume_yes=assume_yes)
    deployment.supply(values)
    deployment.save_record()
    if awaited:
        apply_and_start(deployment, awaited, values, UpOptions(timeout_s=timeout_s), dry_run)


@contextmanager
def _running(deployment: Deployment, service: str, manifest: Manifest, timeout_s: float) -> Iterator[Task]:
    """Give the task once it runs or has ended."""
    client, namespace, manifest = deployment.client, deployment.namespace, name_anew(manifest, "run")
    name = manifest["metadata"]["name"]

    def look() -> tuple[bool, Task, str]:
        task = next(iter(list_tasks(client, namespace, name)), Task())
        if task.state in ("RUNNING", *ENDED):
            return True, task, ""
        answer = client.call(GET_ROLLOUT, GetRolloutRequest(namespace=namespace, name=name))
        refuse_blocked(answer)
        return False, task, "; ".join(answer.hindrances) or f"{name} starts"

    with removed_afterwards(client, manifest):
        apply_manifests(client, deployment.conversion, {service: manifest})
        yield wait_for(look, timeout_s, f"started: {name}")


def _follow(client: Client, task: Task, timeout_s: float) -> int:
    """Pass a task's output on as it is, and return its exit code. Raises Permanent if it has none."""
    task_id = task.desired.id
    request = ReadLogsRequest(task_id=task_id, follow=True, tail_lines=-1)
    for part in filter(None, read_logs(client, request) if task.observed.started_at_ms else ()):
        stream = sys.stdout.buffer if part.stream == "stdout" else sys.stderr.buffer
        stream.write(part.data + (b"\n" if part.stream == "error" else b""))
        stream.flush()

    def look() -> tuple[bool, Task, str]:
        found = client.call(GET_TASK, GetTaskRequest(task_id=task_id)).task
        return found.state in ENDED, found, f"{task_id} is UNKNOWN" if found.state == "UNKNOWN" else ""

    ended = wait_for(look, timeout_s, f"ended: {task_id}")
    seen = ended.observed
    if seen.signal:
        return _SIGNALLED + seen.signal
    if ended.state != "COMPLETED" and seen.exit_code <= 0:
        raise Permanent(f"{task_id} did not run to its end on {ended.desired.node_id}: {seen.message}")
    return seen.exit_code


def _has_input() -> bool:
    try:
        handle = sys.stdin.fileno()
        mode = os.fstat(handle).st_mode
    except (OSError, ValueError):
        return False
    return os.isatty(handle) or stat.S_ISFIFO(mode) or stat.S_ISREG(mode)


def _find_command(spec: Manifest) -> list[str]:
    """Return all that the container would run; nothing if only the image knows, and this machine does not have it."""
    if spec.get("command", [""]) != [""]:
        return [*spec["command"], *spec.get("args", ())]
    image = docker.find_image(spec["image"])
    if image is None or "command" in spec:
        return []
    return [*(image["Config"].get("Entrypoint") or ()), *(spec.get("args") or image["Config"].get("Cmd") or ())]


def _as_holder(manifest: Manifest) -> Manifest:
    spec = {**manifest["spec"], "command": ["sleep", str(HOLD_S)], "args": [], "init": True, "stopSignal": "SIGTERM"}
    return {**manifest, "spec": spec}
