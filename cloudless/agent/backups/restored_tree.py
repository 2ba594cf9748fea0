"""Arrange the files of a restored snapshot as a volume directory. These functions block."""

from __future__ import annotations

import stat
from pathlib import Path

from cloudless.agent.state.volumes import CLAIM_DATA, EMPTY_MODE, MODE
from cloudless.errors import BackupVerificationFailed


def require_layout(tree: Path, *, is_claim: bool) -> None:
    """Reject a snapshot in which a directory that tasks mount is missing or is a symlink to the node's own files."""
    for directory in (tree, tree / CLAIM_DATA) if is_claim else (tree,):
        if directory.is_symlink() or not directory.is_dir():
            raise BackupVerificationFailed(
                f"the stored data is not a volume backup, because it has no directory named {directory.name}",
                hint="use another backup",
            )


def create_empty(tree: Path, *, is_claim: bool) -> Path:
    """Create an empty volume, and return the directory that tasks mount."""
    tree.mkdir(mode=MODE)
    mounted = tree / CLAIM_DATA if is_claim else tree
    mounted.mkdir(exist_ok=True)
    mounted.chmod(EMPTY_MODE)
    return mounted


def move_tree(tree: Path, destination: Path, *, from_claim: bool, to_claim: bool) -> None:
    """Move a volume directory. A claim stores its data one level deeper than other volumes."""
    if from_claim and not to_claim:
        tree /= CLAIM_DATA
    elif to_claim and not from_claim:
        destination.mkdir(mode=MODE)
        destination /= CLAIM_DATA
    mode = stat.S_IMODE(tree.stat().st_mode)
    tree.chmod(mode | stat.S_IWUSR)  # only root can move a read-only directory to another parent
    tree.rename(destination)
    destination.chmod(mode)
