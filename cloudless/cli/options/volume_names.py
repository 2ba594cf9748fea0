"""Resolve a VOLUME argument: a volume's name, its name in the Compose file, or the path of a relative bind mount.

A name such as `db` or `wiki/db` is taken literally if that volume exists. Otherwise, it can refer to a Compose volume
or to the path `./db`. Repeating a script must not affect a second volume, so disruptive commands only suggest such a
match in a script. A path such as `./db` or `wiki/./db` has only one meaning, so it always applies.
"""

from __future__ import annotations

import functools
import os
import shlex
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from cloudless.cli.options import confirmation
from cloudless.cli.options.global_options import current
from cloudless.client.identity.namespace_source import NamespaceSource
from cloudless.errors import Denied, NotFound, UserError

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client
    from cloudless.core.compose.project import Project


def is_attended() -> bool:
    """Return whether a user reads the output in a terminal and can respond to prompts."""
    return confirmation.is_interactive() and sys.stdout.isatty() and current().output in ("table", "wide")


def is_path(text: str) -> bool:
    from cloudless.core.text.folder_names import split_path_argument

    return split_path_argument(text) is not None


def resolve_volume(text: str, *, exact: bool = False) -> tuple[str, str]:
    """Return the namespace and the name. With `exact`, another meaning of a name is only suggested."""
    from cloudless.client.operations.volumes.volume_paths import format_volume_argument, resolve_path

    if is_path(text):
        with current().client() as client:
            namespace, path = _locate_path(client, text)
            selected = namespace, resolve_path(client, namespace, path, current().read())
    elif (match := _find_match(text)) is None:
        return current().target(text)
    elif exact:
        argument = shlex.quote(format_volume_argument(*match))
        click.echo(f"note: to select the Compose volume {text}, use its full name {argument}", err=True)
        return current().target(text)
    else:
        selected = match
    _report_selection(text, *selected)
    return selected


def resolve_if_attended(text: str, *, yes: bool = False) -> tuple[str, str]:
    """Keep the literal name in scripts, for a command that is disruptive or that succeeds for a missing volume."""
    return resolve_volume(text, exact=yes or not is_attended())


def resolve_with_prompt(text: str, *, yes: bool = False) -> tuple[str, str]:
    """Like `resolve_if_attended`, for a command that can discard data without a prompt of its own."""
    from cloudless.client.operations.volumes.volume_paths import format_volume_argument

    selected = resolve_if_attended(text, yes=yes)
    if not is_path(text) and "/".join(selected) not in (text, f"{current().namespace or 'default'}/{text}"):
        confirmation.confirm_plan(f"Apply the command to volume {format_volume_argument(*selected)}?", yes=yes)
    return selected


def resolve_new_volume(text: str) -> tuple[str, str]:
    """Return the namespace and the name of a volume that does not have to exist."""
    from cloudless.client.operations.artifacts.stored_artifacts import list_artifacts
    from cloudless.client.operations.volumes.volume_paths import find_path_volume, list_known_names
    from cloudless.core.text.folder_names import list_folder_names

    if not is_path(text):
        return current().target(text)
    with current().client() as client:
        namespace, path = _locate_path(client, text)
        folders = {folder.name for folder in list_artifacts(client, "folder", namespace)}
        known = folders | list_known_names(client, namespace)
    if os.path.isabs(path):
        raise click.UsageError(f"{text} is outside the project; write the path as in the Compose file, such as ./db")
    directory_name, file_name = list_folder_names(path)
    project = _load_outline(namespace)
    is_local_file = project is not None and Path(project.directory, Path(path).expanduser()).is_file()
    is_file = find_path_volume(known, namespace, path) == file_name or is_local_file
    name = file_name if is_file else directory_name
    _report_selection(text, namespace, name)
    return namespace, name


def _report_selection(text: str, namespace: str, name: str) -> None:
    from cloudless.client.operations.volumes.volume_paths import format_volume_argument

    if (argument := format_volume_argument(namespace, name)) != text:
        click.echo(f"using volume {argument}", err=True)


def _locate_path(client: Client, text: str) -> tuple[str, str]:
    """Return the namespace of a path argument, and the path as a Compose file writes it."""
    from cloudless.client.compose.identity.target import verify_target
    from cloudless.client.compose.project_options import ProjectOptions
    from cloudless.core.text.folder_names import split_path_argument

    prefix, path = split_path_argument(text) or ("", text)
    namespace = current().target(f"{prefix}/PATH")[0] if prefix else _get_explicit_namespace()
    project = _load_outline(namespace)
    if not namespace and project is not None:
        verify_target(client, ProjectOptions(is_read_only=True), project)
        namespace = ProjectOptions().resolve_namespace(project)
    return namespace or current().namespace or "default", _to_relative(path, project)


def _get_explicit_namespace() -> str:
    return "" if current().namespace_source is NamespaceSource.CONTEXT else current().namespace


def _load_outline(namespace: str) -> Project | None:
    """Load the project in the current directory, unless `namespace` selects another one.

    If the files must supply the namespace, their errors are raised, because the default may belong to another project.
    """
    from cloudless.client.compose.project_options import ProjectOptions

    if namespace:
        return ProjectOptions(namespace=namespace).find_outline()
    with suppress(NotFound):
        return ProjectOptions().load(is_outline=True)
    return None


def _to_relative(path: str, project: Project | None) -> str:
    """Reverse the shell's expansion of `$PWD/db` and `~/media`."""
    roots = {".": project.directory} if project is not None else {}
    for start, root in (roots | {"~": str(Path.home())}).items():
        if os.path.isabs(path) and Path(path).is_relative_to(root):
            return f"{start}/{Path(path).relative_to(root).as_posix()}"
    return path


def _find_match(text: str) -> tuple[str, str] | None:
    """Return the only Compose volume or path that `text` can refer to, unless a volume has this literal name."""
    from cloudless.client.compose.identity.volume_names import find_volume_name
    from cloudless.client.compose.project_options import ProjectOptions
    from cloudless.client.operations.volumes.volume_paths import list_path_volumes

    options, project = current(), None
    prefix, _, name = text.rpartition("/")
    if not name:  # In a script, `shop/$VOLUME` with an unset variable must not select the path ./shop.
        return None
    with suppress(UserError, OSError):
        project = ProjectOptions().load()
    if project is None and not (prefix or options.namespace) and "_" not in name and name == name.lower():
        return None
    local = ProjectOptions().resolve_namespace(project) if project else ""
    default = _get_explicit_namespace() or local or options.namespace or "default"
    readings = [(default, text)]
    head, _, tail = text.partition("/")
    if tail and options.namespace_option in ("", head):
        readings.append((head, tail))
    with suppress(UserError), options.client() as client:  # The command itself reports a rejected request.
        list_names = functools.cache(functools.partial(_list_visible_names, client))
        if name in list_names(prefix or options.namespace or "default"):
            return None
        namespace, key = readings[-1]
        declaring = project if namespace == local else None
        if key == name and (
            match := find_volume_name(client, namespace, key, declaring, list_names(namespace), options.read())
        ):
            return namespace, match
        matches = [(space, volume) for space, path in readings for volume in list_path_volumes(list_names(space), path)]
        return matches[0] if len(matches) == 1 else None
    return None


def _list_visible_names(client: Client, namespace: str) -> set[str]:
    from cloudless.client.operations.volumes.volume_paths import list_known_names
    from cloudless.core.name_patterns import NAME_PATTERN

    with suppress(Denied):
        return list_known_names(client, namespace, current().read()) if NAME_PATTERN.fullmatch(namespace) else set()
    return set()
