"""Put the downloaded data where Docker Compose expects it.

Each destination is first copied to a new Docker volume, and changes only after that copy is on disk and in the record.
A repeated command skips the finished destinations. It copies an unfinished one again, because a container may have
written to it in the meantime.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.hand_back.archives import Archives
from cloudless.client.compose.hand_back.local_folder import LocalFolder
from cloudless.client.compose.hand_back.plan import HandBackPlan, Replica
from cloudless.client.compose.hand_back.stored_record import save_hand_back
from cloudless.client.compose.local_docker import docker_project, docker_storage, tar_entries
from cloudless.client.compose.local_docker.docker_project import COMPOSE_LABEL, Container
from cloudless.client.compose.local_docker.docker_storage import Engine
from cloudless.client.progress import report, report_step
from cloudless.core.compose.convert.inputs_and_outputs import Folder
from cloudless.core.compose.hand_back.anonymous_data import AnonymousSource, list_anonymous_sources
from cloudless.core.compose.hand_back.record import HandBackRecord

EDITS_SHOWN_MAX = 10


class Installation:
    """`record` is updated and stored after each step."""

    def __init__(
        self, deployment: Deployment, plan: HandBackPlan, record: HandBackRecord, archives: Archives, engine: Engine
    ) -> None:
        self._deployment = deployment
        self._project = deployment.project
        self._plan = plan
        self._archives = archives
        self._engine = engine
        self.record = record

    def run(self) -> None:
        """Anonymous volumes come last, because replacing a named volume removes the containers that mount it."""
        docker_project.remove_helpers()
        for claim, name in self._plan.named.items():
            if name not in self.record.installed:
                self._install_volume(claim, name)
        for folder in self._plan.folders:
            if folder.name not in self.record.installed:
                self._install_folder(folder)
        directories = {volume: self._list_directories(volume) for volume in self._plan.destinations}
        for replica in self._plan.replicas:
            sources = list_anonymous_sources(
                replica.workload, replica.spec, replica.slot, replica.declared, directories
            )
            if replica.label not in self.record.installed:
                self._install_replica(replica, list(sources))

    def _install_volume(self, claim: str, name: str) -> None:
        if name in docker_project.list_volume_names():
            self._keep(name, f"Docker volume {name}", name)
        containers = docker_project.list_containers(self._project.name)
        self._remove_containers(container for container in containers if name in container.volumes)
        with report_step(f"fill Docker volume {name}"):
            docker_storage.recreate_volume(name, self._build_labels(name))
            docker_storage.write_entries(name, tar_entries.read_file(self._archives.locate(claim)))
            self._finish(name)

    def _install_folder(self, folder: Folder) -> None:
        local = LocalFolder(folder, self._archives.locate(folder.name), self._engine)
        history = local.read_history(self._deployment, self._plan.folders)
        prefix = f"{self._project.name}_{folder.name}"
        kept_volume = self._keep(str(local.path), folder.path, prefix) if local.path.exists() else ""
        with report_step(f"fill {folder.path}"):
            edits = local.install(history, kept_volume)
            self._finish(folder.name)
        if edits:
            more = f" and {len(edits) - EDITS_SHOWN_MAX} more" if len(edits) > EDITS_SHOWN_MAX else ""
            names = ", ".join(repr(path)[1:-1] for path in edits[:EDITS_SHOWN_MAX])
            report(f"note: these files in {folder.path} were not deployed, and stay unchanged: {names}{more}")

    def _install_replica(self, replica: Replica, sources: Sequence[AnonymousSource]) -> None:
        if not sources:
            return
        volumes = {source.path: self._build_anonymous_name(replica, source.path) for source in sources}
        containers = docker_project.list_containers(self._project.name)
        self._remove_containers(old for old in containers if (old.service, old.slot) == (replica.service, replica.slot))
        existing = docker_project.list_volume_names()
        for path, name in volumes.items():
            if name in existing:
                self._keep(name, f"{path} of {replica.service}", f"{self._project.name}_{replica.service}")
        with report_step(f"fill {replica.label}"):
            for source in sources:
                entries = tar_entries.read_file(self._archives.locate(source.volume), source.directory)
                docker_storage.recreate_volume(volumes[source.path], {"com.docker.volume.anonymous": ""})
                docker_storage.write_entries(volumes[source.path], entries)
            name = f"{self._project.name}-{replica.service}-{replica.slot + 1}"
            docker_storage.create_placeholder(name, self._project.name, replica.service, replica.slot, volumes)
            self._finish(replica.label)

    def _keep(self, location: str, description: str, prefix: str) -> str:
        """Copy a location to a new Docker volume, and return its name. An unrecorded copy is incomplete."""
        name = base = f"{prefix}-before-{self.record.id}"
        recorded = {volume for _, volume in self.record.kept}
        attempt = 1
        while name in recorded:
            attempt += 1
            name = f"{base}-{attempt}"
        with report_step(f"keep the old data of {description}"):
            docker_storage.recreate_volume(name, {})
            with docker_storage.read_entries(location) as entries:
                docker_storage.write_entries(name, entries)
            self._save(replace(self.record, kept=(*self.record.kept, (description, name))))
        return name

    def _remove_containers(self, containers: Iterable[Container]) -> None:
        for container in containers:
            kept = ((f"{path} of {container.name}", volume) for path, volume in container.anonymous)
            self._save(replace(self.record, kept=tuple(dict.fromkeys((*self.record.kept, *kept)))))
            docker_storage.remove_container(container.name)
            report(f"removed the stopped Docker container {container.name}")

    def _finish(self, destination: str) -> None:
        self._save(replace(self.record, installed=(*self.record.installed, destination)))

    def _save(self, record: HandBackRecord) -> None:
        if record != self.record:
            docker_storage.flush()
            save_hand_back(self._deployment, record)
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
