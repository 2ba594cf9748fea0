"""Check that the field declarations give the same results as the handwritten code of release 0.4.0.

The comparison covers parsed models, problems, serialized output, diffs, privileges, node features and feature levels.
The exhaustive form of the comparison runs with `-m slow`.
"""

import json
import re
from pathlib import Path

import pytest

from tests.integration.earlier_release import ask_release, unpack
from tests.unit.core.manifest.comparison import observe
from tests.unit.core.manifest.comparison.cases import VALUES, generate_cases, list_base_documents, list_examples

_NEW_SUGGESTION = re.compile(r"((?:secrets|files|devices)\[\d+\]: unknown field .*?); did you mean .*")
"""Release 0.4.0 did not suggest the optional fields of secrets, files and devices."""


def normalize(result):
    if "problems" not in result:
        return result
    return {"problems": sorted(_NEW_SUGGESTION.sub(r"\1", problem) for problem in result["problems"])}


def find_differences(documents, directory):
    cases = directory / "cases.json"
    cases.write_text(json.dumps(documents), encoding="utf-8")
    program = f"{Path(observe.__file__).read_text(encoding='utf-8')}\nmain({str(cases)!r})"
    expected = map(normalize, ask_release(unpack(directory / "release", "0.4.0-late"), program))
    actual = (normalize(observe.observe(document)) for document in json.loads(cases.read_text(encoding="utf-8")))
    return [(document, old, new) for document, old, new in zip(documents, expected, actual, strict=True) if old != new]


def test_the_base_documents_are_valid():
    assert [result for result in map(observe.observe, list_base_documents()) if "problems" in result] == []


@pytest.mark.extended
def test_a_sample_of_manifests_gives_the_same_results(tmp_path):
    assert find_differences(list(generate_cases(values_per_field=1, combinations=50)), tmp_path)[:3] == []


@pytest.mark.slow
def test_every_value_of_every_field_gives_the_same_results(tmp_path):
    cases = generate_cases(values_per_field=len(VALUES), combinations=4_000)
    assert find_differences([*list_examples(), *cases], tmp_path)[:3] == []
