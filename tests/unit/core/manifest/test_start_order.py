"""What a manifest may say of the workloads that come first."""

import pytest

from cloudless.core.manifest.serialization import write_spec
from cloudless.core.manifest.warnings import find_warnings
from cloudless.core.model import StartAfter, StartCondition
from cloudless.core.tasks.task_template import same_task_template
from tests.unit.core.manifest.samples import read


def test_a_name_alone_means_ready():
    migrate = {"workload": "migrate", "condition": "COMPLETED"}
    spec, problems = read({"command": ["run"], "after": ["db", migrate]})
    assert not problems
    assert spec.after == (StartAfter(workload="db"), StartAfter(workload="migrate", condition=StartCondition.COMPLETED))
    assert write_spec(spec)["after"] == [{"workload": "db"}, migrate]


@pytest.mark.parametrize(
    ("after", "problem"),
    [
        ("db", "spec.after: must be a list"),
        ([7], "spec.after[0]: must be a workload name or a mapping with `workload` and `condition` fields"),
        (["a b"], "spec.after[0].workload: must be a name of 1 to 63"),
        ([{"condition": "READY"}], "spec.after[0].workload: is missing"),
        ([{"workload": "db", "condition": "healthy"}], "spec.after[0].condition: must be one of READY"),
        (["db", "db"], 'spec.after[1]: workload "db" is listed twice'),
    ],
)
def test_what_cannot_be_meant_is_refused_by_name(after, problem):
    assert read({"command": ["run"], "after": after})[1][0].startswith(problem)


def test_a_change_replaces_no_task():
    before, after = (read({"command": ["run"], "after": after})[0] for after in ([], ["db"]))
    assert same_task_template(before, after)
    assert not find_warnings(after, ("after",), before.volumes)
