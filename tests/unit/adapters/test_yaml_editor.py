"""An edit of YAML text changes only the edited value."""

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from cloudless.adapters.yaml_editor import YamlEditor


@pytest.mark.parametrize(
    ("text", "value", "expected"),
    [
        ("# é😀\na:   'x'  # why\n", "no", '# é😀\na:   "no"  # why\n'),
        ("\ufeffa:\r\n    b: c # d\r\n", {"b": "c", "e": 1}, "\ufeffa:\r\n    b: c # d\r\n    e: 1\r\n"),
        ("a: |\n  x\n\n# next\nb: 1.10", "z", "a: z\n\n# next\nb: 1.10"),
        ("a:\r- x\r", ["x", "z"], "a:\r- x\r- z\r"),
        ("a: # empty\n", ["x"], "a: [x] # empty\n"),
        ("a:\n- x\n# keep\n- 'z' # too\n", ["z"], "a:\n# keep\n- 'z' # too\n"),
        ("a:\n- x\nb: c", [], "a: []\nb: c"),
        ("a: # why\n- x\n", [], "a: # why\n  []\n"),
        ("a: [ x, z ]", ["x"], "a: [ x ]"),
        ("b: &b {k: v}\na: *b", {"k": "w"}, "b: &b {k: v}\na: {<<: *b, k: w}"),
        ("b: &b {k: v}\na: *b", {}, "b: &b {k: v}\na: {<<: *b, k: !reset null}"),
        ("a: &a x\nb: *a", "z", "a: &a z\nb: *a"),
        ("b: c", {"k": [{"h": "*"}]}, 'b: c\na:\n  k:\n    - {h: "*"}'),
    ],
)
def test_comments_and_formatting_are_kept(text, value, expected):
    editor = YamlEditor(text)
    editor.write("a", value=value)
    assert editor.text == expected


def test_an_anchor_in_use_cannot_be_removed():
    with pytest.raises(ValueError, match="alias"):
        YamlEditor("a: [&x x]\nb: *x").write("a", value=[])


SCALARS = st.text(max_size=8) | st.sampled_from(["x", "a\nb\n", "1", 1, None])
VALUES = st.lists(SCALARS | st.dictionaries(st.sampled_from("klm"), SCALARS), max_size=4)


@given(VALUES, VALUES, st.sampled_from([True, False, None]))
def test_the_result_has_the_new_value(old, new, flow_style):
    editor = YamlEditor(yaml.safe_dump({"a": old, "z": 1}, default_flow_style=flow_style))
    editor.write("a", value=new)
    assert yaml.safe_load(editor.text) == {"a": new, "z": 1}
