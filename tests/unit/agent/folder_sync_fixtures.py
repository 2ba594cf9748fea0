"""The setup that `test_folder_sync` shares with other test modules."""

import hashlib

from cloudless.agent.state.folder_sync import SyncState, sync_folder
from cloudless.core.artifacts.file_index import Entry, EntryKind

CONTENTS = {}


def index_of(files):
    """Of texts by path; None is a directory, and `->x` a link."""
    entries = [Entry(path=".", kind=EntryKind.DIRECTORY, mode=0o750)]
    for path, text in sorted(files.items()):
        if text is None:
            entries.append(Entry(path=path, kind=EntryKind.DIRECTORY, mode=0o755))
        elif text.startswith("->"):
            entries.append(Entry(path=path, kind=EntryKind.LINK, target=text[2:]))
        else:
            sha256 = hashlib.sha256(text.encode()).hexdigest()
            CONTENTS[sha256] = text.encode()
            entries.append(Entry(path=path, kind=EntryKind.FILE, sha256=sha256, size_bytes=len(text)))
    return tuple(entries)


def bring(volume, files, mounted=(), index=None, reverts=None):
    wanted = SyncState(repr(files), 1, index or index_of(files))
    return sync_folder(volume, wanted, lambda entry: [CONTENTS[entry.sha256]], mounted, reverted=[repr(reverts)])


def read(volume):
    def content(path):
        return f"->{path.readlink()}" if path.is_symlink() else None if path.is_dir() else path.read_text()

    return {str(path.relative_to(volume)): content(path) for path in volume.rglob("*")}


V1 = {"a": "1", "d": None, "d/x": "1", "gone": None, "gone/y": "1", "kind": "1", "link": "->a", "one": "11"}
V2 = {"a": "2", "d": "2", "kind": None, "kind/z": "2", "link": "->d", "new": "2", "one": "22"}
