"""The repositories, files and tags with which a target stores the cluster state and the artifacts.

::

    TARGET/cluster               one snapshot per backup
        state/cluster.backup     the file that `cloudless cluster snapshot restore` reads
        state/artifacts.json     the artifact versions that this state refers to
        state/volumes.json       the time of each volume's backup, for the restore plan (may be missing)
        state/repositories.json  the paths of each volume's repositories, for the same plan (may be missing)
    TARGET/artifacts/NAMESPACE   one snapshot per artifact version
        artifact/index           the version's file index
        artifact/SHA256          the content of each file

After the first leak of the recovery key, new data goes to `cluster-1` and `artifacts-1`, and so on.

These names are stored in targets: never change one.
"""

from __future__ import annotations

from collections.abc import Iterable

from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot

STATE_DIR, STATE_FILE, ARTIFACT_LIST_FILE = "state", "cluster.backup", "artifacts.json"
VOLUME_TIMES_FILE = "volumes.json"
VOLUME_PATHS_FILE = "repositories.json"
ARTIFACT_DIR, INDEX_FILE = "artifact", "index"
FREE_PORTS_TAG = "free-ports"


def format_state_repository(generation: int) -> str:
    return f"cluster-{generation}" if generation else "cluster"


def format_artifact_repository(namespace: str, generation: int) -> str:
    return f"artifacts-{generation}/{namespace}" if generation else f"artifacts/{namespace}"


def format_state_tags(target: str, namespaces: Iterable[str], *, free_ports: bool) -> list[str]:
    """`namespaces` are the namespaces with artifacts. restic cannot list the repositories in a target."""
    return [f"target={target}", *(f"namespace={name}" for name in namespaces), *[FREE_PORTS_TAG] * free_ports]


def format_artifact_tags(digest: str, file_count: int) -> list[str]:
    return [f"digest={digest}", f"files={file_count}"]


def list_tag_values(snapshot: ResticSnapshot, name: str) -> list[str]:
    return [tag.partition("=")[2] for tag in snapshot.tags if tag.startswith(f"{name}=")]


def select_states(snapshots: Iterable[ResticSnapshot]) -> list[ResticSnapshot]:
    """Return the snapshots that contain a cluster state, newest first."""
    states = (snapshot for snapshot in snapshots if list_tag_values(snapshot, "target"))
    return sorted(states, key=lambda snapshot: snapshot.time_ms, reverse=True)


def list_namespaces(states: Iterable[ResticSnapshot]) -> list[str]:
    """Return the namespaces whose artifacts the states refer to."""
    return sorted({name for state in states for name in list_tag_values(state, "namespace")})


def index_artifacts(snapshots: Iterable[ResticSnapshot]) -> dict[str, ResticSnapshot]:
    """Return the last complete snapshot of each artifact version, by digest."""
    return {
        digest: snapshot
        for snapshot in snapshots
        for digest in list_tag_values(snapshot, "digest")
        if list_tag_values(snapshot, "files") == [str(snapshot.file_count)]
    }
