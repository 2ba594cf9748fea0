"""Implement `compose run`, which runs a one-off task with the settings of a service.

The task's workload is always removed afterwards.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial

from cloudless.client.compose import docker_cli
from cloudless.client.compose.conversion_notes import report_conversion_notes, warn_about_services
from cloudless.client.compose.deployed_project import list_tasks
from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.deployment.validation import validate_deployment
from cloudless.client.compose.identity.deployment_record import save_record
from cloudless.client.compose.manifest_apply import apply_manifests
from cloudless.client.compose.migration.takeover.choice import require_decided_takeover
from cloudless.client.compose.migration.takeover.hostnames import restore_hostnames
from cloudless.client.compose.placement.bound_directories import create_bound_directories
from cloudless.client.compose.placement.large_copies import confirm_large_copy
from cloudless.client.compose.project_apply import (
    NOTHING_DEPLOYED,
    Submission,
    apply_submission,
    report_interruption,
    wait_for_services,
)
from cloudless.client.compose.project_resources import Values, read_values, store_values
from cloudless.client.compose.releases.images import select_run_images
from cloudless.client.compose.releases.run_after_rollback import (
    keep_restored_image,
    prefetch_rollbacks,
    start_rolled_back_dependencies,
)
from cloudless.client.compose.releases.uploads import (
    build_project,
    refresh_reads,
    store_new_values,
    upload_folders,
    upload_images,
)
from cloudless.client.compose.safeguards.checkout_changes import review_concurrent_releases
from cloudless.client.compose.safeguards.deployment_confirmation import (
    confirm_built_databases,
    confirm_risks,
    require_no_violation,
)
from cloudless.client.compose.safeguards.docker_writers import require_no_docker_writer
from cloudless.client.compose.safeguards.fact_collection import add_risk_facts, collect_facts, prefetch_risk_facts
from cloudless.client.compose.safeguards.secret_replacements import check_values
from cloudless.client.compose.service_tasks.run_volumes import add_run_volumes, convert_run_volumes
from cloudless.client.compose.service_tasks.temporary_workloads import remove_on_exit, with_unique_name
from cloudless.client.compose.writable_folders.kept_files import describe_kept_files
from cloudless.client.operations.artifacts.artifact_push import PushedArtifact
from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.tasks.exec import execute_command
from cloudless.client.operations.tasks.logs import read_logs
from cloudless.client.operations.tasks.queries import TERMINAL_STATES
from cloudless.client.operations.workloads.rollout_watch import RolloutWatch
from cloudless.client.operations.workloads.rollouts import raise_if_blocked
from cloudless.client.operations.workloads.wait_causes import WaitCauses
from cloudless.client.progress import warn
from cloudless.client.transport.rpc_catalog import GET_TASK
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.plan.manifests import Manifest, copy_manifest
from cloudless.core.compose.plan.project_workloads import is_stopped
from cloudless.core.compose.plan.write_conflicts import (
    require_no_second_instance,
    require_no_second_server,
)
from cloudless.core.compose.project_identity import list_images
from cloudless.core.compose.safeguards.facts import SafeguardFacts
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.core.volumes.database_server_identity import find_started_servers, runs_script, starts_database_server
from cloudless.errors import Conflict, NotFound, PermanentError
from cloudless.rpc.v1.workload_pb2 import (
    ApplyResult,
    GetTaskRequest,
    ReadLogsRequest,
    ResolvedImages,
    Task,
)

PLACEHOLDER_LIFETIME_S = 7 * 86_400
"""Time after which the placeholder `sleep` process exits, in case the CLI was killed before it could clean up."""
_SIGNAL_EXIT_CODE_BASE = 128
_SERVICE_ONLY_FIELDS = (
    "ports",
    "ingress",
    "aliases",
    "staticAddresses",
    "mode",
    "replicas",
    "rollout",
    "schedule",
    "preDeploy",
    "readinessProbe",
    "livenessProbe",
    "tty",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class RunOptions:
    """The command and overrides for `compose run`.

    If `entrypoint` is None, the service's entrypoint is used. `volumes` contains additional mounts in the short syntax
    of Compose files. With `service_ports`, the task publishes the service's ports.
    """

    service: str
    command: Sequence[str] = ()
    entrypoint: Sequence[str] | None = None
    env: Mapping[str, str] = field(default_factory=dict)
    user: str = ""
    workdir: str = ""
    volumes: Sequence[str] = ()
    service_ports: bool = False
    timeout_s: float = 600.0
    assume_yes: bool = False


def prepare_one_off(invocation: Invocation, prepared: PreparedProject, options: RunOptions) -> Manifest:
    """Upload the resources of a service and start its dependencies. Return the manifest of the one-off task."""
    if _starts_server(prepared, options):
        require_no_second_server(prepared.desired, prepared.cluster.observed, options.service)
    elif not options.command and options.entrypoint is None:
        require_no_second_instance(prepared.desired, prepared.cluster.observed, options.service)
    volumes = convert_run_volumes(prepared, options.service, options.volumes)
    if options.service_ports:
        _require_free_ports(prepared.cluster, options.service)
    prepared = _start_dependencies(invocation, restore_hostnames(invocation.client, prepared), options)
    service = copy_manifest(prepared.conversion.manifests[options.service])
    add_run_volumes(invocation.client, prepared.cluster, prepared.full_conversion, service, volumes)
    manifest = build_one_off(service, options)
    keep_restored_image(invocation.client, prepared, options.service, manifest)
    if not prepared.selection.with_dependencies:
        manifest["spec"].pop("after", None)
    return manifest


def build_one_off(service: Manifest, options: RunOptions) -> Manifest:
    """Build the manifest of a `compose run` task from the manifest of its service.

    The resulting task is not restarted, and does not receive the traffic for the service's names and routes.
    """
    manifest = copy_manifest(service)
    omitted = set(_SERVICE_ONLY_FIELDS) - ({"ports"} if options.service_ports else set())
    spec = manifest["spec"] = {key: value for key, value in manifest["spec"].items() if key not in omitted}
    manifest["metadata"]["annotations"][ONE_OFF_ANNOTATION] = "true"
    spec["restartPolicy"] = {"policy": "NEVER"}
    names = spec.pop("networkNames", None) or {}
    if names.get("links"):
        spec["networkNames"] = {"links": names["links"]}
    if str(spec.get("hostname")).lower() in _list_names(service):
        spec.pop("hostname", None)  # This host name must keep resolving to the service.
    spec.get("placement", {}).pop("antiAffinity", None)
    for volume in spec.get("volumes", ()):
        # A persistent anonymous volume would never be deleted.
        if "claim" not in volume and volume.pop("persistent", False):
            volume.pop("noCopy", None)
    if options.entrypoint is not None:
        spec["command"], spec["args"] = list(options.entrypoint) or [""], []
    if options.command:
        spec["args"] = list(options.command)
    if spec.get("command") == [""] and spec.get("args"):
        spec["command"] = spec.pop("args")
    spec["env"] = {**spec.get("env", {}), **options.env}
    if options.workdir:
        spec["workingDir"] = options.workdir
    if options.user:
        context = spec.setdefault("securityContext", {})
        context.pop("runAsGroup", None)
        for key, name in zip(("runAsUser", "runAsGroup"), options.user.split(":", 1), strict=False):
            context[key] = int(name) if name.isdecimal() else name
    return manifest


def _list_names(service: Manifest) -> tuple[str, ...]:
    spec, names = service["spec"], service["spec"].get("networkNames") or {}
    aliases = (alias["name"] for alias in names.get("aliases") or ())
    return (service["metadata"]["name"], *(spec.get("aliases") or ()), *aliases, *(names.get("containers") or ()))


def _require_free_ports(cluster: ClusterFacts, service: str) -> None:
    """Raise Conflict if the deployed service publishes ports. A service keeps its ports even while it is stopped."""
    workload = cluster.deployed.services.get(service)
    if workload is None or workload.record.deleted_at_ms:
        return
    spec = workload.record.spec
    published = [port.published for port in spec.service.ports if port.published]
    if numbers := published + [port.host_port for port in spec.ports if port.host_port and not is_stopped(workload)]:
        raise Conflict(
            f"cannot use --service-ports because service {service} is deployed and holds port "
            f"{', '.join(map(str, numbers))}",
            hint=f"remove the service first with `cloudless compose down {service}`; its volumes are kept",
        )


def _starts_server(prepared: PreparedProject, options: RunOptions) -> bool:
    """Return whether the command starts a database server.

    The client checks this because the agent cannot detect a server that is started through `exec`.
    """
    args = (*(options.entrypoint or ()), *options.command)
    if not args or not {"--version", "-V", "--help"}.isdisjoint(args):
        return False
    if options.entrypoint is None and args[0].startswith("-"):  # database images pass options to their server
        args = (list_images(prepared.project).get(options.service, ""), *args)
    return bool(find_started_servers(args))


def _may_start_second_server(prepared: PreparedProject, options: RunOptions) -> bool:
    """Return whether the service is a database, and the command is a shell or a script that could start its server."""
    service = prepared.conversion.manifests[options.service]["spec"]
    service_argv = (*service.get("command", ()), *service.get("args", ()))
    images = (service.get("image", ""), list_images(prepared.project).get(options.service, ""))
    is_database = any(starts_database_server(image, argv) for image in images for argv in (service_argv, ()))
    return is_database and runs_script((*(options.entrypoint or ()), *options.command))


def _warn_about_volumes(service: str, results: Iterable[ApplyResult]) -> None:
    """Report the coordinator's warnings about the volumes of a one-off task."""
    for result in results:
        warn_about_services({service: [warning for warning in result.warnings if warning.startswith("spec.volumes")]})


def _start_dependencies(invocation: Invocation, prepared: PreparedProject, options: RunOptions) -> PreparedProject:
    """Review, upload and apply as `up` does, without the service itself. Return the project with its built images."""
    facts, values, dry_run = _review(invocation, prepared, options)
    prepared, uploads, reviewed_release = _upload(invocation, prepared, options.service, facts, values)
    save_record(invocation.client, prepared)
    dependencies = prepared.desired.exclude(options.service)
    for service in start_rolled_back_dependencies(invocation.client, prepared, options.service, options.timeout_s):
        dependencies = dependencies.exclude(service)
    if dependencies.conversion.manifests:
        submission = Submission(
            prepared=prepared,
            desired=dependencies,
            values=values,
            dry_run=dry_run,
            images=select_run_images(invocation.client, prepared.cluster, prepared.conversion),
            uploads=uploads,
            reviewed_release=reviewed_release,
        )
        applied = apply_submission(invocation, submission)
        wait_for_services(invocation.client, applied, options.timeout_s)
    return prepared


def _review(
    invocation: Invocation, prepared: PreparedProject, options: RunOptions
) -> tuple[SafeguardFacts, Values, dict[str, ApplyResult]]:
    conversion = prepared.conversion
    report_conversion_notes(replace(conversion, warnings=prepared.project.warnings, warns_about_copies=False))
    values = read_values(conversion.prerequisites)
    require_decided_takeover(invocation.client, prepared)
    services = [service for service in conversion.manifests if service != options.service]
    facts = collect_facts(invocation.client, prepared, prepared.desired, services)
    require_no_violation(facts)
    require_no_docker_writer(prepared)
    with prefetch_risk_facts(invocation.client, prepared, values):
        dry_run = validate_deployment(invocation.client, prepared, without=options.service)
    values, secrets = check_values(invocation.client, prepared, values)
    actions = {service: result.action for service, result in dry_run.items()}
    facts = add_risk_facts(invocation.client, prepared, facts, actions, secrets)
    confirm_risks(invocation, prepared, facts, dry_run)
    if not options.assume_yes:
        confirm_large_copy(invocation, prepared.conversion)
    return facts, values, dry_run


def _upload(
    invocation: Invocation, prepared: PreparedProject, service: str, facts: SafeguardFacts, values: Values
) -> tuple[PreparedProject, list[PushedArtifact], int | None]:
    """Return the project with its built images, the uploads, and the newest release that was reviewed."""
    store_new_values(invocation.client, prepared.cluster, values)
    with report_interruption(NOTHING_DEPLOYED), build_project(invocation, prepared) as built:
        prepared = built.prepared
        refresh_reads(invocation.client, built, partial(prefetch_rollbacks, invocation.client, prepared, service))
        confirm_built_databases(invocation, prepared, facts)
        reviewed_release = review_concurrent_releases(invocation, prepared, prepared.newest_release)
        uploads = upload_images(invocation, built, pending=False)
    uploads += upload_folders(
        invocation, prepared.cluster, prepared.conversion.prerequisites.folders.values(), pending=False
    )
    create_bound_directories(prepared.conversion)
    inventory = prepared.cluster.inventory
    if existing := {key: value for key, value in values.items() if inventory.has_value(*key)}:
        reviewed_release = review_concurrent_releases(invocation, prepared, reviewed_release)
        store_values(invocation.client, prepared.namespace, existing, inventory)
    return prepared, uploads, reviewed_release


@contextmanager
def start_one_off(
    invocation: Invocation, prepared: PreparedProject, options: RunOptions, manifest: Manifest, *, warns: bool = True
) -> Iterator[Task]:
    """Start a temporary workload and yield its task. The task is yielded as soon as it is running or has exited.

    `warns` is false if an earlier attempt of the command has reported the warnings about its volumes.
    """
    client, namespace, manifest = invocation.client, invocation.namespace, with_unique_name(manifest, "run")
    name = manifest["metadata"]["name"]
    causes = WaitCauses(options.timeout_s, outlook="repeat the command once you have removed the cause")
    watch = RolloutWatch(client, namespace, options.timeout_s)

    def poll() -> tuple[bool, Task, str]:
        watch.start_round([name])
        response = watch.read(name)
        task = Task() if response.workload.summary.pending else next(iter(list_tasks(client, namespace, name)), Task())
        if task.state in ("RUNNING", *TERMINAL_STATES):
            return True, task, ""
        raise_if_blocked(response)
        return False, task, causes.check(response, "; ".join(response.hindrances) or f"{name} is starting")

    with remove_on_exit(client, manifest, invocation.hooks):
        results = apply_manifests(client, prepared.conversion, {options.service: manifest}, images=ResolvedImages())
        if warns and _may_start_second_server(prepared, options):
            _warn_about_volumes(options.service, results)
        task = wait_for(poll, options.timeout_s, f"started: {name}", lambda: watch.blocked_s)
        if warning := task.observed.folder_warning:
            warn(describe_kept_files(prepared, warning))
        yield task


def follow_task(client: Client, task: Task, write: Callable[[str, bytes], None], timeout_s: float) -> int:
    """Pass the stream name and data of each output chunk to `write`, and return the task's exit code.

    Raises PermanentError if the task has no exit code.
    """
    task_id = task.desired.id
    request = ReadLogsRequest(task_id=task_id, follow=True, tail_lines=-1)
    for chunk in filter(None, read_logs(client, request) if task.observed.started_at_ms else ()):
        write(chunk.stream, chunk.data)

    def poll() -> tuple[bool, Task, str]:
        current = client.call(GET_TASK, GetTaskRequest(task_id=task_id)).task
        return current.state in TERMINAL_STATES, current, f"{task_id} is UNKNOWN" if current.state == "UNKNOWN" else ""

    ended = wait_for(poll, timeout_s, f"ended: {task_id}")
    observed = ended.observed
    if observed.signal:
        return _SIGNAL_EXIT_CODE_BASE + observed.signal
    if ended.state != "COMPLETED" and observed.exit_code <= 0:
        raise PermanentError(
            f"container {task_id} did not run to completion on node {ended.desired.node_id}: {observed.message}"
        )
    return observed.exit_code


def find_command(spec: Manifest) -> list[str]:
    """Return the container's full command line.

    Return an empty list if the command depends on an image that is not available on this machine.
    """
    if spec.get("command", [""]) != [""]:
        return [*spec["command"], *spec.get("args", ())]
    image = docker_cli.find_image(spec["image"])
    if image is None or "command" in spec:
        return []
    return [*(image["Config"].get("Entrypoint") or ()), *(spec.get("args") or image["Config"].get("Cmd") or ())]


def build_sleep_manifest(manifest: Manifest) -> Manifest:
    """Replace the command of a one-off task with `sleep`, so that the real command can be started through `exec`."""
    spec = {
        **manifest["spec"],
        "command": ["sleep", str(PLACEHOLDER_LIFETIME_S)],
        "args": [],
        "init": True,
        "stopSignal": "SIGTERM",
    }
    return {**manifest, "spec": spec}


def can_sleep(client: Client, task: Task) -> bool:
    """Return whether the placeholder of a running task can start.

    Without `sleep` in the image, the task still runs briefly, because its init process starts first.
    """
    try:
        return execute_command(client, task.desired.id, ["sleep", "0"]).exit_code == 0
    except (NotFound, Conflict):
        return False
