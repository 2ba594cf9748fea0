"""Extracting earlier releases from the git history, and comparing the state that two releases read."""

import subprocess

import pytest

from tests.integration.broken_promises import breaks_of_answer, breaks_of_python_api
from tests.integration.earlier_release import unpack
from tests.integration.stored_state import find_losses


def run_git(folder, *arguments):
    identity = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    subprocess.run(["git", *identity, *arguments], cwd=folder, check=True, capture_output=True)


@pytest.fixture
def other_repository(tmp_path):
    """A full repository without the commits of any release."""
    run_git(tmp_path, "init", "other")
    for message in ("first", "second"):
        run_git(tmp_path / "other", "commit", "--allow-empty", "-m", message)
    return tmp_path / "other"


def test_a_release_is_extracted_from_a_checkout_that_another_user_owns(tmp_path, monkeypatch):
    monkeypatch.setenv("GIT_TEST_ASSUME_DIFFERENT_OWNER", "1")
    assert '__version__ = "0.1.0"' in (unpack(tmp_path, "0.1.0") / "cloudless/__init__.py").read_text()


def test_a_shallow_clone_skips_and_names_the_command_that_fetches_the_history(tmp_path, other_repository):
    run_git(tmp_path, "clone", "--depth", "1", other_repository.as_uri(), "shallow")
    with pytest.raises(pytest.skip.Exception, match=r"9464ac84 .* run `git fetch --unshallow`"):
        unpack(tmp_path / "release", "0.1.0", tmp_path / "shallow")


def test_a_directory_without_history_skips(tmp_path):
    with pytest.raises(pytest.skip.Exception, match="run them in a full clone"):
        unpack(tmp_path / "release", "0.1.0", tmp_path)


def test_a_full_clone_without_the_commit_fails(tmp_path, other_repository):
    with pytest.raises(pytest.fail.Exception, match="`git archive` failed"):
        unpack(tmp_path / "release", "0.1.0", other_repository)


@pytest.mark.parametrize(
    ("after", "losses"),
    [
        ([{"name": "b"}, {"name": "a", "size": 1, "tags": ["x"], "pid": 2, "added": 1}], []),
        ([{"name": "b", "size": 1, "tags": ["x"]}], ["`list`[a] is missing"]),
        ([{"name": "a", "size": 2, "tags": ["x"]}], ["`list`[a].size was 1, is 2"]),
        ([{"name": "a", "tags": []}], ["`list`[a].size is missing, was 1", "`list`[a].tags[0] is missing"]),
    ],
)
def test_missing_and_changed_values_are_losses_but_additions_and_volatile_fields_are_not(after, losses):
    before = [{"name": "a", "size": 1, "tags": ["x"], "pid": 1}]
    assert find_losses({"list": before}, {"list": after}) == losses


def test_missing_keys_and_other_types_break_an_answer_but_other_values_do_not():
    old = [{"name": "a", "size": 1, "tags": []}]
    assert not list(breaks_of_answer(old, [{"other": 1}, {"name": "b", "size": 2, "tags": ["x"], "added": 1}]))
    assert list(breaks_of_answer(old, [{"name": "a", "size": "1"}])) == ["[].size was 1, is '1'", "[].tags is gone"]


@pytest.mark.parametrize(
    ("parameters", "is_break"),
    [
        ("name: str, *, force: bool = False, wait: bool = True", False),
        ("name: str, *, force: bool, wait: bool = True", True),
        ("name: str, *, wait: bool = False", True),
        ("name: str", True),
    ],
)
def test_a_function_of_the_python_api_may_gain_only_optional_keyword_arguments(parameters, is_break):
    old = ["Images: async delete(name: str, *, wait: bool = True) -> None"]
    assert any(breaks_of_python_api(old, [f"Images: async delete({parameters}) -> None"])) is is_break
