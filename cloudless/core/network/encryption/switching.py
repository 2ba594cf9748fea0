"""Decide the changes of the cluster's encryption setting."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import replace

from cloudless.core.cluster.seeds.common_ports import port_of
from cloudless.core.model import Port
from cloudless.core.model.network.encryption import OFF, ON, TESTING, NetworkEncryption
from cloudless.core.network.encryption.tunnel_plan import describe_exposed_port, list_coordinator_ports
from cloudless.core.network.encryption.tunnel_status import get_tunnel, join_reasons, list_failures, list_unconfirmed
from cloudless.core.network.settings import encryption_of
from cloudless.core.state.cluster_view import View
from cloudless.core.text.field_reader import quote
from cloudless.errors import Conflict, FieldViolation, InvalidSpec


def plan_request(view: View, state: str, *, rotate_keys: bool) -> NetworkEncryption:
    """Return the setting after an admin's request. An empty `state` keeps it. Raises Conflict or InvalidSpec."""
    setting = encryption_of(view)
    if state not in ("", ON, OFF):
        raise InvalidSpec([FieldViolation("encryption", f'must be "on" or "off", not {quote(state)}')])
    if rotate_keys:
        if setting.state != ON or state == OFF:
            raise Conflict("there are no keys to rotate while encryption is off", hint="turning it on creates new keys")
        _require_online(view, "rotate the keys")
        return replace(setting, key_generation=setting.key_generation + 1)
    if state == OFF:
        return replace(setting, state=OFF, error="")
    if setting.state != OFF:
        return setting
    _require_online(view, "turn encryption on")
    return replace(setting, state=TESTING, error="", coordinator_ports=_map_coordinator_ports(view))


def plan_progress(view: View, members: Collection[str], enrol_port: int, *, is_overdue: bool) -> NetworkEncryption:
    """Return the setting that the leader stores. `is_overdue` means that the test of the tunnels has timed out.

    The ports of the stopped coordinators among `members` are kept, because they need them to rejoin.
    """
    setting = encryption_of(view)
    if setting.state == OFF:
        return setting
    stored = setting.coordinator_ports
    kept = {key: port for key, port in stored.items() if not members or key.partition("/")[0] in members}
    ports = {"enrol": enrol_port, **kept, **_map_coordinator_ports(view)}
    setting = replace(setting, coordinator_ports=ports)
    if setting.state != TESTING:
        return setting
    tunnels = {node.id: get_tunnel(node) for node in view.nodes.values() if node.info}
    failures = [*list_failures(tunnels), *_list_exposed_tasks(view, setting)]
    pending = list(list_unconfirmed(tunnels))
    if failures or (pending and is_overdue):
        return replace(setting, state=OFF, error=join_reasons(failures or pending))
    return setting if pending else replace(setting, state=ON)


def _list_exposed_tasks(view: View, setting: NetworkEncryption) -> Iterator[str]:
    coordinator_ports = list_coordinator_ports(setting)
    for task_id, task in sorted(view.tasks.items()):
        if task.observed is not None and not task.ended:
            ports = (Port(name=name, host_port=number) for name, number in task.observed.ports.items())
            if reason := describe_exposed_port(ports, coordinator_ports):
                yield f"task {task_id}: {reason}"


def _map_coordinator_ports(view: View) -> dict[str, int]:
    return {
        f"{name}/{purpose}": port_of(address)
        for name, record in sorted(view.coordinators.items())
        for purpose, address in (
            ("api", record.api_address),
            ("http", record.http_address),
            ("etcd", record.raft_address),
        )
    }


def _require_online(view: View, action: str) -> None:
    if offline := sorted(node.id for node in view.nodes.values() if node.info and not node.reachable):
        raise Conflict(
            f"cannot {action}, because these nodes are offline: {', '.join(offline)}",
            hint="start them, or remove them with `cloudless node remove`",
        )
