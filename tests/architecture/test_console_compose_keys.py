"""The console and the CLI give a field the same Compose key."""

import re

from cloudless.core.compose.compose_terms import name_field
from tests.architecture.tree import ROOT


def test_the_console_has_the_compose_keys_of_the_cli():
    source = (ROOT / "console/src/changes/compose_keys.js").read_text()
    keys = dict(re.findall(r'^  "([\w.]+)": "(.+)",$', source, re.MULTILINE))
    assert keys["env"] == "environment"
    assert {field: name_field(field) for field in keys} == keys
