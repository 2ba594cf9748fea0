"""Find the suites that a change affects, from `tests/subjects.toml` and from the imports among the tests.

The imports of the product are not followed, because each program imports nearly everything.
"""

from __future__ import annotations

import functools
import re
import tomllib
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from pathlib import Path

from tests.selection.suites import Suite
from tests.selection.support_files import SupportFiles

SUBJECTS_FILE = "tests/subjects.toml"


@dataclass(frozen=True)
class Subject:
    """`sources` and `tests` are path patterns. Without `all_releases`, only the latest release is tested."""

    name: str
    sources: tuple[str, ...]
    tests: tuple[str, ...]
    all_releases: bool = False


@dataclass(frozen=True)
class Impact:
    """The suites that a change affects for one reason."""

    reason: str
    suites: tuple[Suite, ...]
    is_format_change: bool = False


@dataclass(frozen=True)
class SubjectMap:
    core: dict[str, str]
    """The file that always runs for each purpose."""
    subjects: tuple[Subject, ...]
    support_files: SupportFiles
    latest_release: str

    def list_core(self, suites: Collection[Suite]) -> list[Impact]:
        return [Impact(f"core: {purpose}", self._match([path], suites)) for purpose, path in self.core.items()]

    def list_impacts(self, paths: Iterable[str], suites: Collection[Suite]) -> list[Impact]:
        """Return which of the suites the changed files affect. Changed tests come first."""
        changed = set(paths)
        users = self.support_files.find_users(changed)
        impacts = [Impact("changed test", tuple(suite for suite in suites if suite.path in changed))]
        for subject in self.subjects:
            if any(matches(subject.sources, path) for path in changed):
                matched = self._match(subject.tests, suites, subject.all_releases)
                impacts.append(Impact(f"subject: {subject.name}", matched, subject.all_releases))
        impacts.append(Impact("changed fixture", tuple(suite for suite in suites if suite.path in users)))
        return [impact for impact in impacts if impact.suites]

    def _match(
        self, patterns: Iterable[str], suites: Collection[Suite], all_releases: bool = False
    ) -> tuple[Suite, ...]:
        candidates = (suite for suite in suites if all_releases or suite.release in ("", self.latest_release))
        return tuple(suite for suite in candidates if matches(tuple(patterns), suite.path))


def load_subject_map(root: Path, latest_release: str) -> SubjectMap:
    document = tomllib.loads((root / SUBJECTS_FILE).read_text(encoding="utf-8"))
    subjects = tuple(
        Subject(name, tuple(entry["sources"]), tuple(entry["tests"]), entry.get("all_releases", False))
        for name, entry in document["subjects"].items()
    )
    return SubjectMap(document["core"], subjects, SupportFiles(root), latest_release)


def matches(patterns: tuple[str, ...], path: str) -> bool:
    """Return whether a pattern names the path or one of its directories."""
    return _compile(patterns).match(path) is not None


def expand(pattern: str) -> list[str]:
    """Replace each list in braces by its members, as a shell does."""
    braces = re.search(r"\{([^{}]*)\}", pattern)
    if braces is None:
        return [pattern]
    before, after = pattern[: braces.start()], pattern[braces.end() :]
    return [expanded for member in braces[1].split(",") for expanded in expand(before + member + after)]


@functools.cache
def _compile(patterns: tuple[str, ...]) -> re.Pattern[str]:
    """`*` matches within one name, and `.py` can be omitted."""
    names = [re.escape(name).replace(r"\*", "[^/]*") for pattern in patterns for name in expand(pattern)]
    return re.compile(rf"({'|'.join(names)})(\.py$|/|$)")
