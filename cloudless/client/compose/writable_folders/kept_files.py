"""Report the local edits that a volume has not received, with the commands that apply them."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path, PurePosixPath

from cloudless.client.compose.deployed_project import list_tasks
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.releases.history import format_selection
from cloudless.client.compose.writable_folders.local_databases import is_sqlite_file
from cloudless.client.progress import warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.inputs_and_outputs import Conversion, Folder
from cloudless.core.text.folder_names import find_folder_path
from cloudless.errors import RolloutFailed, StoreTimeout, Unavailable
from cloudless.rpc.v1.workload_pb2 import Task


@contextmanager
def report_kept_files(client: Client, prepared: PreparedProject) -> Iterator[None]:
    """Warn about the kept files that tasks report during the `with` block.

    Only the first task that mounts a new folder version reports these files. That task may have exited since then, or
    may have failed because of those files. An earlier warning about an edit is repeated while its task runs.
    """
    existing = _find_warned_tasks(client, prepared.conversion)

    def report_warnings() -> None:
        messages = []
        for task_id, task in _find_warned_tasks(client, prepared.conversion).items():
            message = describe_kept_files(prepared, task.observed.folder_warning)
            is_unapplied = task.state == "RUNNING" and _list_overwrites(prepared, task.observed.folder_warning)
            if task_id not in existing or is_unapplied:
                messages.append(message)
        for message in dict.fromkeys(messages):
            warn(message)

    try:
        yield
    except (RolloutFailed, StoreTimeout):
        with suppress(Unavailable):
            report_warnings()
        raise
    report_warnings()


def describe_kept_files(prepared: PreparedProject, message: str) -> str:
    """Add the local paths and the remedy to a task's folder warning."""
    commands = _list_overwrites(prepared, message)
    for name, folder in prepared.conversion.prerequisites.folders.items():
        message = message.replace(f"volume {name} ", f"volume {find_folder_path(name) or folder.path} ")
        message = message.replace(f"pushed folder {name}:", f"pushed folder {folder.path}:")
    if not commands:
        return message
    remedy = "Your edits were not applied. To overwrite the service's changes, run this and restart the service:"
    return "\n".join((message, remedy, *(f"  {command}" for command in commands)))


def _list_overwrites(prepared: PreparedProject, message: str) -> list[str]:
    commands = []
    for name, folder in prepared.conversion.prerequisites.folders.items():
        commands += [_suggest_overwrite(prepared, folder, path) for path in _parse_kept_paths(message, name)]
    return list(filter(None, commands))


def _parse_kept_paths(warning: str, folder: str) -> list[str]:
    """Return the paths that a `folder_warning` lists for a folder. Long or unusual names are cut or escaped."""
    match = re.search(rf"pushed folder {re.escape(folder)}: (.*?)(?: and \d+ more)?(?:; |$)", warning)
    return match[1].split(", ") if match else []


def _find_warned_tasks(client: Client, conversion: Conversion) -> dict[str, Task]:
    tasks = list_tasks(client, conversion.namespace) if conversion.prerequisites.folders else ()
    return {task.desired.id: task for task in tasks if task.observed.folder_warning}


def _suggest_overwrite(prepared: PreparedProject, folder: Folder, path: str) -> str:
    """Unlike `compose cp`, the command keeps the file's owner and also works while the service is crashing."""
    local = Path(folder.path) if folder.is_file else Path(folder.path, path)
    target = next(_list_targets(prepared.full_conversion, folder, PurePosixPath(path)), None)
    if target is None or not _is_ordinary_file(local):
        return ""
    preview = prepared.preview
    selection = format_selection(prepared.project.name, preview.project if preview else prepared.namespace)
    if preview:
        selection += f" --preview {preview.name}"
    arguments = shlex.join(("run", "--no-deps", "--entrypoint", "tee", *target))
    return f"cloudless compose {selection} {arguments} < {shlex.quote(str(local))} > /dev/null"


def _list_targets(full_conversion: Conversion, folder: Folder, path: PurePosixPath) -> Iterator[tuple[str, str]]:
    """Yield each service that can write a file of the folder, with the file's path in the container."""
    for service, manifest in full_conversion.manifests.items():
        for mount in manifest["spec"].get("volumes", ()):
            sub_path = mount.get("subPath", "")
            if mount.get("claim") == folder.name and not mount.get("readOnly") and path.is_relative_to(sub_path):
                yield service, str(mount["mountPath"] / path.relative_to(sub_path))


def _is_ordinary_file(path: Path) -> bool:
    """Return whether the path is a readable file and not a database, which overwriting could corrupt."""
    return os.path.isfile(path) and os.access(path, os.R_OK) and not is_sqlite_file(path)
