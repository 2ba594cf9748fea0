"""Assemble the service map incrementally from its entries.

The cost is proportional to the number of changed services. An agent's own information about its tasks is more current
than any map, so it overrides the coordinators' entries. As a result, a node that reboots while no coordinator is
reachable sends no traffic to a task that has not restarted, and reaches its other tasks at their new ports.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace

from cloudless.core.model.network.encryption import ON
from cloudless.core.network.encryption.tunnel_plan import is_tunnel_address
from cloudless.core.network.map.planned_gaps import has_routed_dependent, list_dependencies, list_routed_neighbors
from cloudless.core.network.map.replaced_tasks import list_stopped_on_dead_nodes, list_superseded
from cloudless.core.network.map.service_map_entries import (
    NODES,
    SERVICES,
    SETTINGS,
    STOPPING_TASKS,
    TASKS,
    MapEntry,
    service_key,
)
from cloudless.core.network.map.task_ports import add_discovered, fit_ports, fit_route_ports
from cloudless.core.network.service_map import MappedService, MappedTask, ServiceMap


class MapAssembly:
    """Collects map entries and builds service maps that reuse the objects for unchanged parts.

    `gaps` holds the keys of the services that are in a planned gap, as of the last `build`. See `planned_gaps`.
    """

    def __init__(self) -> None:
        self.gaps: set[str] = set()
        self._received: dict[str, MapEntry] = {}
        self._local: dict[str, MapEntry] = {}
        self._hosts: dict[str, MapEntry] = {}
        self._tasks: dict[str, dict[str, MapEntry]] = {}
        self._services: dict[str, MappedService] = {}
        self._stopping: dict[str, MapEntry] = {}
        self._superseded: dict[str, tuple[MappedTask, ...]] = {}
        self._responsive: set[str] = set()
        self._unresponsive: set[str] = set()
        self._isolated: set[str] = set()
        self._is_encrypted = False
        self._stale: set[str] = set()
        self._hosts_stale = False
        self._built = ServiceMap()

    def has_task(self, task_id: str) -> bool:
        """Return whether the coordinators list the task as ready.

        A task that is interrupted by a shutdown of its host is reported as running and not ready until it exits.
        """
        entry = self._received.get(TASKS + task_id)
        return entry is not None and entry.unready_task is None

    def find_service(self, namespace: str, name: str) -> MappedService | None:
        """Return a service's settings, without its tasks."""
        entry = self._received.get(service_key(namespace, name))
        return entry.service if entry is not None else None

    def apply_entry(self, entry: MapEntry) -> bool:
        """Add, replace or remove an entry in the service map, based on an update from a coordinator.

        Return False if the entry is ignored because it is uncertain and the existing entry is reliable.
        """
        existing = self._received.get(entry.key)
        if entry.unsure and existing is not None and not existing.unsure:
            return False
        self._set(self._received, entry.key, None if entry.gone else entry)
        return True

    def apply_local_entry(self, task_id: str, entry: MapEntry | None) -> bool:
        """Update the service map with an entry for a task on this node. Return whether the service map changed.

        An `entry` of None removes the node's own entry.
        """
        return self._set(self._local, TASKS + task_id, entry)

    def apply_local_stop(self, task_id: str, entry: MapEntry | None) -> bool:
        """Like `apply_local_entry`, for the entry of a task that is stopping."""
        return self._set(self._local, STOPPING_TASKS + task_id, entry)

    def get_built_service(self, key: str) -> MappedService | None:
        """Return a service with its tasks, as of the last `build`."""
        return self._services.get(key)

    def end_gap(self, key: str) -> None:
        self.gaps.discard(key)
        self._stale.update((key, *list_routed_neighbors(self._received, key)))

    def list_needed_tasks(self, busy_task_ids: Iterable[str], gaps: set[str]) -> set[str]:
        """Return the stopping tasks of the services in `gaps` that the requests to the given tasks may still use."""
        needed_services: set[str] = set()
        for task_id in busy_task_ids:
            if entry := self._received.get(TASKS + task_id) or self._stopping.get(STOPPING_TASKS + task_id):
                needed_services |= list_dependencies(self._received, entry.service_key) & gaps
        outgoing = (entry for key in sorted(needed_services) for entry in self._list_outgoing(key))
        return {entry.stopping.id for entry in outgoing if entry.stopping}

    def build(self, revision: int) -> ServiceMap:
        """Return the current service map.

        If nothing has changed, the previous map is returned with its previous revision.
        """
        built = self._with_hosts(self._built) if self._hosts_stale else self._built
        self._hosts_stale = False
        for key in sorted(self._stale):
            self._update_gap(key)
        changed = [key for key in sorted(self._stale) if self._rebuild_service(key)]
        self._stale.clear()
        if changed:
            services = sorted(self._services.values(), key=lambda service: (service.namespace, service.name))
            built = replace(built, services=tuple(services))
        if (replaced_tasks := self._list_replaced_tasks()) != built.replaced_tasks:
            built = replace(built, replaced_tasks=replaced_tasks)
        if built != self._built:
            self._built = replace(built, revision=revision)
        return self._built

    def _find(self, key: str) -> MapEntry | None:
        entry = self._local.get(key) or self._received.get(key)
        return None if entry is None or entry.gone else entry

    def _set(self, table: dict[str, MapEntry], key: str, entry: MapEntry | None) -> bool:
        before = self._find(key)
        _put(table, key, entry)
        after = self._find(key)
        if after == before:
            return False
        if key.startswith(TASKS):
            self._move_task(before, after)
        elif key.startswith(STOPPING_TASKS):
            _put(self._stopping, key, after)
            self._stale.update(entry.service_key for entry in (before, after) if entry and entry.starts_gap)
        elif key.startswith(SERVICES):
            self._stale.add(key)
        else:
            _put(self._hosts, key, after)
            self._hosts_stale = True
        return True

    def _move_task(self, before: MapEntry | None, after: MapEntry | None) -> None:
        if before is not None:
            self._stale.add(before.service_key)
            del self._tasks[before.service_key][before.key]
            if not self._tasks[before.service_key]:
                del self._tasks[before.service_key]
        if after is not None:
            self._stale.add(after.service_key)
            self._tasks.setdefault(after.service_key, {})[after.key] = after

    def _with_hosts(self, built: ServiceMap) -> ServiceMap:
        """Return a copy of the service map with the current network settings, nodes and trusted addresses."""
        entries = [self._hosts[key] for key in sorted(self._hosts)]
        self._update_unresponsive({entry.key.removeprefix(NODES) for entry in entries if entry.silent})
        self._responsive = {
            entry.key.removeprefix(NODES) for entry in entries if entry.key.startswith(NODES) and not entry.silent
        }
        nodes = tuple(entry.node for entry in entries if entry.node is not None)
        trusted = tuple(sorted({host for entry in entries for host in entry.trusted}))
        settings = self._hosts[SETTINGS].settings if SETTINGS in self._hosts else None
        isolated = {node.id for node in nodes if node.isolated}
        is_encrypted = bool(settings and settings.encryption and settings.encryption.state == ON)
        if (isolated, is_encrypted) != (self._isolated, self._is_encrypted):
            self._isolated, self._is_encrypted = isolated, is_encrypted
            self._stale.update(self._tasks)
        return replace(
            settings or built,
            revision=built.revision,
            nodes=built.nodes if nodes == built.nodes else nodes,
            trusted=built.trusted if trusted == built.trusted else trusted,
            services=built.services,
        )

    def _list_replaced_tasks(self) -> tuple[MappedTask, ...]:
        stopped = list_stopped_on_dead_nodes(self._stopping.values(), self._responsive)
        superseded = (task for tasks in self._superseded.values() for task in tasks)
        return tuple(sorted((*stopped, *superseded), key=lambda task: task.id))

    def _update_unresponsive(self, unresponsive: set[str]) -> None:
        changed_nodes = unresponsive ^ self._unresponsive
        self._unresponsive = unresponsive
        for key, tasks in self._tasks.items() if changed_nodes else ():
            running = (entry.task or entry.unready_task for entry in tasks.values())
            if any(task is not None and task.node_id in changed_nodes for task in running):
                self._stale.add(key)
        if changed_nodes:
            self._stale.update(self.gaps)

    def _update_gap(self, key: str) -> None:
        entry = self._received.get(key)
        if entry is None or entry.service is None or not entry.service.should_run:
            if key in self.gaps:
                self.end_gap(key)
        elif key not in self.gaps and self._starts_gap(entry):
            self.gaps.add(key)
            self._stale.update(list_routed_neighbors(self._received, key))

    def _starts_gap(self, service: MapEntry) -> bool:
        if not self._list_outgoing(service.key):
            return False
        ready = (entry.task for entry in self._list_backends(service, lambda entry: entry.task))
        has_ready_task = any(task and task.node_id not in self._unresponsive for task in ready)
        return not has_ready_task and has_routed_dependent(self._received, service.key)

    def _list_outgoing(self, key: str) -> list[MapEntry]:
        """Return the entries of a service's tasks that are being stopped on purpose, on responsive nodes."""
        if (service := self._received.get(key)) is not None and service.is_failing_over:
            return []
        entries = (entry for entry in self._stopping.values() if entry.starts_gap and entry.service_key == key)
        responsive = (entry for entry in entries if entry.stopping and entry.stopping.node_id not in self._unresponsive)
        return sorted(responsive, key=lambda entry: entry.key)

    def _rebuild_service(self, key: str) -> bool:
        """Rebuild one service in the service map, and return whether the service changed. The service is built from its
        entry and its tasks.
        """
        entry = self._received.get(key)
        self._superseded.pop(key, None)
        if entry is None or entry.service is None:
            return self._services.pop(key, None) is not None
        backends = self._list_backends(entry, lambda backend: backend.task)
        if superseded := tuple(list_superseded(backends, self._unresponsive)):
            self._superseded[key] = superseded
        if entry.prefers_old_tasks:
            backends = self._omit_replacements(backends)
        tasks = tuple(self._adapt_task(backend.task, backend, entry) for backend in backends if backend.task)
        service = replace(entry.service, tasks=tasks)
        if all(task.doubtful for task in tasks):
            service = replace(service, unready_tasks=self._list_unready_tasks(entry))
        if self.gaps and service.routes and not self.gaps.isdisjoint(list_dependencies(self._received, key)):
            service = replace(service, awaits_dependency=True)
        service = add_discovered(service) if service.discovers_ports else service
        if service == self._services.get(key):
            return False
        self._services[key] = service
        return True

    def _omit_replacements(self, backends: list[MapEntry]) -> list[MapEntry]:
        """Omit the tasks whose predecessor still serves, so that a crash of a new version affects no request."""
        responsive = (entry for entry in backends if entry.task and entry.task.node_id not in self._unresponsive)
        newest_first = sorted(responsive, key=lambda entry: (entry.created_at_ms, entry.generation), reverse=True)
        serving = {entry.replica: entry.generation for entry in newest_first}
        return [entry for entry in backends if serving.get(entry.replica, entry.generation) == entry.generation]

    def _list_unready_tasks(self, service: MapEntry) -> tuple[MappedTask, ...]:
        """Return the tasks on responsive nodes that receive connections while a service has no ready task."""
        entries = self._list_outgoing(service.key) if service.key in self.gaps else []
        if not entries and service.service and service.service.traffic_before_ready:
            entries = self._list_backends(service, lambda entry: entry.unready_task)
        listed = ((entry.stopping or entry.unready_task, entry) for entry in entries)
        tasks = (self._adapt_task(task, entry, service) for task, entry in listed if task)
        return tuple(task for task in tasks if not task.doubtful)

    def _list_backends(self, service: MapEntry, is_selected: Callable[[MapEntry], object]) -> list[MapEntry]:
        """Return the selected task entries that the service map lists as backends of a service.

        Tasks that are waiting for promotion are included only if there are no others.
        """
        task_entries = self._tasks.get(service.key, {})
        selected = filter(is_selected, map(task_entries.__getitem__, sorted(task_entries)))
        entries = [entry for entry in selected if entry.workload_uid == service.workload_uid]
        if self._is_encrypted:
            entries = [entry for entry in entries if entry.key in self._local or _has_tunnel_address(entry)]
        if service.trial_generation:
            entries = [entry for entry in entries if _is_promoted(entry, service)] or entries
        return entries

    def _adapt_task(self, task: MappedTask, entry: MapEntry, service: MapEntry) -> MappedTask:
        """Rename a task's ports to match the port names of its service. The task is also marked as doubtful if its node
        is unresponsive or isolated.
        """
        if service.earlier_route_ports:
            task = replace(task, route_ports=fit_route_ports(task.ports, entry.generation, service))
        if entry.declared_ports != service.declared_ports:
            task = replace(task, ports=fit_ports(task.ports, entry.declared_ports, service))
        return (
            replace(task, doubtful=True)
            if (task.node_id in self._unresponsive or task.node_id in self._isolated) and entry.key not in self._local
            else task
        )


def _has_tunnel_address(entry: MapEntry) -> bool:
    task = entry.task or entry.unready_task
    return task is not None and is_tunnel_address(task.host)


def _is_promoted(task: MapEntry, service: MapEntry) -> bool:
    return task.generation == service.generation if service.generation else task.generation != service.trial_generation


def _put(table: dict[str, MapEntry], key: str, entry: MapEntry | None) -> None:
    if entry is None:
        table.pop(key, None)
    else:
        table[key] = entry
