"""Read the files that a manifest gives to its tasks."""

from __future__ import annotations

from cloudless.core.keys import SECRET_PATTERN
from cloudless.core.manifest.file_permissions import read_permissions
from cloudless.core.model import ConfigFile
from cloudless.core.text.fields import Fields, quote

FILES_MAX = 64
CONTENT_LENGTH_MAX = 65_536
PATH_LENGTH_MAX = 4_096


def read_files(fields: Fields) -> tuple[ConfigFile, ...]:
    """Return the files; their paths must differ. Which form a path has depends on the executor: see there."""
    files: list[ConfigFile] = []
    for item in fields.mappings("files", "path, and content or config", count_max=FILES_MAX):
        path = item.text("path", length_max=PATH_LENGTH_MAX)
        if not is_name(path) and not is_path(path) and not item.problems.has(item.at("path")):
            wanted = 'must be an absolute path like "/etc/app.conf", or for a process a name like "app.conf"'
            item.problems.add(item.at("path"), f"{wanted}, not {quote(path)}")
        config = _read_config(item)
        content = item.text("content", length_max=CONTENT_LENGTH_MAX)
        mode, uid, gid = read_permissions(item)
        file = ConfigFile(path=path, content=content, config=config, mode=mode, uid=uid, gid=gid)
        item.finish()
        if path and any(path == other.path for other in files):
            item.problems.add(item.at("path"), f"{quote(path)} is already used by another file")
        files.append(file)
    return tuple(files)


def _read_config(item: Fields) -> str:
    """Return the name of the stored file that the content is of, "" if the manifest has it."""
    if not item.has("config"):
        return ""
    name = item.text("config", length_max=128)
    if item.has("content"):
        item.problems.add(item.at("config"), "cannot be combined with content: the stored file has it")
    if not SECRET_PATTERN.fullmatch(name) and not item.problems.has(item.at("config")):
        words = "must be the name of a stored file, 1 to 63 letters, digits, '_', '-' and '.'"
        item.problems.add(item.at("config"), f"{words}, not {quote(name)}" if name else words)
    return name


def is_name(path: str) -> bool:
    """Return whether this can be the name of a process's file."""
    return SECRET_PATTERN.fullmatch(path) is not None


def is_path(path: str) -> bool:
    """Return whether this can be where a container has a file."""
    first, *parts = path.split("/")
    return not first and bool(parts) and all(part not in ("", ".", "..") for part in parts)
