"""Find the folder versions that an automatic rollback has replaced, so that an agent can remove their files."""

from __future__ import annotations

from cloudless.core.model import TaskSpec
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import find_project, find_release, find_rolled_back


def list_reverted_folders(view: View, namespace: str, spec: TaskSpec) -> tuple[str, ...]:
    """Return the digests of the folders that the newest release has rolled back automatically.

    The result is empty unless `spec` mounts the restored versions.
    """
    project = find_project(view, namespace)
    if project is None or find_rolled_back(project) is None:
        return ()
    newest = project.releases[-1]
    restored = _list_folder_digests(view, namespace, newest.number)
    if not restored.issuperset(volume.folder_digest for volume in spec.volumes if volume.folder and volume.persistent):
        return ()
    failed = range(newest.restored_number + 1, newest.number)
    numbers = (release.number for release in project.releases if release.number in failed)
    return tuple(
        sorted({digest for number in numbers for digest in _list_folder_digests(view, namespace, number)} - restored)
    )


def _list_folder_digests(view: View, namespace: str, number: int) -> set[str]:
    release = find_release(view, namespace, number)
    volumes = (volume for service in (release.services if release else ()) for volume in service.spec.volumes)
    return {volume.folder_digest for volume in volumes if volume.folder and volume.persistent}
