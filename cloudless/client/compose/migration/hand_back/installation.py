"""Put the downloaded data where Docker Compose expects it.

Each destination is first copied to a new Docker volume, and changes only after that copy is on disk and in the record.
A repeated command skips the finished destinations. It copies an unfinished one again only if something else has written
to it in the meantime.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace

from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.migration.hand_back import checks, listings
from cloudless.client.compose.migration.hand_back.archives import Archives
from cloudless.client.compose.migration.hand_back.local_folder import LocalFolder
from cloudless.client.compose.migration.hand_back.plan import HandBackPlan, Replica
from cloudless.client.compose.migration.local_docker import docker_project, docker_storage, tar_entries
from cloudless.client.compose.migration.local_docker.docker_project import COMPOSE_LABEL, Container
from cloudless.client.compose.migration.local_docker.docker_storage import Engine
from cloudless.client.compose.migration.local_docker.tar_entries import TarEntry
from cloudless.client.compose.migration.stored_record import RecordStore
from cloudless.client.progress import report, report_step, warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.inputs_and_outputs import Folder
from cloudless.core.compose.hand_back.anonymous_data import AnonymousSource, list_anonymous_sources
from cloudless.core.compose.hand_back.record import HandBackRecord

PATHS_SHOWN_MAX = 10


class Installation:
    """`plan` has the unfinished steps. `record` is updated and stored after each of them."""

    def __init__(
        self,
        client: Client,
        prepared: PreparedProject,
        plan: HandBackPlan,
        record: HandBackRecord,
        store: RecordStore,
        archives: Archives,
        engine: Engine,
    ) -> None:
        self._client = client
        self._prepared = prepared
        self._project = prepared.project
        self._plan = plan
        self._store = store
        self._archives = archives
        self._engine = engine
        self.record = record

    def run(self) -> None:
        """Anonymous volumes come last, because replacing a named volume removes the containers that mount it."""
        docker_project.remove_helpers()
        for claim, name in self._plan.named.items():
            self._install_volume(claim, name)
        for folder in self._plan.folders:
            self._install_folder(folder)
        directories = {volume: self._list_directories(volume) for volume in self._plan.destinations}
        for replica in self._plan.replicas:
            sources = list_anonymous_sources(
                replica.workload, replica.spec, replica.slot, replica.declared, directories
            )
            self._install_replica(replica, list(sources))

    def _install_volume(self, claim: str, name: str) -> None:
        archive = self._archives.locate(claim)
        if name in docker_project.list_volume_names():
            self._keep_new_data(name, name, f"Docker volume {name}", name, tar_entries.read_file(archive))
        with self._fill(name, f"Docker volume {name}"):
            containers = docker_project.list_containers(self._project.name)
            self._remove_containers(container for container in containers if name in container.volumes)
            docker_storage.recreate_volume(name, self._build_labels(name))
            docker_storage.write_entries(name, tar_entries.read_file(archive))

    def _install_folder(self, folder: Folder) -> None:
        local = LocalFolder(folder, self._archives.locate(folder.name), self._engine)
        history = local.read_history(self._client, self._prepared, self._archives.read_applied_folder(folder.name))
        listing = {}
        if local.path.exists():
            prefix = f"{self._project.name}_{folder.name}"
            copied = self._keep_new_data(folder.name, str(local.path), folder.path, prefix, local.read_archive())
            listing = listings.read_listing(str(local.path))
            for path in copied & listing.keys():  # A truncated file must not count as an edit.
                del listing[path]
        merge = local.plan(history, listing)
        if merge.overwritten:  # After an interruption, the repeated command could no longer list these files.
            kept = ", ".join(volume for source, volume in self.record.kept if source == folder.path)
            warn(
                f"these files in {folder.path} are replaced or deleted, although they may have edits that the cluster "
                f"has not received: {_format_paths(merge.overwritten)}; Docker volume {kept} has the old files"
            )
        with self._fill(folder.name, folder.path):
            local.install(merge, listing)
        if merge.edits:
            edits = _format_paths(merge.edits)
            report(f"note: these files in {folder.path} were not deployed, and stay unchanged: {edits}")
        for path in merge.skipped:
            export = f"cloudless volume export {self._prepared.namespace}/{folder.name} --file FILE"
            warn(
                f"a service has changed {path} in {folder.path}, but the project's own repository is never replaced; "
                f"to get the cluster's version, run `{export}`"
            )

    def _install_replica(self, replica: Replica, sources: Sequence[AnonymousSource]) -> None:
        if not sources:
            return self._finish(replica.label)
        volumes = {source.path: self._build_anonymous_name(replica, source.path) for source in sources}
        existing = docker_project.list_volume_names()
        for source in sources:
            if (name := volumes[source.path]) in existing:
                description, prefix = f"{source.path} of {replica.service}", f"{self._project.name}_{replica.service}"
                self._keep_new_data(replica.label, name, description, prefix, self._read_source(source))
        with self._fill(replica.label, replica.label):
            containers = docker_project.list_containers(self._project.name)
            replaced = (old for old in containers if (old.service, old.slot) == (replica.service, replica.slot))
            self._remove_containers(replaced, recreated=volumes.values())
            for source in sources:
                docker_storage.recreate_volume(volumes[source.path], {"com.docker.volume.anonymous": ""})
                docker_storage.write_entries(volumes[source.path], self._read_source(source))
            name = f"{self._project.name}-{replica.service}-{replica.slot + 1}"
            docker_storage.create_placeholder(name, self._project.name, replica.service, replica.slot, volumes)

    def _read_source(self, source: AnonymousSource) -> Iterator[TarEntry]:
        return tar_entries.read_file(self._archives.locate(source.volume), source.directory)

    @contextmanager
    def _fill(self, step: str, description: str) -> Iterator[None]:
        """A container that has started in the meantime has incomplete data, and its writes are in no kept copy."""
        checks.require_no_local_user(self._project.name, self._plan)
        self._save(replace(self.record, filling=step))
        with report_step(f"fill {description}"):
            yield
            checks.require_no_local_user(self._project.name, self._plan)
            self._finish(step)

    def _keep_new_data(
        self, step: str, location: str, description: str, prefix: str, archive: Iterable[TarEntry]
    ) -> set[str]:
        """Keep a location unless its data is already safe. Return the files that an interrupted attempt has copied."""
        checks.require_no_local_user(self._project.name, self._plan)
        if step != self.record.filling:
            self._keep(step, location, description, prefix)
            return set()
        existing = docker_project.list_volume_names()
        kept = [volume for source, volume in self.record.kept if source == description and volume in existing]
        local = listings.read_listing(location)
        copied = set(listings.list_copied(local, archive))
        unkept = listings.list_unkept(local, kept)
        if unkept.keys() - copied:
            self._keep(step, location, description, prefix)
        return copied & unkept.keys()

    def _keep(self, step: str, location: str, description: str, prefix: str) -> None:
        """Copy a location to a new Docker volume. An unrecorded copy is incomplete."""
        name = base = f"{prefix}-before-{self.record.id}"
        recorded = {volume for _, volume in self.record.kept}
        attempt = 1
        while name in recorded:
            attempt += 1
            name = f"{base}-{attempt}"
        with report_step(f"keep the old data of {description}"):
            docker_storage.copy_to_volume(location, name)
            self._save(replace(self.record, kept=(*self.record.kept, (description, name)), filling=step))

    def _remove_containers(self, containers: Iterable[Container], recreated: Collection[str] = ()) -> None:
        for container in containers:
            kept = (
                (f"{path} of {container.name}", volume)
                for path, volume in container.anonymous
                if volume not in recreated
            )
            self._save(replace(self.record, kept=tuple(dict.fromkeys((*self.record.kept, *kept)))))
            docker_storage.remove_container(container.name)
            report(f"removed the stopped Docker container {container.name}")

    def _finish(self, step: str) -> None:
        self._save(replace(self.record, installed=(*self.record.installed, step), filling=""))

    def _save(self, record: HandBackRecord) -> None:
        if record != self.record:
            docker_storage.flush()
            self._store.save(record)
            self.record = record

    def _list_directories(self, volume: str) -> set[str]:
        entries = tar_entries.read_file(self._archives.locate(volume))
        return {entry.header.name for entry in entries if entry.header.isdir()}

    def _build_labels(self, name: str) -> Mapping[str, str]:
        """Return the labels with which Docker Compose would create a volume."""
        declared = self._project.document.get("volumes", {})
        key = next(key for key, volume in declared.items() if ((volume or {}).get("name") or key) == name)
        own = (declared[key] or {}).get("labels") or {}
        return {**own, f"{COMPOSE_LABEL}.project": self._project.name, f"{COMPOSE_LABEL}.volume": key}

    def _build_anonymous_name(self, replica: Replica, path: str) -> str:
        """The name has the format of Docker's anonymous volumes, and is the same in a repeated command."""
        return hashlib.sha256(f"{self.record.id} {self._project.name} {replica.label} {path}".encode()).hexdigest()


def _format_paths(paths: Sequence[str]) -> str:
    more = f" and {len(paths) - PATHS_SHOWN_MAX} more" if len(paths) > PATHS_SHOWN_MAX else ""
    return ", ".join(repr(path)[1:-1] for path in paths[:PATHS_SHOWN_MAX]) + more
