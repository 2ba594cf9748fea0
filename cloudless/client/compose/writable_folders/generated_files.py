"""Download the files that the command of `compose run` writes to a writable folder.

A node updates a file in a volume only if it still matches the folder version that was synced last. After a download,
the folder is therefore pushed and synced again. The next `up` then applies a local edit, unless a task has changed the
file in the meantime.

Only the files that changed during the command are downloaded, so that a service's earlier data does not become part of
the folder. The volume of a ready service is not read, because an export can freeze the service.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path, PurePosixPath

from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.project_resources import has_unreadable_files, push_folders
from cloudless.client.compose.run import RunOptions, start_one_off
from cloudless.client.compose.writable_folders.volume_contents import read_volume
from cloudless.client.progress import report, warn
from cloudless.core.compose.convert.inputs_and_outputs import Folder
from cloudless.core.compose.plan.manifests import Manifest
from cloudless.core.compose.plan.project_workloads import mounts_volume
from cloudless.errors import CloudlessError

_NAMES_SHOWN_MAX = 10
Files = Mapping[PurePosixPath, bytes]


@contextmanager
def download_generated_files(
    invocation: Invocation, prepared: PreparedProject, options: RunOptions, manifest: Manifest
) -> Iterator[None]:
    """Download what the one-off task in the `with` block writes. A failed download is only a warning."""
    before: dict[Folder, Files] = {}
    for folder in _select_folders(prepared, manifest):
        with _warn_on_failure(invocation.namespace, folder):
            exists = folder.name in prepared.cluster.volumes
            before[folder] = read_volume(invocation.client, invocation.namespace, folder.name).files if exists else {}
    yield
    downloaded = []
    for folder, files in before.items():
        with _warn_on_failure(invocation.namespace, folder):
            if _download_changes(invocation, folder, files, may_ask=not options.assume_yes):
                downloaded.append(replace(folder, missing=False))
    if downloaded:
        _sync_volumes(invocation, prepared, options, manifest, downloaded)


def _select_folders(prepared: PreparedProject, manifest: Manifest) -> Iterator[Folder]:
    if prepared.preview:  # The next `up` would deploy the preview's files to production.
        return
    claims = {mount.get("claim") for mount in manifest["spec"].get("volumes", ()) if not mount.get("readOnly")}
    ready = [workload for workload in prepared.cluster.deployed.services.values() if workload.summary.ready]
    for name, folder in prepared.conversion.prerequisites.folders.items():
        if name not in claims or folder.is_database or has_unreadable_files(folder):
            continue
        if any(mounts_volume(workload, name) for workload in ready):
            report(
                f"note: new files are not downloaded to {folder.path} while a running service uses its volume; "
                "use `cloudless compose cp` to get them"
            )
        else:
            yield folder


def _download_changes(invocation: Invocation, folder: Folder, before: Files, *, may_ask: bool) -> bool:
    """Return whether any local file was written."""
    contents = read_volume(invocation.client, invocation.namespace, folder.name)
    directory = Path(folder.path).parent if folder.is_file else Path(folder.path)
    changed = [
        path
        for path, data in sorted(contents.files.items())
        if data != before.get(path) and not _has_content(directory / path, data)
    ]
    existing = [path for path in changed if os.path.lexists(directory / path)]
    if existing and not (may_ask and invocation.hooks.offer_to_replace(str(directory), _join_paths(existing))):
        changed = sorted(set(changed) - set(existing))
        _warn_about_local_files(invocation.namespace, folder, directory, existing)
    if changed:
        contents.extract(changed, directory)
        report(f"downloaded to {directory}: {_join_paths(changed)}")
    return bool(changed)


def _warn_about_local_files(namespace: str, folder: Folder, directory: Path, paths: Sequence[PurePosixPath]) -> None:
    members = [f"./{path}" for path in paths[:_NAMES_SHOWN_MAX] if str(path).isprintable()] or ["./FILE"]
    extraction = shlex.join(["tar", "-xf", "-", "-C", str(directory), *members])
    warn(
        f"the command changed these files in the cluster, but your versions in {directory} were kept: "
        f"{_join_paths(paths)}. To replace yours, run `{_format_export(namespace, folder)} --file - | {extraction}`"
    )


def _sync_volumes(
    invocation: Invocation,
    prepared: PreparedProject,
    options: RunOptions,
    manifest: Manifest,
    folders: Sequence[Folder],
) -> None:
    """Push the folders and start a task that does nothing. The sync succeeds even if the image lacks `true`."""
    spec = {key: value for key, value in manifest["spec"].items() if key not in ("ports", "after")}
    noop = {**manifest, "spec": {**spec, "command": ["true"], "args": []}}
    try:
        push_folders(invocation.client, invocation.namespace, folders, prepared.cluster.inventory)
        with start_one_off(invocation, prepared, options, noop):
            pass
    except CloudlessError as error:
        warn(f"cannot record the download in the cluster, so `up` may not apply your edits: {error.message}")


@contextmanager
def _warn_on_failure(namespace: str, folder: Folder) -> Iterator[None]:
    try:
        yield
    except (CloudlessError, OSError) as error:
        reason = error.message if isinstance(error, CloudlessError) else str(error)
        command = f"{_format_export(namespace, folder)} --file {folder.name}.tar"
        warn(f"cannot download the command's files to {folder.path}: {reason}. To get them, run `{command}`")


def _format_export(namespace: str, folder: Folder) -> str:
    return f"cloudless volume export {namespace}/{folder.name}"


def _has_content(path: Path, data: bytes) -> bool:
    return path.is_file() and path.stat().st_size == len(data) and path.read_bytes() == data


def _join_paths(paths: Sequence[PurePosixPath]) -> str:
    names = ", ".join(repr(str(path))[1:-1] for path in paths[:_NAMES_SHOWN_MAX])
    return f"{names} and {len(paths) - _NAMES_SHOWN_MAX} more" if len(paths) > _NAMES_SHOWN_MAX else names
