"""Every command with arguments that it accepts, and a coordinator that answers every request.

A new command is picked up automatically. Add it to ARGUMENTS if it needs particular arguments, or to NOT_RUN if it
cannot run against this coordinator.
"""

import click

from cloudless.cli.main import cli
from cloudless.client.identity.contexts import Context, ContextConfig, ContextFile
from cloudless.client.transport import rpc_catalog
from cloudless.core.compose.project_record import RECORD_CONFIG
from cloudless.errors import NotFound
from cloudless.rpc.v1 import workload_pb2
from tests.unit.cli.scripted_coordinator import METHODS, STREAMS, FakeCoordinator

MANIFEST = "apiVersion: cloudless/v1\nkind: Workload\nmetadata: {name: web}\nspec: {command: [echo, Zoë]}\n"
COMPOSE_FILE = "name: shop\nservices:\n  web: {image: nginx, restart: always, environment: {OWNER: Zoë}}\n"

NOT_RUN = {
    # They inspect or change this machine, or use the network.
    "agent install", "agent run", "agent uninstall", "coordinator install", "coordinator run", "coordinator uninstall",
    "cluster debug", "cluster doctor", "cluster recover", "cluster snapshot restore", "console", "dev down",
    "doctor",
    "dev drill", "dev kill", "dev start", "dev status", "dev up", "etcd fetch", "etcd import", "etcd show", "node add",
    "upgrade", "node reboot", "node retire", "protect", "cluster create", "node move-data", "agent move-data",
    # They need Docker, keys, a backup, a bidirectional stream or a cluster whose state changes.
    "certificate set", "cluster snapshot fetch", "cluster snapshot inspect", "cluster snapshot verify", "compose build",
    "compose down", "compose exec", "compose pull", "compose restart", "compose run", "compose start", "compose stop",
    "compose up", "folder push", "image push", "login", "task exec", "volume import", "workload exec",
    "workload port-forward", "volume clone",
    "cluster free-ports", "backup key", "backup files", "backup download", "volume export",
    "cluster maintenance status", "compose logs", "compose cp", "compose port", "compose stats",
    "up", "down", "exec", "logs",
}  # fmt: skip
ARGUMENTS = {
    "backup delete": "web --all",
    "backup disable": "--all",
    "backup enable": "--all",
    "backup restore": "web --cancel",
    "backup run": "web",
    "cluster autopilot set": "--defaults",
    "cluster scheduler set": "--defaults",
    "cluster update-member": "web --raft-address 127.0.0.1:1",
    "cluster upgrade": "--finish",
    "completion": "bash",
    "config set": "web -f wéb.yaml",
    "console grant": "web --role viewer --all-namespaces",
    "console oidc set": "https://id.invalid --client-id web --public-client",
    "credential create": "web --bind web",
    "identity revoke": "person web",
    "ingress explain": "web.invalid --no-probe",
    "logout": "web",
    "namespace set": "web --privileged",
    "network set": "--acme-email zoë@example.invalid",
    "node label": "web owner=Zoë",
    "node taint": "web a:NO_SCHEDULE",
    "dns add": "example.com --provider cloudflare --projects shop -f -",
    "notify add": "web json://localhost/hook",
    "preview enable": "--domain preview.example.com",
    "problem silence": "few-voters --for 1h --reason known",
    "registry login": "registry.invalid --helper pass",
    "registry logout": "registry.invalid",
    "secret set": "web -f wéb.yaml",
    "token create": "--role viewer --description Zoë",
    "user grant": "web --role admin",
    "user invite": "ann --bind shop",
    "volume move": "web --cancel",
    "volume revert": "web 1",
    "workload apply": "-f wéb.yaml",
    "workload delete": "-f wéb.yaml",
    "workload init": "web --image nginx -e OWNER=Zoë -f -",
    "workload plan": "-f wéb.yaml",
    "workload scale": "web 2",
    "workload validate": "-f wéb.yaml",
}


def _walk(command, path):
    if not isinstance(command, click.Group):
        yield " ".join(path), command
        return
    if path == ["console"]:  # this group also runs without a subcommand
        yield "console", command
    context = click.Context(command)
    for name in command.list_commands(context):
        yield from _walk(command.get_command(context, name), [*path, name])


COMMANDS = dict(_walk(cli, []))
RUNNABLE = sorted(COMMANDS.keys() - NOT_RUN)


def build_arguments(path):
    """Return the command's words; a required argument that is not in ARGUMENTS is `web`."""
    parameters = COMMANDS[path].params
    required = ["web" for parameter in parameters if isinstance(parameter, click.Argument) and parameter.required]
    confirmation = ["--yes"] if any("--yes" in parameter.opts for parameter in parameters) else []
    no_wait = ["--no-wait"] if any("--no-wait" in parameter.secondary_opts for parameter in parameters) else []
    return [*path.split(), *(ARGUMENTS[path].split() if path in ARGUMENTS else required), *confirmation, *no_wait]


def prepare_directory(directory):
    """Create the files that the commands read, and return the environment that confines them to `directory`."""
    (directory / "wéb.yaml").write_text(MANIFEST, encoding="utf-8")
    (directory / "compose.yaml").write_text(COMPOSE_FILE, encoding="utf-8")
    context = Context(name="web", coordinators=("127.0.0.1:1",))
    ContextFile(directory / "config").save(ContextConfig().with_context(context, current=False))
    return {
        "CLOUDLESS_CONFIG": str(directory / "config"),
        "DOCKER_HOST": f"unix://{directory}/none.sock",
        "PATH": str(directory / "no-programs"),
    }


def start_coordinator():
    """Return a coordinator in whose responses every list has an entry, so that every command prints something."""
    coordinator = FakeCoordinator()
    for method in METHODS.values():
        response = _fill(method.response())
        coordinator.answer(method, [response] if method.path in STREAMS else response)
    status = _fill(rpc_catalog.GET_STATUS.response(header={"leader_id": "web"}))
    status.coordinators[0].record.id, status.coordinators[0].record.api_address = "web", coordinator.address
    coordinator.answer(rpc_catalog.GET_STATUS, status)
    config = _fill(rpc_catalog.GET_CONFIG.response())
    coordinator.answer(rpc_catalog.GET_CONFIG, lambda r: NotFound("no record") if r.name == RECORD_CONFIG else config)
    coordinator.answer(rpc_catalog.FIND_RISKS, rpc_catalog.FIND_RISKS.response())
    coordinator.answer(rpc_catalog.UPDATE_IMAGE, rpc_catalog.UPDATE_IMAGE.response(plans=[{}]))
    releases = _fill(rpc_catalog.LIST_RELEASES.response())
    releases.ClearField("removed_services")
    coordinator.answer(rpc_catalog.LIST_RELEASES, releases)
    backups = _fill(rpc_catalog.LIST_VOLUME_BACKUPS.response())
    backups.ClearField("omitted_host_paths")
    coordinator.answer(rpc_catalog.LIST_VOLUME_BACKUPS, backups)
    coordinator.answer(rpc_catalog.READ_LOGS, [workload_pb2.ReadLogsResponse(task_id="web", data="Zoë\n".encode())])
    revisions = [{"generation": 2, "manifest": "owner: Zoë"}, {"generation": 1, "manifest": "owner: Ann"}]
    coordinator.answer(rpc_catalog.LIST_REVISIONS, workload_pb2.ListRevisionsResponse(revisions=revisions))
    coordinator.answer(rpc_catalog.GET_TASK, workload_pb2.GetTaskResponse(task={"desired": {"namespace": "audit"}}))
    rollout = _fill(rpc_catalog.GET_ROLLOUT.response(outcome={"state": "succeeded"}))
    coordinator.answer(rpc_catalog.GET_ROLLOUT, rollout)
    credential = {"kind": "ci", "record": {"name": "web"}}
    coordinator.answer(rpc_catalog.LIST_IDENTITIES, rpc_catalog.LIST_IDENTITIES.response(identities=[credential]))
    coordinator.answer(
        rpc_catalog.LIST_WORKLOADS, workload_pb2.ListWorkloadsResponse(workloads=[{"record": {"spec": {}}}])
    )
    coordinator.answer(rpc_catalog.RESTORE_RELEASE, rpc_catalog.RESTORE_RELEASE.response(restored_number=1, number=3))
    targets = rpc_catalog.LIST_BACKUP_TARGETS.response(targets=[{"name": "web", "paused_until_ms": 1, "is_idle": True}])
    coordinator.answer(rpc_catalog.LIST_BACKUP_TARGETS, targets)
    maintenance = rpc_catalog.GET_MAINTENANCE.response()

    def switch_maintenance(request):
        del maintenance.sites[:]
        if request.enabled:
            maintenance.sites.add()
        return maintenance

    coordinator.answer(rpc_catalog.SET_MAINTENANCE, switch_maintenance)
    coordinator.answer(rpc_catalog.GET_MAINTENANCE, maintenance)
    return coordinator


def _fill(response):
    for field in response.DESCRIPTOR.fields:
        if field.is_repeated and field.message_type and not field.message_type.GetOptions().map_entry:
            getattr(response, field.name).add()
    return response
