"""Check the rules that every field declaration must follow."""

import dataclasses

import pytest

from cloudless.core.manifest.declarations import SPEC
from cloudless.core.manifest.fields.declaration import locate_fields
from cloudless.core.manifest.fields.reader import replace_attributes
from cloudless.core.manifest.fields.value_types import FLAG
from cloudless.core.manifest.serialization import write_spec
from cloudless.core.model import ContainerSettings
from cloudless.core.scheduling.required_features import needed_features
from tests.unit.core.manifest.samples import read

FIELDS = list(locate_fields(SPEC))
CONTAINER_FLAGS = [
    field
    for field in SPEC.fields
    if field.type is FLAG and field.attribute.startswith("container.") and not field.parent
]


def test_each_path_is_declared_once_and_has_a_description():
    paths = [located.path for located in FIELDS]
    assert len(paths) == len(set(paths))
    assert [located.path for located in FIELDS if not located.field.description.endswith(".")] == []


def test_each_container_setting_is_declared():
    declared = {field.attribute.split(".")[1] for field in SPEC.fields if str(field.attribute).startswith("container.")}
    assert declared == {field.name for field in dataclasses.fields(ContainerSettings)} - {"unknown_fields"}


@pytest.mark.parametrize("field", CONTAINER_FLAGS, ids=lambda field: field.path)
def test_a_container_flag_is_read_written_and_rejected_for_processes(field):
    plain, _ = read({"image": "i"})
    spec, problems = read({"image": "i", field.path: True})
    assert (spec, problems) == (replace_attributes(plain, {field.attribute: True}), [])
    assert write_spec(spec) == write_spec(plain) | {field.path: True}
    assert needed_features(spec) == (("block-egress",) if field.path == "internalOnly" else ())
    _, problems = read({"command": ["a"], field.path: True})
    assert problems == [f"spec.{field.path}: only the docker executor supports this field"]


def test_an_optional_field_of_a_list_item_is_suggested():
    _, problems = read({"image": "i", "secrets": [{"name": "a", "pth": "/a"}]})
    assert problems == ['spec.secrets[0]: unknown field "pth"; did you mean path?']
