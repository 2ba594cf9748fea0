"""The `mode`, `uid` and `gid` of a Compose service's secrets and configs."""

import pytest

from tests.unit.core.compose.converting import Converted


def convert(folder, keys):
    text = f"""
    services:
      db: {{image: db, secrets: [{{source: key, {keys}}}], configs: [{{source: conf, {keys}}}]}}
    secrets: {{key: {{external: true}}}}
    configs: {{conf: {{content: text}}}}
    """
    return Converted(folder, text)


@pytest.mark.parametrize(
    ("keys", "fields"),
    [
        ('uid: "999", gid: postgres, mode: 0400', {"uid": "999", "gid": "postgres", "mode": "0400"}),
        ("mode: 0o555", {"mode": "0555"}),
        ('mode: "440"', {"mode": "0440"}),
        ("mode: 0", {"mode": "0000"}),
        ('uid: "0"', {"uid": "0", "mode": "0444"}),
    ],
)
def test_the_keys_become_fields_of_the_manifest(tmp_path, keys, fields):
    converted = convert(tmp_path, keys)
    assert converted["db"]["secrets"] == [{"name": "key", "file": "key", **fields}]
    assert converted["db"]["files"] == [{"path": "/conf", "config": "conf", **fields}]
    assert converted.said("differs") == {}


@pytest.mark.parametrize("digits", ["400", "644"])
def test_a_mode_without_its_leading_zero_is_read_as_octal_with_a_note(tmp_path, digits):
    converted = convert(tmp_path, f"mode: {digits}")
    assert converted["db"]["secrets"][0]["mode"] == f"0{digits}"
    assert f"is assumed to mean octal 0{digits}" in converted.said("differs")["services.db.secrets[0].mode"]


@pytest.mark.parametrize(("key", "value"), [("mode", "04555"), ("uid", '"a b"')])
def test_an_invalid_value_is_rejected_at_its_line(tmp_path, key, value):
    refused = convert(tmp_path, f"{key}: {value}").said("refused")
    assert set(refused) == {f"services.db.secrets[0].{key}", f"services.db.configs[0].{key}"}
