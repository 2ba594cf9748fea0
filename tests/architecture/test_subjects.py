"""`tests/subjects.toml` covers all source files and all system tests, and names nothing that does not exist."""

import os

import pytest

from tests.architecture.tree import ROOT, name_of
from tests.plugins.selection import LATEST_RELEASE
from tests.plugins.tiers import may_contain
from tests.selection.subjects import SUBJECTS_FILE, expand, load_subject_map, matches

SOURCE_DIRECTORIES = ("cloudless", "compose", "console", "etcd", "examples", "generators", "protos")
UNTRACKED_DIRECTORIES = {"__pycache__", "node_modules", "console_vendor"}
SUBJECT_MAP = load_subject_map(ROOT, LATEST_RELEASE)
SOURCES = tuple(pattern for subject in SUBJECT_MAP.subjects for pattern in subject.sources)
TESTS = tuple(pattern for subject in SUBJECT_MAP.subjects for pattern in subject.tests)


def list_files(directory):
    for parent, directories, names in os.walk(ROOT / directory):
        directories[:] = set(directories) - UNTRACKED_DIRECTORIES
        yield from (name_of(ROOT / parent / name) for name in names if not name.startswith("."))


def exists(pattern):
    return any(ROOT.glob(pattern)) or any(ROOT.glob(f"{pattern}.py"))


@pytest.fixture(scope="module")
def system_tests():
    files = (ROOT / "tests").rglob("test_*.py")
    return sorted(name_of(path) for path in files if may_contain(path, "system", ROOT))


def test_every_source_file_belongs_to_a_subject():
    files = [path for directory in SOURCE_DIRECTORIES for path in list_files(directory)]
    assert "cloudless/core/keys.py" in files
    assert [path for path in files if not matches(SOURCES, path)] == [], f"add these files to {SUBJECTS_FILE}"


@pytest.mark.parametrize("layer", ["", "adapters/", "agent/", "cli/", "client/", "coordinator/", "core/"])
def test_a_new_package_belongs_to_no_subject_by_accident(layer):
    assert not matches(SOURCES, f"cloudless/{layer}new_feature/rules.py")


def test_every_system_test_belongs_to_a_subject(system_tests):
    assert "tests/contracts/test_executor.py" in system_tests
    assert [path for path in system_tests if not matches(TESTS, path)] == [], f"add these tests to {SUBJECTS_FILE}"


def test_the_core_and_every_subject_name_existing_system_tests(system_tests):
    assert set(SUBJECT_MAP.core.values()) <= set(system_tests)
    patterns = [name for pattern in TESTS for name in expand(pattern)]
    assert [name for name in patterns if not any(matches((name,), path) for path in system_tests)] == []


def test_every_name_in_the_sources_exists():
    """A pattern with several lists may combine names that do not occur together."""
    single = [name for pattern in SOURCES if pattern.count("{") <= 1 for name in expand(pattern)]
    assert [name for name in single if not exists(name)] == []
    assert [pattern for pattern in SOURCES if not any(map(exists, expand(pattern)))] == []
