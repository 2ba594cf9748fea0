"""Every key that `--explain` can report as honoured has a case in the differential test, or a reason to have none."""

from functools import cache

import pytest
import yaml

from tests.differential.case_files import DIRECTORY, load_cases
from tests.differential.honoured_keys import can_be_honoured, list_honoured_keys, list_schema_paths, to_key
from tests.differential.projects import Project, group_cases, omit_keys

UNOBSERVABLE = {
    key for entry in yaml.safe_load((DIRECTORY.parent / "unobservable_keys.yaml").read_text()) for key in entry["keys"]
}


@cache
def derive_honoured_keys():
    return {to_key(path) for path in list_schema_paths() if can_be_honoured(path)}


@cache
def convert_cases():
    """Return each case with the keys that are honoured in it."""
    cases = load_cases()
    files = {project.name: project.files for project in group_cases(cases)}
    documents = (Project(case.project, [case]).build_documents().values() for case in cases)
    return [
        (case, {key for document in own for key in list_honoured_keys(document, files[case.project])})
        for case, own in zip(cases, documents, strict=True)
    ]


@pytest.mark.extended
def test_every_honoured_key_has_a_case_or_a_reason():
    covered = {key for case, honoured in convert_cases() for key in honoured.intersection(case.keys)}
    uncovered = sorted(derive_honoured_keys() - covered - UNOBSERVABLE)
    assert not uncovered, f"add cases to tests/differential/cases for {' '.join(uncovered)}"


def test_only_honoured_keys_have_a_reason():
    assert UNOBSERVABLE - derive_honoured_keys() == set()


def test_the_derivation_finds_every_key_that_is_honoured_in_a_case():
    honoured_in_cases = {key for _, honoured in convert_cases() for key in honoured}
    missed = sorted(honoured_in_cases - derive_honoured_keys())
    assert not missed, f"add samples to tests/differential/honoured_keys.py for {' '.join(missed)}"


@pytest.mark.parametrize("project", group_cases(load_cases()), ids=lambda project: project.name)
def test_the_keys_of_each_case_exist_and_its_control_project_lacks_something(project):
    names = {to_key(path[:length]) for path in list_schema_paths() for length in range(2, len(path) + 1) if path[2:]}
    for case, control in zip([case for case in project.cases if case.keys], project.build_control().cases, strict=True):
        assert set(case.keys) - names - {"/name"} == set(), case.id
        assert control != case, case.id


def test_keys_are_omitted_below_user_defined_names_and_in_lists():
    service = {"networks": {"back": {"aliases": ["a"]}}, "ports": [{"target": 80, "mode": "host"}], "user": "1"}
    document = {"services": {"web": service}, "networks": {"back": {"internal": True}}}
    assert omit_keys(document, ["networks.aliases", "ports.mode", "/networks.internal"]) == {
        "services": {"web": {"networks": {"back": {}}, "ports": [{"target": 80}], "user": "1"}},
        "networks": {"back": {}},
    }
