"""Find the workloads that have data in the host paths or the Docker volumes of a node, even without a running task."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from shlex import quote

from cloudless.cli.install.service_paths import AGENT
from cloudless.cli.machines.cluster_hosts import read_setting
from cloudless.cli.machines.remote_host import Machine
from cloudless.client.operations.nodes import list_node_tasks
from cloudless.client.operations.workloads.queries import list_workloads
from cloudless.client.transport.sync_client import Client
from cloudless.core.model import Volume
from cloudless.core.orchestration.condition_evictions import is_local_docker_volume, is_writable_host_path
from cloudless.core.tasks.network_drives import SLOT, build_volume_prefix
from cloudless.core.text.qualified_names import qualified
from cloudless.rpc.codec import from_message
from cloudless.rpc.v1.objects_pb2 import TaskSpec, WorkloadSpec
from cloudless.settings import DOCKER_HOST

_FOUND = "cloudless-data:"
_FUNCTIONS = """
has_files() { [ -n "$(find -H "$1" -type f -print -quit 2>/dev/null)" ]; }
has_volume() {  # If Docker does not respond, the volume may exist.
  command -v docker >/dev/null || return 1
  names=$(timeout 20 docker volume ls -q) || return 0
  echo "$names" | grep -qxE -e "$1"
}
"""


def list_data_owners(client: Client, node_id: str, machine: Machine | None) -> list[str]:
    """Inspect the host, because a stopped workload may have no task records. Without SSH, only those records count."""
    tasks = (task.desired for task in list_node_tasks(client, node_id))
    specs: list[tuple[str, str, TaskSpec | WorkloadSpec]] = [
        (task.namespace, task.workload, task.spec) for task in tasks
    ]
    if machine is None:
        return sorted({name for name, _ in _list_checks(specs)})
    specs += ((w.record.namespace, w.record.name, w.record.spec) for w in list_workloads(client))
    lines = sorted({f"if {check}; then echo {quote(_FOUND + name)}; fi" for name, check in _list_checks(specs)})
    if not lines:
        return []
    machine.ssh.open()
    engine = quote(read_setting(machine, AGENT, "DOCKER_HOST") or DOCKER_HOST)
    output = machine.run_script(f"export DOCKER_HOST={engine}{_FUNCTIONS}" + "\n".join(lines), "inspect the host paths")
    return sorted({line.partition(_FOUND)[2] for line in output.splitlines() if _FOUND in line})


def _list_checks(specs: Iterable[tuple[str, str, TaskSpec | WorkloadSpec]]) -> Iterator[tuple[str, str]]:
    """Yield the name of the workload and a shell condition for each mount that can outlive its task."""
    for namespace, workload, spec in specs:
        name = qualified(namespace, workload)
        for volume in (from_message(message, Volume) for message in spec.volumes):
            if is_writable_host_path(volume):
                yield name, f"has_files {quote(volume.host_path)}"
            elif is_local_docker_volume(volume):
                yield name, f"has_volume {quote(_build_name_pattern(namespace, workload, volume))}"


def _build_name_pattern(namespace: str, workload: str, volume: Volume) -> str:
    """Return a regular expression that matches the Docker volume of any replica."""
    if volume.volume_name:
        return volume.volume_name.replace(".", "[.]").replace(SLOT, "[0-9]+")
    return build_volume_prefix(namespace, workload, volume).replace(".", "[.]") + "([._].+)?"
