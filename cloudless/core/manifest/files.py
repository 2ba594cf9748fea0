"""Parse the `files` section of a manifest, which defines configuration files for tasks."""

from __future__ import annotations

from cloudless.core.model import ConfigFile
from cloudless.core.name_patterns import SECRET_PATTERN
from cloudless.core.text.field_reader import Fields, quote

CONTENT_LENGTH_MAX = 65_536
PATH_LENGTH_MAX = 4_096


def read_file_path(item: Fields, name: str) -> str:
    """Parse the path of a file. The valid form depends on the executor and is validated in `cross_field_checks`."""
    path = item.text(name, length_max=PATH_LENGTH_MAX)
    if not is_file_name(path) and not is_container_path(path) and not item.problems.has(item.at(name)):
        requirement = (
            'must be an absolute path such as "/etc/app.conf" or, for a process, a file name such as "app.conf"'
        )
        item.problems.add(item.at(name), f"{requirement}, not {quote(path)}")
    return path


def check_file(file: ConfigFile, item: Fields, earlier: list[ConfigFile]) -> None:
    if file.path and any(file.path == other.path for other in earlier):
        item.problems.add(item.at("path"), f"the path {quote(file.path)} is already used by another file")


def read_config(item: Fields, name: str) -> str:
    """Parse the name of a stored configuration file. This function must run before `content` is read."""
    config, path = item.text(name, length_max=128), item.at(name)
    if item.has("content"):
        item.problems.add(path, "this field cannot be combined with `content`; set only one of them")
    if not SECRET_PATTERN.fullmatch(config) and not item.problems.has(path):
        requirement = "must be the name of a stored configuration file (1 to 63 letters, digits, '_', '-' or '.')"
        item.problems.add(path, f"{requirement}, not {quote(config)}" if config else requirement)
    return config


def is_file_name(path: str) -> bool:
    """Return whether `path` is a valid name for a configuration file of a process task."""
    return SECRET_PATTERN.fullmatch(path) is not None


def is_container_path(path: str) -> bool:
    """Return whether `path` is a valid absolute file path in a container."""
    first, *parts = path.split("/")
    return not first and bool(parts) and all(part not in ("", ".", "..") for part in parts)
