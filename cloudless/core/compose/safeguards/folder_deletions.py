"""Detect a checkout that lacks files of a writable folder, such as the uploads that visitors have made."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from cloudless.core.artifacts.file_index import EntryKind, Index
from cloudless.core.compose.safeguards.facts import SafeguardFacts
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.volumes.folder_safeguards import find_replaced_assets

_LISTED_MAX = 5


def list_irreplaceable(
    paths: Sequence[str], deployed: Index, new: Index, *, tracked: Collection[str], is_pipeline: bool
) -> list[str]:
    """Return the deleted `paths` that are neither `tracked` by Git nor build output.

    With `is_pipeline`, CI jobs upload both versions, so every file comes from a checkout or a build. A version
    without any files is the result of a failed build.
    """
    if is_pipeline and any(entry.kind is not EntryKind.DIRECTORY for entry in new):
        return []
    assets = find_replaced_assets(deployed, new)
    return [path for path in paths if path not in tracked and path not in assets]


def find_deleted_files(facts: SafeguardFacts) -> Iterator[Risk]:
    for deletion in facts.checkout.folder_deletions:
        if deletion.error:
            yield Risk(
                RiskKind.DELETED_FILES,
                f"cannot determine which files the new version of {deletion.directory} would delete from its volume: "
                f"{deletion.error}",
                "run the command again when the cluster can read the deployed version",
            )
        elif deletion.irreplaceable:
            yield Risk(
                RiskKind.DELETED_FILES,
                f"files that are neither in your copy of {deletion.directory} nor in Git would be deleted from its "
                f"volume: {summarize_paths(deletion.irreplaceable)}",
                "to keep them, download them into that directory with `cloudless compose cp SERVICE:PATH DIRECTORY`",
                ((facts.observed.namespace, deletion.volume),),
            )


def summarize_paths(paths: Sequence[str]) -> str:
    more = f" and {len(paths) - _LISTED_MAX} more" if len(paths) > _LISTED_MAX else ""
    return escape_controls(", ".join(paths[:_LISTED_MAX])) + more
