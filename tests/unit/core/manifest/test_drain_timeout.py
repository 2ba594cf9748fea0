"""The manifest field `drainTimeout`."""

import pytest

from cloudless.core.manifest import same_task_template
from cloudless.core.manifest.serialization import write_spec
from tests.unit.core.manifest import samples


def read(**fields):
    spec, problems = samples.read({"image": "web", **fields})
    assert problems == []
    return spec


@pytest.mark.parametrize(("written", "seconds"), [("2m", 120), ("0s", 0)])
def test_the_field_is_written_back_and_replaces_no_tasks(written, seconds):
    spec = read(drainTimeout=written)
    assert spec.service.drain_timeout_s == seconds
    assert read(drainTimeout=write_spec(spec)["drainTimeout"]) == spec
    assert same_task_template(spec, read())


def test_the_default_is_neither_stored_nor_written():
    assert read(drainTimeout="30s") == read()
    assert "drainTimeout" not in write_spec(read())


def test_another_value_is_stored():
    assert read(drainTimeout="1m").service.drain_timeout_s == 60


def test_a_value_above_one_hour_is_rejected():
    _, problems = samples.read({"image": "web", "drainTimeout": "2h"})
    assert "must be between 0 and 3600 seconds" in str(problems)
